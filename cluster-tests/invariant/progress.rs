//! Once faults end and edits are undone, every backlog drains. Before that, a message that a target keeps failing delays only
//! its own key.
//!
//! [`crate::heal`] waits for both, each within a time limit.

use mainstay_core::state::{replica::FeatureLevel, spools::SpoolId};

use crate::simulation::Simulation;

impl Simulation {
    /// A message that waits although its target would take it, and all earlier ones of its key.
    pub(crate) fn find_delayed_message(&self) -> Option<String> {
        let present = self.truth().integrations();
        self.integrations.iter().find_map(|history| {
            let spool = present.of_spool(history.integration.spool)?.spool;
            // Below feature level 9, a former generation delays all keys.
            let is_exempt = self.truth().level() < FeatureLevel::RELEASE_0_5
                && self.truth().data_groups().layout(spool).former.is_some();
            let (offset, blockers) = history.find_delayed().filter(|_| !is_exempt)?;
            Some(format!(
                "{offset} of {spool:?} waits behind the keys {blockers:?}"
            ))
        })
    }

    /// A backlog that has more than withheld messages, or still holds publishers.
    pub(crate) fn find_backlog(&self) -> Option<String> {
        let truth = self.truth();
        let describe = |spool: SpoolId| {
            let backlog = truth.backlog(spool);
            let (messages, bytes) = (
                backlog.messages.max(self.remote_backlog(spool)),
                backlog.bytes,
            );
            (messages > 0 || bytes > 0).then(|| format!("{messages} messages in {bytes} bytes"))
        };
        for (spool, group) in truth.groups().iter() {
            if let Some(backlog) = describe(spool)
                && self.withheld_in_spool(spool).is_none()
            {
                return Some(format!("{group:?} has {backlog}"));
            }
        }
        for (integration, status) in truth.integrations().iter() {
            if let Some(backlog) = describe(integration.spool) {
                return Some(format!("{integration:?} has {backlog}: {status:?}"));
            }
        }
        // Full dead letters wait for the operator. If they stop an integration, its backlog is reported above.
        let is_dead_letters = |spool| {
            let mut all = truth.integrations().iter();
            all.any(|(one, _)| one.spool.dead_letters() == spool)
        };
        if let Some(held) = truth
            .held_spools()
            .iter()
            .find(|id| !is_dead_letters(id.spool))
        {
            return Some(format!("{held:?} holds publishers"));
        }
        if let Some(message) = self.waiting_inbound() {
            return Some(format!("the remote of the bridge still has p{message}"));
        }
        let sessions = truth.persistent_sessions();
        let withheld = sessions
            .queues_with_messages()
            .filter_map(|(number, queue)| {
                self.withheld_in_queue(number)
                    .map(|_| u64::from(queue.messages))
            });
        let queued = sessions.counts().present().saturating_sub(withheld.sum());
        (queued > 0).then(|| format!("{queued} messages are in queues"))
    }
}
