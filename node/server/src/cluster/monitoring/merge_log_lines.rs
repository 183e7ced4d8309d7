//! Lines of several nodes in one order: by time, then by node, then as the node wrote them.

use mainstay_core::{ids::NodeId, time::WallTime};

use crate::storage::connection_log::{LineId, LogLine, LogPage, Order};

/// Bytes of messages on one page, so that it fits what an API client takes (4 MiB unless told otherwise).
const PAGE_BYTES: usize = 1024 * 1024;

/// A line's place in the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub(super) wall: WallTime,
    pub(super) node: NodeId,
    pub(super) seq: u64,
}

impl Place {
    /// The spot behind which a node's lines are behind this place, in the order.
    pub(super) fn on(self, node: NodeId, order: Order) -> LineId {
        // In the order: the nanosecond before this one, and the last number of a nanosecond.
        let (before, last) = match order {
            Order::OldestFirst => (WallTime(self.wall.0.saturating_sub(1)), u64::MAX),
            Order::NewestFirst => (WallTime(self.wall.0.saturating_add(1)), 0),
        };
        if node == self.node {
            return LineId {
                wall: self.wall,
                seq: self.seq,
            };
        }
        let is_to_come = match order {
            Order::OldestFirst => node > self.node,
            Order::NewestFirst => node < self.node,
        };
        let wall = if is_to_come { before } else { self.wall };
        LineId { wall, seq: last }
    }

    fn rank(self, order: Order) -> (i64, u64, u64) {
        match order {
            Order::OldestFirst => (self.wall.0, self.node.0, self.seq),
            Order::NewestFirst => (!self.wall.0, !self.node.0, !self.seq),
        }
    }
}

/// A line of a page, and its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct PlacedLine {
    pub(super) place: Place,
    pub(super) line: LogLine,
}

/// The first `limit` lines of all, and whether there are more behind them.
///
/// A node that has more than it gave ends the page at its last line: what another one has behind that may belong
/// behind lines that are not known yet.
pub(super) fn page(
    found: Vec<(NodeId, LogPage)>,
    order: Order,
    limit: usize,
) -> (Vec<PlacedLine>, bool) {
    let (mut lines, mut horizon) = (Vec::new(), None);
    for (node, found) in found {
        let place = |line: &LogLine| Place {
            wall: line.spot.wall,
            node,
            seq: line.spot.seq,
        };
        if found.more
            && let Some(last) = found.lines.last()
        {
            let end = place(last).rank(order);
            horizon = Some(horizon.map_or(end, |other: (i64, u64, u64)| other.min(end)));
        }
        lines.extend(found.lines.into_iter().map(|line| PlacedLine {
            place: place(&line),
            line,
        }));
    }
    lines.sort_by_key(|placed| placed.place.rank(order));
    let all = lines.len();
    if let Some(horizon) = horizon {
        lines.retain(|placed| placed.place.rank(order) <= horizon);
    }
    lines.truncate(limit);
    let mut bytes = 0;
    let fitting = lines.iter().take_while(|placed| {
        bytes += placed.line.message.len();
        bytes <= PAGE_BYTES
    });
    let fitting = fitting.count().max(1);
    lines.truncate(fitting);
    let more = horizon.is_some() || lines.len() < all;
    (lines, more)
}
