//! SendRetained, which has a bridge send the present retained messages again.

use mainstay_core::state::{
    integrations::{Integration, IntegrationEdit},
    replica::{FeatureLevel, Replica},
};
use mainstay_proto::yandex::cloud::operation::Operation;
use tonic::Status;

use crate::{
    context::{
        api_context::ApiContext, authenticated_request::AuthenticatedRequest,
        repeated_request::by_id_alone, to_proto,
    },
    services::integrations::{changes, messages},
};

pub(super) async fn send(
    context: &ApiContext,
    caller: &AuthenticatedRequest,
    id: &str,
) -> Result<Operation, Status> {
    let plan = |state: &Replica, stored: &Integration| {
        if !stored.settings.target.is_bridge() {
            return Err(Status::failed_precondition(
                "integration_id: only an MQTT bridge sends retained messages, and this integration has another kind of target",
            ));
        }
        if state.level() < FeatureLevel::RELEASE_0_7 {
            return Err(Status::failed_precondition(
                "sending retained messages needs a finalized upgrade: upgrade all nodes, then run `mainstay cluster finalize`",
            ));
        }
        let response = to_proto::any(&messages::integration(state, stored));
        Ok((IntegrationEdit::SendRetained { id: stored.id }, response))
    };
    changes::change(context, caller, id, by_id_alone, plan).await
}
