//! Finds a subscription in the list of its connection by the filter that the client wrote.
//!
//! Most clients have a few subscriptions, which are compared one by one. Only a longer list has an index. It is kept
//! here, so that an idle connection does not pay for it. A list must grow and shrink only through this type.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    protocol::topic::HashKey,
    session::{Subscription, ThinVec},
};

/// Up to this many subscriptions, comparing the filters costs about as much as using an index.
const MAX_UNINDEXED: usize = 8;

#[derive(Debug, Default)]
pub(super) struct SubscriptionLookup {
    /// By slot: the hash of each filter and its position in the list.
    indexes: BTreeMap<u32, BTreeSet<(u32, u32)>>,
}

impl SubscriptionLookup {
    pub(super) fn position(&self, slot: u32, list: &[Subscription], filter: &str) -> Option<usize> {
        let is_match = |at: &usize| {
            list.get(*at)
                .is_some_and(|one| one.asked.as_str() == filter)
        };
        if list.len() <= MAX_UNINDEXED {
            return (0..list.len()).find(is_match);
        }
        let (index, hash) = (self.indexes.get(&slot)?, hash(filter));
        let candidates = index.range((hash, 0)..=(hash, u32::MAX));
        candidates.map(|(_, at)| *at as usize).find(is_match)
    }

    /// Adds a subscription whose filter is not in the list.
    pub(super) fn push(&mut self, slot: u32, list: &mut ThinVec<Subscription>, new: Subscription) {
        list.push(new);
        if list.len() <= MAX_UNINDEXED {
            return;
        }
        let index = self.indexes.entry(slot).or_default();
        for (at, subscription) in list.iter().enumerate().skip(index.len()) {
            index.insert((hash(subscription.asked.as_str()), at as u32));
        }
    }

    /// The last subscription takes its position, so that the cost does not grow with the list.
    pub(super) fn remove(
        &mut self,
        slot: u32,
        list: &mut ThinVec<Subscription>,
        filter: &str,
    ) -> Option<Subscription> {
        let at = self.position(slot, list, filter)?;
        let last = list.len() - 1;
        list.swap(at, last);
        let removed = list.remove(last);
        if list.len() <= MAX_UNINDEXED {
            self.indexes.remove(&slot);
        } else if let Some(index) = self.indexes.get_mut(&slot) {
            index.remove(&(hash(filter), at as u32));
            if let Some(moved) = list.get(at).map(|moved| hash(moved.asked.as_str())) {
                index.remove(&(moved, last as u32));
                index.insert((moved, at as u32));
            }
        }
        removed
    }

    pub(super) fn take(
        &mut self,
        slot: u32,
        list: &mut ThinVec<Subscription>,
    ) -> Vec<Subscription> {
        self.indexes.remove(&slot);
        list.take()
    }
}

/// Needs no secret: colliding filters cost at most a scan of the client's own list.
fn hash(filter: &str) -> u32 {
    HashKey::new(0, 0).hash(filter.as_bytes()) as u32
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;
    use crate::{
        protocol::{
            codec::{QoS, SubscriptionOptions},
            topic::TopicFilter,
        },
        state::catalog::TopicForm,
    };

    const SLOT: u32 = 7;

    fn subscription(filter: &str) -> Subscription {
        Subscription {
            asked: TopicFilter::new(filter).unwrap(),
            form: TopicForm::Canonical,
            number: 0,
            qos: QoS::AtMostOnce,
            options: SubscriptionOptions::default(),
            routes: Vec::new(),
            aliases: None,
        }
    }

    proptest! {
        #[test]
        fn it_agrees_with_a_plain_list(toggled in prop::collection::vec(0..2 * MAX_UNINDEXED + 2, 0..200)) {
            let (mut lookup, mut list) = (SubscriptionLookup::default(), ThinVec::default());
            let mut model = Vec::new();
            for filter in toggled.iter().map(usize::to_string) {
                let known = model.iter().position(|other| *other == filter);
                prop_assert_eq!(lookup.position(SLOT, &list, &filter), known);
                if let Some(at) = known {
                    prop_assert_eq!(lookup.remove(SLOT, &mut list, &filter).unwrap().asked.to_string(), model.swap_remove(at));
                } else {
                    lookup.push(SLOT, &mut list, subscription(&filter));
                    model.push(filter);
                }
                prop_assert_eq!(lookup.indexes.is_empty(), model.len() <= MAX_UNINDEXED);
            }
            let filters: Vec<_> = lookup.take(SLOT, &mut list).iter().map(|one| one.asked.to_string()).collect();
            prop_assert_eq!(filters, model);
            prop_assert!(list.is_empty() && lookup.indexes.is_empty());
        }
    }

    #[test]
    fn filters_with_the_same_hash_are_distinguished() {
        let mut seen = HashMap::new();
        let (first, second) = (0..u32::MAX)
            .map(|number| format!("f/{number}"))
            .find_map(|filter| Some((seen.insert(hash(&filter), filter.clone())?, filter)))
            .unwrap();
        let (mut lookup, mut list) = (SubscriptionLookup::default(), ThinVec::default());
        for number in 0..MAX_UNINDEXED {
            lookup.push(SLOT, &mut list, subscription(&number.to_string()));
        }
        lookup.push(SLOT, &mut list, subscription(&first));
        assert_eq!(lookup.position(SLOT, &list, &second), None);
        lookup.push(SLOT, &mut list, subscription(&second));
        assert_eq!(lookup.position(SLOT, &list, &first), Some(MAX_UNINDEXED));
        assert_eq!(
            lookup.position(SLOT, &list, &second),
            Some(MAX_UNINDEXED + 1)
        );
    }
}
