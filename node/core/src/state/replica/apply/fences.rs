//! Keeps the messages of an ended connection from being stored after its will, or after the client's later messages.
//!
//! The fence precedes the will in each relay. A group that has applied it ignores the entries that the connection's node proposed
//! before it knew of the fence, and that node repeats them without the connection's records.

use crate::{
    ids::{Epoch, Incarnation, SessionKey},
    state::{
        data_groups::Relayed,
        replica::{
            ApplyBug, Command, FeatureLevel, FencedRelease, Outcome, Replica, apply::CommandContext,
        },
    },
};

impl Replica {
    pub(crate) fn fences_appends(&self) -> bool {
        self.level >= FeatureLevel::RELEASE_0_5 && !self.data_groups.is_unused()
    }

    /// The former owner whose appends must precede the will of the session's owner, if that has this epoch.
    pub(crate) fn appending_predecessor(&self, key: &SessionKey, epoch: Epoch) -> Option<Epoch> {
        let former = self.fences_appends().then(|| self.former_owner(key))??;
        let owner = self.session(key)?;
        (owner.epoch == epoch && owner.will.is_some()).then_some(former.epoch)
    }

    pub(super) fn release_fenced(
        &mut self,
        step: &mut CommandContext<'_>,
        release: &FencedRelease,
    ) -> Outcome {
        let FencedRelease {
            ref key,
            epoch,
            publishes_will,
            sent,
            terms,
            cause,
        } = *release;
        let mut owners = self.session(key).into_iter().chain(self.former_owner(key));
        if let Some(incarnation) = owners
            .find(|owner| owner.epoch == epoch)
            .map(|owner| owner.incarnation)
        {
            self.fence_appends(step, incarnation);
        }
        self.release(step, (key, epoch), publishes_will, sent, terms, cause)
    }

    /// To be called before a connection of this incarnation loses its session without having waited for its appends.
    pub(super) fn fence_appends(&mut self, step: &CommandContext<'_>, incarnation: Incarnation) {
        // Nodes see the state only between entries, so one fence serves a whole entry.
        let fence = (incarnation, step.position.index());
        if !self.fences_appends()
            || self.bug.has(ApplyBug::FenceOmitted)
            || self.data_groups.last_fence.replace(fence) == Some(fence)
        {
            return;
        }
        // The relay of a group that stays down must not grow without bound. It has long dropped wills by then.
        let limit = 2 * self.data_groups.relay_limit();
        let open = self
            .data_groups
            .iter()
            .filter(|group| group.relay.bytes() <= limit);
        for number in open.map(|group| group.number).collect::<Vec<_>>() {
            self.data_groups.relay(number, Relayed::Fence(incarnation));
        }
    }
}

impl Command {
    /// A release as [`Self::ReleaseFenced`], if data groups are in use and the feature level has that command.
    pub(crate) fn fenced(self, state: &Replica) -> Self {
        if !state.fences_appends() {
            return self;
        }
        let release = match self {
            Self::Release {
                key,
                epoch,
                publishes_will,
                sent,
            } => FencedRelease {
                key,
                epoch,
                publishes_will,
                sent,
                terms: None,
                cause: None,
            },
            Self::ReleaseAt {
                key,
                epoch,
                publishes_will,
                sent,
                terms,
                cause,
            } => FencedRelease {
                key,
                epoch,
                publishes_will,
                sent,
                terms,
                cause,
            },
            other => return other,
        };
        Self::ReleaseFenced(Box::new(release))
    }
}
