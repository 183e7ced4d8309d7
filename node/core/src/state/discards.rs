//! Stored messages that were dropped before their delivery, for `mainstay status` and the alert.
//!
//! A message's own expiry and an operator's command cause no discard. Apply and the shards report discards, and each node sums
//! its own. Nothing here is replicated.

use std::collections::BTreeMap;

use crate::{ids::Principal, protocol::reason::DropReason, state::spools::SpoolId};

/// How many receivers a sum names for each reason. A broadcast can overflow the queues of a whole fleet.
const NAMED_RECEIVERS: usize = 16;

/// Why stored messages were dropped, and whose they were.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Discard {
    pub reason: DropReason,
    /// An integration has the login of its registry or broker. `None` stands for all receivers that are not named.
    pub login: Option<Principal>,
    /// `None` for the queue of a session.
    pub spool: Option<SpoolId>,
}

impl Discard {
    /// The reasons that a discard can have.
    pub const REASONS: [DropReason; 5] = [
        DropReason::SessionEnded,
        DropReason::QueueFull,
        DropReason::TooLarge,
        DropReason::SpoolFull,
        DropReason::NotAuthorized,
    ];

    pub fn of_login(reason: DropReason, login: Principal) -> Self {
        Self {
            login: Some(login),
            ..Self::unnamed(reason)
        }
    }

    pub fn unnamed(reason: DropReason) -> Self {
        Self {
            reason,
            login: None,
            spool: None,
        }
    }
}

/// Numbers of discarded messages. The total of each reason is exact, although only the first receivers are named.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Discards(BTreeMap<Discard, u64>);

impl Discards {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (Discard, u64)> {
        self.0.iter().map(|(discard, count)| (*discard, *count))
    }

    pub fn total(&self, reason: DropReason) -> u64 {
        self.of_reason(reason).map(|(_, count)| count).sum()
    }

    pub fn add(&mut self, discard: Discard, messages: u64) {
        if messages == 0 {
            return;
        }
        let is_named = self.0.contains_key(&discard)
            || self.of_reason(discard.reason).count() < NAMED_RECEIVERS;
        let key = if is_named {
            discard
        } else {
            Discard::unnamed(discard.reason)
        };
        *self.0.entry(key).or_default() += messages;
    }

    pub fn merge(&mut self, other: &Self) {
        for (discard, messages) in other.iter() {
            self.add(discard, messages);
        }
    }

    fn of_reason(&self, reason: DropReason) -> impl Iterator<Item = (&Discard, &u64)> {
        let later = self.0.range(Discard::unnamed(reason)..);
        later.take_while(move |(discard, _)| discard.reason == reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Actor, ResourceId, SpaceId};

    #[test]
    fn many_receivers_of_one_reason_take_bounded_memory_and_hide_no_other_reason() {
        let device = |number: u8| Principal {
            space: SpaceId::Registry(ResourceId::from_random([0; 17])),
            actor: Actor::Device(ResourceId::from_random([number; 17])),
        };
        let mut discards = Discards::default();
        for number in 0..200 {
            discards.add(Discard::of_login(DropReason::QueueFull, device(number)), 2);
        }
        let ended = Discard::of_login(DropReason::SessionEnded, device(7));
        discards.add(ended, 5);
        assert_eq!(discards.total(DropReason::QueueFull), 400);
        assert_eq!(discards.iter().count(), NAMED_RECEIVERS + 2);
        assert!(discards.iter().any(|one| one == (ended, 5)));
    }
}
