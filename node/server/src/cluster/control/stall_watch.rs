//! Publishes the stalled groups and integrations for the API, the metrics and the log.

use std::sync::{Arc, atomic::Ordering};

use mainstay_core::{
    state::{
        replica::Replica,
        spools::ChunkInfo,
        stalls::{StallDetector, Stalls},
    },
    time::Moment,
};

use super::{handle::SharedControl, metrics};
use crate::runtime::logging::Throttle;

static STALLED: Throttle = Throttle::per_minute();

#[derive(Debug, Default)]
pub(super) struct StallWatch(StallDetector);

impl StallWatch {
    pub(super) fn update(
        &mut self,
        now: Moment,
        state: &Replica,
        lost: &[ChunkInfo],
        shared: &SharedControl,
    ) {
        let stalls = if shared.serving.load(Ordering::Relaxed) {
            self.0.observe(now, state, lost)
        } else {
            // The state of a node that does not serve may stand still while the cluster goes on.
            self.0 = StallDetector::default();
            Stalls::new()
        };
        metrics::record_stalls(&stalls);
        let before = shared.stalls.load();
        for (spool, stall) in stalls
            .iter()
            .filter(|(spool, _)| !before.contains_key(spool))
        {
            let cause = stall.cause.label();
            let Some(left_out) = STALLED.take(cause) else {
                continue;
            };
            if let Some(group) = state.groups().get(*spool) {
                let (resource, group) = (group.space.id(), group.name.asked.as_str());
                tracing::warn!(%resource, ?group, cause, left_out, "a group is stalled; see `mainstay cluster status`");
            } else if let Some(integration) = state.integrations().of_spool(*spool) {
                let integration = integration.id;
                tracing::warn!(%integration, cause, left_out, "an integration is stalled; see `mainstay cluster status`");
            }
        }
        shared.stalls.store(Arc::new(stalls));
    }
}
