//! The lines of the connection log that a later successful connection has not outdated.
//!
//! Reconnecting repairs no permission, so denials stay for a day.

use mainstay_core::{
    ids::{Actor, ResourceId},
    state::{integrations::DisconnectReason, replica::Presence},
    time::WallTime,
};
use mainstay_proto::mainstay::v1::{ClientDetails, ListLogRequest};
use tonic::Status;

use super::subject::Subject;
use crate::{
    context::{api_context::ApiContext, to_proto},
    storage::connection_log::{self, Level, LineKind, LoggingPolicy, LoginFailure},
};

/// The largest page of the log.
const LINES: i32 = 1_000;
/// In nanoseconds. A client that was corrected instead of its rules is not blamed for longer.
const DENIALS_KEPT: i64 = 24 * 3_600 * 1_000_000_000;

#[derive(Debug)]
pub(super) struct Line {
    pub(super) time: WallTime,
    pub(super) kind: LineKind,
    message: String,
}

impl Line {
    /// The quoted value that follows a label, such as `clientID: `.
    pub(super) fn field(&self, label: &str) -> Option<String> {
        let mut fields = self.fields();
        fields.find_map(|(before, value)| before.ends_with(label).then_some(value))
    }

    /// The first quoted value, unless that is the address or the client's name: a topic, a filter, or the details of a refusal.
    pub(super) fn subject(&self) -> Option<String> {
        let (before, value) = self.fields().next()?;
        let is_label = |label: &&str| before.ends_with(label);
        (![", address: ", ", clientID: ", ", user: "]
            .iter()
            .any(is_label))
        .then_some(value)
    }

    /// The node's own words after the first colon.
    pub(super) fn reason(&self) -> &str {
        let Some((_, words)) = self.message.split_once(": ") else {
            return "";
        };
        match words.split_once('"') {
            Some((words, _)) => words.rsplit_once(", ").map_or(words, |(words, _)| words),
            None => words,
        }
    }

    /// Each quoted value, which is a JSON string, with the text before it.
    fn fields(&self) -> impl Iterator<Item = (&str, String)> {
        let mut rest = self.message.as_str();
        std::iter::from_fn(move || {
            let (before, quoted) = rest.split_at(rest.find('"')?);
            let mut values = serde_json::Deserializer::from_str(quoted).into_iter::<String>();
            let value = values.next()?.ok()?;
            rest = &quoted[values.byte_offset()..];
            Some((before, value))
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct History {
    /// Newest first.
    pub(super) lines: Vec<Line>,
    /// Denied topics and filters from before the last connection, newest first.
    pub(super) earlier_denials: Vec<Line>,
    /// The newest certificate or token that an issuer of the space refused. Its name is not proven, so the line has no principal.
    pub(super) refused_by_issuer: Option<Line>,
    /// `None` if no connection is recorded.
    pub(super) last_connected: Option<WallTime>,
    /// The log options of the space omit some lines or all.
    pub(super) is_partial: bool,
    pub(super) missing_nodes: Vec<String>,
}

impl History {
    pub(super) async fn read(
        context: &ApiContext,
        subject: &Subject<'_>,
        clients: &[ClientDetails],
        presence: Presence,
    ) -> Result<Self, Status> {
        let (id, space) = (
            subject.principal.resource_id(),
            subject.principal.space.id(),
        );
        let policy = connection_log::verdict(subject.catalog, &id);
        let is_partial =
            !matches!(policy, LoggingPolicy::From(least) if least <= Level::Info.number());
        let mut history = Self {
            is_partial,
            ..Self::default()
        };
        if is_partial {
            history.last_connected = last_login(context, subject, clients).await;
        }
        // The line of that connection is on the node that is down.
        if presence.disconnect == Some(DisconnectReason::NodeDown) {
            history.last_connected = history.last_connected.max(presence.time);
        }
        // Older lines are of a deleted resource with the same ID or name.
        let created = subject
            .catalog
            .made_at(&id)
            .or(subject.resource().map(|resource| resource.created_at));
        let created = created.map(WallTime::cut_to_millis);

        let user = subject.user_name().map(connection_log::user_field);
        let log = if user.is_some() { space } else { id };
        let denials_since = WallTime(context.cluster().now().0 - DENIALS_KEPT);
        let since = history.last_connected.min(Some(denials_since)).max(created);
        let page = history
            .page(context, log, user.as_deref().unwrap_or_default(), since)
            .await?;
        let is_own = |line: &Line| match &user {
            Some(user) => line.message.ends_with(user),
            None => log != space || !connection_log::names_user(&line.message),
        };
        let mut is_earlier = false;
        for line in page.into_iter().filter(is_own) {
            is_earlier |= Some(line.time) < history.last_connected;
            match line.kind {
                LineKind::Connected if !is_earlier => {
                    (history.last_connected, is_earlier) = (Some(line.time), true);
                }
                _ if !is_earlier => history.lines.push(line),
                LineKind::PublishDenied | LineKind::FilterRefused if line.time >= denials_since => {
                    history.earlier_denials.push(line);
                }
                _ => {}
            }
        }
        if subject.has_issuer() {
            let since = history.last_connected.max(created);
            let page = history
                .page(context, space, connection_log::LOGIN_REFUSED, since)
                .await?;
            history.refused_by_issuer = page.into_iter().find(is_refusal_by_issuer);
        }
        Ok(history)
    }

    async fn page(
        &mut self,
        context: &ApiContext,
        log: ResourceId,
        filter: &str,
        since: Option<WallTime>,
    ) -> Result<Vec<Line>, Status> {
        let request = ListLogRequest {
            since: since.map(to_proto::time),
            limit: LINES,
            filter: filter.to_owned(),
            newest_first: true,
            ..ListLogRequest::default()
        };
        let page = context.options().log.list(log, &request).await?;
        self.missing_nodes.extend(page.missing_nodes);
        let lines = page.lines.into_iter().filter_map(|line| {
            Some(Line {
                time: to_proto::wall(line.time.as_ref()?)?,
                kind: LineKind::of(&line.message)?,
                message: line.message,
            })
        });
        Ok(lines.collect())
    }
}

fn is_refusal_by_issuer(line: &Line) -> bool {
    use LoginFailure::{BadCertificate, BadToken, NoIdentity};
    matches!(
        line.kind,
        LineKind::LoginRefused(Some(BadCertificate | BadToken | NoIdentity))
    ) && !connection_log::names_user(&line.message)
}

/// What the nodes know without the log.
async fn last_login(
    context: &ApiContext,
    subject: &Subject<'_>,
    clients: &[ClientDetails],
) -> Option<WallTime> {
    let time = if let Actor::Device(id) = subject.principal.actor {
        let activity = context.options().monitoring.of(&[id]).await;
        activity.into_iter().next()??.last_auth_time
    } else {
        let connections = clients
            .iter()
            .filter_map(|details| details.client.as_ref()?.connection.as_ref());
        let times = connections.filter_map(|connection| connection.connected_at);
        times.max_by_key(|time| (time.seconds, time.nanos))
    };
    to_proto::wall(&time?)
}
