//! Where each member is reached: as the membership says, or elsewhere if it was moved with its disk and found there.
//!
//! A node says its own name and address when it asks others who they are. That alone changes nothing, since it may be a mistake
//! in a configuration: a member counts as moved only if it does not answer where it is known, and does answer there with its
//! ID. Then it is called there at once, and the leader corrects the membership. So a cluster also finds itself again when all
//! nodes were moved.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, PoisonError},
};

use mainstay_core::ids::NodeId;

use super::types::MemberAddress;

#[derive(Debug, Default)]
struct Place {
    /// As the newest membership in this node's log says.
    known: MemberAddress,
    /// As the member itself says.
    said: Option<MemberAddress>,
    /// Where it answered, though not at the known place. A newer membership counts more.
    found: Option<MemberAddress>,
    /// The last log entry that it is known to have stored.
    stored: u64,
}

/// All members with their places, by ID.
#[derive(Debug, Default)]
pub(super) struct MemberPlaces(Mutex<BTreeMap<u64, Place>>);

impl MemberPlaces {
    /// Takes the newest membership over.
    pub(super) fn follow<'a>(&self, members: impl Iterator<Item = (u64, &'a MemberAddress)>) {
        self.change(|places| {
            let mut before = std::mem::take(places);
            for (id, known) in members {
                let mut place = before.remove(&id).unwrap_or_default();
                if place.known != *known {
                    place.known = known.clone();
                    place.found = None;
                }
                places.insert(id, place);
            }
        });
    }

    /// A member says where it is reached. Of others nothing is kept.
    pub(super) fn say(&self, node: u64, at: MemberAddress) {
        self.change(|places| {
            if let Some(place) = places.get_mut(&node) {
                place.said = Some(at);
            }
        });
    }

    /// A member answered there, and not where it is known.
    pub(super) fn find(&self, node: u64, at: &MemberAddress) {
        self.change(|places| {
            let Some(place) = places.get_mut(&node) else {
                return;
            };
            let found = (*at != place.known).then(|| at.clone());
            if found.is_some() && place.found != found {
                tracing::info!(id = format_args!("{node:016x}"), known = %place.known, found = %at, "a member was moved");
            }
            place.found = found;
        });
    }

    /// A member has stored the committed log up to here. One that comes back with less has an older copy of its data.
    pub(super) fn store(&self, node: u64, last_log: u64) {
        self.change(|places| {
            if let Some(place) = places.get_mut(&node) {
                place.stored = place.stored.max(last_log);
            }
        });
    }

    pub(super) fn stored(&self, node: u64) -> u64 {
        self.change(|places| places.get(&node).map_or(0, |place| place.stored))
    }

    /// Where a member is reached now.
    pub(super) fn of(&self, node: u64) -> Option<MemberAddress> {
        self.change(|places| {
            let place = places.get(&node)?;
            Some(place.found.as_ref().unwrap_or(&place.known).clone())
        })
    }

    /// The ID of a member with this name.
    pub(super) fn id_of(&self, name: &str) -> Option<u64> {
        self.change(|places| {
            let mut members = places.iter();
            members.find_map(|(id, place)| (place.known.name == name).then_some(*id))
        })
    }

    /// Where all members are reached now.
    pub(super) fn all(&self) -> Vec<MemberAddress> {
        self.change(|places| {
            let now = |place: &Place| place.found.as_ref().unwrap_or(&place.known).clone();
            places.values().map(now).collect()
        })
    }

    /// A member's name for the log, or its ID if the membership does not have it.
    pub(super) fn name(&self, node: NodeId) -> String {
        self.of(node.0)
            .map_or_else(|| node.to_string(), |at| at.name)
    }

    /// As [`Self::name`], sorted and separated by commas.
    pub(super) fn names(&self, nodes: &BTreeSet<NodeId>) -> String {
        let mut names: Vec<String> = nodes.iter().map(|node| self.name(*node)).collect();
        names.sort();
        names.join(", ")
    }

    /// Where a member says that it is, if it is called elsewhere.
    pub(super) fn said_elsewhere(&self, node: u64) -> Option<MemberAddress> {
        self.change(|places| {
            let place = places.get(&node)?;
            let called_at = place.found.as_ref().unwrap_or(&place.known);
            place.said.clone().filter(|said| said != called_at)
        })
    }

    /// The members whose entry in the membership is to be corrected, with what is right.
    pub(super) fn corrections(&self) -> BTreeMap<u64, MemberAddress> {
        self.change(|places| {
            let found = places.iter();
            let found = found.filter_map(|(id, place)| Some((*id, place.found.clone()?)));
            found.collect()
        })
    }

    fn change<T>(&self, change: impl FnOnce(&mut BTreeMap<u64, Place>) -> T) -> T {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(name: &str, addr: &str) -> MemberAddress {
        MemberAddress {
            name: name.into(),
            addr: addr.into(),
        }
    }

    #[test]
    fn a_member_is_called_where_it_was_found_until_the_membership_changes() {
        let places = MemberPlaces::default();
        let (old, new, newest) = (at("n1", "a:1"), at("n1", "b:1"), at("n1", "c:1"));
        places.follow([(1, &old)].into_iter());
        places.say(1, new.clone());
        assert_eq!(places.said_elsewhere(1), Some(new.clone()));
        assert_eq!(
            places.of(1),
            Some(old.clone()),
            "what it says is not enough"
        );
        assert!(places.corrections().is_empty());

        places.find(1, &new);
        assert_eq!(places.of(1), Some(new.clone()));
        assert_eq!(places.said_elsewhere(1), None);
        assert_eq!(places.corrections(), BTreeMap::from([(1, new.clone())]));
        places.follow([(1, &old)].into_iter());
        assert_eq!(
            places.of(1),
            Some(new),
            "the same membership again says nothing"
        );

        places.follow([(1, &newest)].into_iter());
        assert_eq!(places.of(1), Some(newest.clone()));
        places.find(1, &old);
        places.find(1, &newest);
        assert!(places.corrections().is_empty(), "it is back where it was");
        places.follow([].into_iter());
        places.say(1, old);
        assert_eq!(places.of(1), None);
    }
}
