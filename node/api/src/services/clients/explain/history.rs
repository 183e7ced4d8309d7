//! The lines of the connection log that a later successful connection has not outdated.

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

#[derive(Debug)]
pub(super) struct Line {
    pub(super) time: WallTime,
    pub(super) kind: LineKind,
    pub(super) message: String,
}

#[derive(Debug, Default)]
pub(super) struct History {
    /// Newest first.
    pub(super) lines: Vec<Line>,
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
        let since = history.last_connected.max(created);
        let page = history
            .page(context, log, user.as_deref().unwrap_or_default(), since)
            .await?;
        let is_own = |line: &Line| match &user {
            Some(user) => line.message.ends_with(user),
            None => log != space || !connection_log::names_user(&line.message),
        };
        for line in page.into_iter().filter(is_own) {
            if line.kind == LineKind::Connected {
                history.last_connected = Some(line.time);
                break;
            }
            history.lines.push(line);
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
