//! Reports the stored messages that a command drops, with the login that was to get them.

use crate::{
    ids::{Actor, Principal, SpaceId},
    protocol::reason::DropReason,
    state::{
        discards::Discard,
        replica::{Effect, Replica, apply::CommandContext},
        spools::SpoolId,
    },
};

impl CommandContext<'_> {
    /// The caller also counts the messages by [`Self::count_dropped`].
    pub(super) fn report_discard(&mut self, discard: Discard, copies: u64) {
        if copies > 0 {
            self.effects.push(Effect::MessagesDiscarded {
                incarnation: self.incarnation,
                discard: Box::new(discard),
                copies,
            });
        }
    }
}

impl Replica {
    pub(super) fn discard_of_spool(&self, reason: DropReason, spool: SpoolId) -> Discard {
        let of_space = || {
            let space = self.spools.space_of(spool.partition())?;
            let actor = match space {
                SpaceId::Registry(_) => Actor::Registry,
                SpaceId::Broker(_) => Actor::Broker,
            };
            Some(Principal { space, actor })
        };
        let of_group = self.groups.get(spool).and_then(|group| group.login());
        Discard {
            reason,
            login: of_group.or_else(of_space),
            spool: Some(spool),
        }
    }

    /// `copies` is what full queues have dropped during one command.
    #[cold]
    pub(super) fn report_overflows(&mut self, step: &mut CommandContext<'_>, copies: u64) {
        let (reason, mut unnamed) = (DropReason::QueueFull, copies);
        step.count_dropped(reason, copies);
        for (number, copies) in self.persistent_sessions.overflows.take() {
            if let Some(session) = self.persistent_sessions.get(number) {
                step.report_discard(Discard::of_login(reason, session.key.principal), copies);
                unnamed = unnamed.saturating_sub(copies);
            }
        }
        step.report_discard(Discard::unnamed(reason), unnamed);
    }
}
