//! `Explain`: why a principal cannot connect or receives nothing.
//!
//! The evidence is the catalog, the principal's clients, its presence, and the connection log since its last successful
//! connection. Nothing is recorded for it, so it costs the connect and message paths nothing.

mod credentials;
mod delivery;
mod disconnects;
mod finding;
mod history;
mod refusals;
mod subject;

use mainstay_proto::mainstay::v1;
use tonic::Status;

use self::{history::History, subject::Subject};
use super::details;
use crate::{
    context::{api_context::ApiContext, authenticated_request::AuthenticatedRequest},
    identity::rights::Action,
};

pub(super) async fn explain(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    request: &v1::ExplainRequest,
) -> Result<v1::Explanation, Status> {
    let state = context.cluster().read().await?;
    let principal = caller.principal(&state, Action::Read, &request.principal_id)?;
    let subject = Subject::new(state.catalog(), principal);
    let topic = delivery::topic(&request.topic)?;
    let (clients, mut missing_nodes) = details::of_principal(context, &state, principal).await;
    let presence = state.presence(&principal);
    let history = History::read(context, &subject, &clients, presence).await?;
    missing_nodes.extend(history.missing_nodes.iter().cloned());
    missing_nodes.sort();
    missing_nodes.dedup();

    let (online, now) = (presence.is_online, context.cluster().now());
    let mut refusals = refusals::findings(&subject, &history, online);
    let mut repeated = disconnects::repeated(&subject, &clients, now);
    let last = if online {
        Vec::new()
    } else {
        disconnects::last(&subject, &history, &clients, presence)
    };
    if let Some(last) = last.first() {
        let earlier = refusals.iter_mut().filter(|one| one.precedes(last));
        for finding in earlier.chain(&mut repeated) {
            finding.outdate_by(last);
        }
    }
    // Of equal severity, an earlier finding is the more likely cause.
    let mut findings = credentials::findings(&subject, online, now);
    findings.extend(refusals.into_iter().chain(repeated).chain(last));
    findings.extend(delivery::findings(&subject, &clients));
    findings.extend(topic.map(|topic| delivery::check_topic(&subject, &clients, &topic)));
    Ok(finding::explanation(
        &subject,
        online,
        findings,
        missing_nodes,
    ))
}
