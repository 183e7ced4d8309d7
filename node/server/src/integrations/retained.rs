//! Feeds retained messages into the backlog of a bridge that this node forwards, and discards the copies that are outdated.

use mainstay_core::{
    forwarding::{Forwarder, Request, Response},
    protocol::topic::TopicFilter,
    state::{
        catalog::{Change, Edit},
        integrations::IntegrationEdit,
        replica::{Command, Outcome},
        spools::SpoolId,
    },
};
use mainstay_proto::mainstay::v1::target::Kind;

use crate::{cluster::control, runtime::tasks::clock};

/// Proposes the next step, if there is one and the backlog has capacity for it. Returns whether it was applied.
pub(super) async fn feed(control: &control::Handle, backlog: SpoolId) -> bool {
    let Some(edit) = next_step(control, backlog) else {
        return false;
    };
    let change = Change {
        at: clock::wall(),
        edit: Edit::Integration(Box::new(edit)),
        operation: None,
    };
    let outcome = control.propose(Command::Change(Box::new(change))).await;
    matches!(outcome, Ok(Outcome::Done(_)))
}

/// Returns the request if it has no outdated copy. Otherwise those count as filtered, and the forwarder requests the rest again.
pub(super) fn discard_outdated(
    control: &control::Handle,
    forwarder: &mut Forwarder,
    request: Request,
) -> Option<Request> {
    let integration = forwarder.integration();
    if !integration.settings.target.is_bridge() {
        return Some(request);
    }
    let (state, space) = (control.state(), integration.space);
    let is_outdated = |at: &usize| state.is_outdated_copy(space, &request.messages[*at].record());
    let outdated = Vec::from_iter((0..request.messages.len()).filter(is_outdated));
    if outdated.is_empty() {
        return Some(request);
    }
    forwarder.count_filtered(outdated.len() as u32);
    let response = Response::Partial {
        delivered: outdated,
        rejected: Vec::new(),
        fault: None,
    };
    forwarder.handle_response(clock::now(), clock::wall(), request, response);
    None
}

fn next_step(control: &control::Handle, backlog: SpoolId) -> Option<IntegrationEdit> {
    let state = control.state();
    let bridge = state.integrations().of_spool(backlog);
    let bridge = bridge.filter(|_| state.is_sending_retained(backlog))?;
    let Some(Kind::Mqtt(target)) = mainstay_targets::decode(bridge).kind else {
        return None;
    };
    let filters = target.inbound_topics.iter();
    let inbound = Vec::from_iter(filters.filter_map(|text| TopicFilter::new(text).ok()));
    state
        .can_copy_retained(bridge, &inbound)
        .then_some(IntegrationEdit::CopyRetained {
            id: bridge.id,
            expected: bridge.version,
            inbound,
        })
}
