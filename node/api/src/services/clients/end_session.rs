//! DisconnectClient and DeleteSession. Both go through the log, so they work for a client of any node.

use mainstay_core::{
    ids::{ClientId, SessionKey},
    state::replica::{Command, FeatureLevel, Outcome, Refusal, SessionEnd, SessionEndKind},
};
use mainstay_proto::mainstay::v1;
use tonic::Status;

use super::messages::{live_owner, not_found};
use crate::{
    context::{
        api_context::ApiContext, authenticated_request::AuthenticatedRequest, to_proto::signed,
    },
    identity::rights::Action,
};

/// The session when the call began.
struct EndedSession {
    was_connected: bool,
    queued_messages: u32,
    group_messages: u64,
}

pub(super) async fn disconnect(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &v1::DisconnectClientRequest,
) -> Result<v1::DisconnectClientResponse, Status> {
    let (principal, client) = (&request.principal_id, &request.client_id);
    let ended = end(
        context,
        caller,
        principal,
        client,
        SessionEndKind::Disconnect,
    )
    .await?;
    Ok(v1::DisconnectClientResponse {
        was_connected: ended.was_connected,
    })
}

pub(super) async fn delete(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &v1::DeleteSessionRequest,
) -> Result<v1::DeleteSessionResponse, Status> {
    let (principal, client) = (&request.principal_id, &request.client_id);
    let ended = end(context, caller, principal, client, SessionEndKind::Delete).await?;
    Ok(v1::DeleteSessionResponse {
        was_connected: ended.was_connected,
        deleted_messages: ended.queued_messages.into(),
        deleted_group_messages: signed(ended.group_messages),
    })
}

async fn end(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    principal_id: &str,
    client_id: &str,
    kind: SessionEndKind,
) -> Result<EndedSession, Status> {
    caller.set_name(client_id);
    caller.check_precondition()?;
    let cluster = context.cluster();
    let state = cluster.read_with_backlogs().await?;
    let key = SessionKey {
        principal: caller.principal(&state, Action::Change, principal_id)?,
        client_id: ClientId(client_id.into()),
    };
    if state.level() < FeatureLevel::MQTT5 {
        return Err(Status::failed_precondition(format!(
            "disconnecting clients and deleting sessions need feature level {}, and the cluster is at {}: upgrade all \
             nodes, then run `mainstay cluster finalize`",
            FeatureLevel::MQTT5,
            state.level()
        )));
    }
    let (owner, sessions) = (state.session(&key), state.persistent_sessions());
    let queue = sessions
        .number(&key)
        .and_then(|number| sessions.queue(number));
    if owner.is_none() && queue.is_none() {
        return Err(not_found(&key));
    }
    let ended = EndedSession {
        was_connected: live_owner(&state, &key).is_some(),
        queued_messages: queue.map_or(0, |queue| queue.messages),
        group_messages: state.group_backlog_of(&key.principal.space, |member| *member == key),
    };
    let command = Command::EndSession(Box::new(SessionEnd {
        key,
        kind,
        as_of: state.applied(),
        wall_time: cluster.now(),
        at: None,
    }));
    match cluster.propose_command(command).await? {
        Outcome::Done(_) | Outcome::Unchanged => Ok(ended),
        Outcome::Refused(Refusal::StaleEpoch) => Err(Status::aborted(
            "the client reconnected during the call, so nothing was changed; try again",
        )),
        Outcome::Refused(refusal) => Err(Status::unavailable(refusal.to_string())),
    }
}
