//! `ListLog`: a page of the connection log of one resource, from all nodes.

use mainstay_core::{
    ids::{NodeId, ResourceId},
    time::WallTime,
};

use super::{
    merge_log_lines::{self, Place},
    token,
};
use crate::storage::connection_log::{Level, Levels, LogPage, Order, Query};

/// Lines of a page unless asked for.
const DEFAULT_LIMIT: u32 = 100;
/// Lines of a page at most.
pub(super) const MAX_LIMIT: u32 = 1_000;
/// Bytes of the text that lines must contain.
const MAX_CONTAINS: usize = 1_000;

/// What is asked for. The caller has checked that the resource exists and may be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub resource: ResourceId,
    /// Lines from this time on.
    pub since: Option<WallTime>,
    /// Lines before this time.
    pub until: Option<WallTime>,
    /// Lines of these levels.
    pub levels: Levels,
    /// Lines that contain this text as it is shown, escapes included; empty: all.
    pub contains: String,
    /// Which lines come first.
    pub order: Order,
    /// Lines of a page; 0 is 100, at most 1,000.
    pub limit: u32,
    /// The token of the page before; empty: the first page.
    pub page_token: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogListing {
    /// Its lines, in the order asked for.
    pub lines: Vec<ListedLine>,
    /// The token of the next page; empty on the last.
    pub next_page_token: String,
    /// The names of nodes that are down or did not answer in time.
    pub missing: Vec<String>,
}

/// A line of a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedLine {
    /// When it happened, by the clock of its node.
    pub time: WallTime,
    pub level: Level,
    /// The name of its node.
    pub node: String,
    pub message: String,
}

/// A request that cannot be answered; each is the client's to correct.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListError {
    #[error("limit must be 0 to {MAX_LIMIT}, found {found}")]
    Limit {
        /// What was asked for.
        found: u32,
    },
    /// Too long a text.
    #[error("filter must have at most {MAX_CONTAINS} bytes, found {found}")]
    Filter {
        /// Its bytes.
        found: usize,
    },
    /// No token that was given for this request.
    #[error("page_token is not valid for this request")]
    PageToken,
}

/// A request that was checked.
#[derive(Clone, Debug)]
pub(super) struct CheckedRequest {
    request: Request,
    limit: u32,
    beyond: Option<Place>,
    question: u32,
}

impl CheckedRequest {
    pub(super) fn new(request: Request) -> Result<Self, ListError> {
        if request.limit > MAX_LIMIT {
            let found = request.limit;
            return Err(ListError::Limit { found });
        }
        if request.contains.len() > MAX_CONTAINS {
            let found = request.contains.len();
            return Err(ListError::Filter { found });
        }
        let question = question(&request);
        let beyond = match request.page_token.as_str() {
            "" => None,
            text => Some(token::read(question, text).ok_or(ListError::PageToken)?),
        };
        let limit = match request.limit {
            0 => DEFAULT_LIMIT,
            limit => limit,
        };
        Ok(Self {
            request,
            limit,
            beyond,
            question,
        })
    }

    /// What one node is asked.
    pub(super) fn query(&self, node: NodeId) -> Query {
        let request = &self.request;
        Query {
            resource: request.resource,
            since: request.since,
            until: request.until,
            beyond: self.beyond.map(|place| place.on(node, request.order)),
            order: request.order,
            limit: self.limit(),
            levels: request.levels,
            contains: request.contains.clone(),
        }
    }

    /// The page of what the nodes gave.
    pub(super) fn page(
        &self,
        found: Vec<(NodeId, String, LogPage)>,
        missing: Vec<String>,
    ) -> LogListing {
        let (mut names, mut lines) = (Vec::new(), Vec::new());
        for (node, name, found) in found {
            names.push((node, name));
            lines.push((node, found));
        }
        let (placed, more) = merge_log_lines::page(lines, self.request.order, self.limit());
        let next_page_token = match placed.last() {
            Some(last) if more => token::write(self.question, last.place),
            _ => String::new(),
        };
        let name_of = |node: NodeId| {
            let named = names.iter().find(|(id, _)| *id == node);
            named.map(|(_, name)| name.clone()).unwrap_or_default()
        };
        let lines = placed.into_iter().map(|placed| ListedLine {
            time: placed.place.wall,
            level: placed.line.level,
            node: name_of(placed.place.node),
            message: placed.line.message,
        });
        LogListing {
            lines: lines.collect(),
            next_page_token,
            missing,
        }
    }

    fn limit(&self) -> usize {
        usize::try_from(self.limit).unwrap_or(usize::MAX)
    }
}

/// Tells requests apart: a token is of one of them. The limit may change from page to page.
fn question(request: &Request) -> u32 {
    let wall = |wall: Option<WallTime>| wall.map_or("-".to_owned(), |wall| wall.0.to_string());
    let text = format!(
        "{} {} {} {} {:?} {}",
        request.resource,
        wall(request.since),
        wall(request.until),
        request.levels.bits(),
        request.order,
        request.contains
    );
    crc32c::crc32c(text.as_bytes())
}
