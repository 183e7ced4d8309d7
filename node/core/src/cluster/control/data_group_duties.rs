//! What a node proposes to the metadata log for data groups: reports, resignations, and on the leader, switches.
//!
//! Part of a running incarnation.

use std::{collections::BTreeSet, time::Duration};

use crate::{
    cluster::{
        control::{
            Context, ControlBug,
            reply_target::{GroupDuty, ReplyTarget},
        },
        proposer::ProposerFull,
    },
    ids::{Incarnation, LogPosition},
    state::{
        data_groups::DataGroupEdit,
        replica::{Command, Lane, SwitchDelay},
    },
    time::{ClusterTime, Moment},
};

/// Between two looks at all spools.
const CHECK_PAUSE: Duration = Duration::from_millis(200);
/// After a cancelled switch, which has paused publishers in vain.
const CANCELLED_PAUSE: Duration = Duration::from_secs(30);
const MAX_SWITCHED: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct DataGroupDuties {
    proposed: BTreeSet<GroupDuty>,
    check_at: Moment,
    /// The switch that is under way, and when it is cancelled.
    switch: Option<(LogPosition, Moment)>,
}

impl DataGroupDuties {
    pub(super) fn handle_done(&mut self, duty: GroupDuty) {
        self.proposed.remove(&duty);
    }

    /// # Errors
    /// [`ProposerFull`]: a command could not be proposed.
    pub(super) fn propose_due(
        &mut self,
        context: &mut Context<'_>,
        own: Incarnation,
    ) -> Result<(), ProposerFull> {
        let groups = context.state.data_groups();
        for group in groups.iter() {
            if !self.proposed.contains(&GroupDuty::Report(group.id))
                && let Some(mut report) = context.stores.poll_report(context.now, groups, group)
            {
                if context.bug.has(ControlBug::TrimBeforeCommit) {
                    report.relayed = group.relay.end();
                }
                self.propose(
                    context,
                    GroupDuty::Report(group.id),
                    DataGroupEdit::Report(report),
                )?;
            }
            if group.consumer == Some(own) && group.is_resigning() {
                self.propose(
                    context,
                    GroupDuty::Resign(group.id),
                    DataGroupEdit::Resign(group.id),
                )?;
            }
        }
        Ok(())
    }

    /// On the metadata leader: begins the next switch, or cancels one that some node does not confirm.
    ///
    /// # Errors
    /// As [`Self::propose_due`].
    pub(super) fn propose_switch(
        &mut self,
        context: &mut Context<'_>,
        time: ClusterTime,
    ) -> Result<(), ProposerFull> {
        let now = context.now;
        if let Some(switch) = context.state.data_groups().switch() {
            self.switch.take_if(|(known, _)| *known != switch.began);
            // Within this time, a node that hangs has been ended.
            let (_, cancel_at) = *self
                .switch
                .get_or_insert((switch.began, now + context.config.timing.down_after * 2));
            if now >= cancel_at {
                self.check_at = now + CANCELLED_PAUSE;
                self.propose(
                    context,
                    GroupDuty::Switch,
                    DataGroupEdit::CancelSwitch(switch.began),
                )?;
            }
        } else if now >= self.check_at {
            self.check_at = now + CHECK_PAUSE;
            let due = context
                .state
                .repartitioning(time)
                .filter(|(_, delay)| *delay == SwitchDelay::None);
            let spools: BTreeSet<_> = due.map(|(spool, _)| spool).take(MAX_SWITCHED).collect();
            if !spools.is_empty() {
                self.propose(
                    context,
                    GroupDuty::Switch,
                    DataGroupEdit::BeginSwitch(spools),
                )?;
            }
        }
        Ok(())
    }

    pub(super) fn next_deadline(&self, context: &Context<'_>) -> Option<Moment> {
        let groups = context.state.data_groups().iter();
        let free = groups.filter(|group| !self.proposed.contains(&GroupDuty::Report(group.id)));
        free.filter_map(|group| context.stores.report_deadline(group.id))
            .min()
    }

    fn propose(
        &mut self,
        context: &mut Context<'_>,
        duty: GroupDuty,
        edit: DataGroupEdit,
    ) -> Result<(), ProposerFull> {
        if !self.proposed.insert(duty) {
            return Ok(());
        }
        // A hold must not wait behind the commands of clients, and a resignation follows the last reports of forwarders.
        let lane = match duty {
            GroupDuty::Resign(_) => Lane::Work,
            _ => Lane::Liveness,
        };
        context.propose_required(
            lane,
            Command::DataGroups(Box::new(edit)),
            ReplyTarget::GroupDuty(duty),
        )
    }
}
