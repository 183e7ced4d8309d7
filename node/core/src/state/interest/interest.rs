//! The filters for which nodes have connected subscribers.
//!
//! Only apply changes them. When a node ends, its entries stay until `Sweep` commands remove them in batches.

use imbl::OrdMap;

use crate::{
    ids::{Incarnation, NodeSet, NodeSlot, SpaceId},
    protocol::topic::TopicFilter,
};

/// Which incarnations have subscribers for which filters; a clone is O(1).
///
/// - A filter has at most one entry for each node: that of a new incarnation replaces the one that an ended incarnation
///   left.
/// - `owned` holds exactly the entries, by incarnation.
/// - No inner map is empty.
#[derive(Clone, Debug, Default)]
pub(crate) struct Interest {
    nodes: BySpace<NodeSet>,
    owned: OrdMap<Incarnation, OwnedFilters>,
    len: usize,
}

/// Nested, so that the large maps have small keys: each change copies the keys on its path.
type BySpace<V> = OrdMap<SpaceId, OrdMap<TopicFilter, V>>;

#[derive(Clone, Debug)]
struct OwnedFilters {
    slot: NodeSlot,
    filters: BySpace<()>,
}

/// What adding an entry changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InterestAddition {
    /// The node had no subscribers for the filter. These are all nodes that have some now.
    Node(NodeSet),
    /// The entry replaces that of this ended incarnation of the node.
    Owner(Incarnation),
    /// The incarnation had the entry already.
    Nothing,
}

impl Interest {
    /// `incarnation` must be the newest of its node.
    pub(crate) fn add(
        &mut self,
        space: SpaceId,
        filter: &TopicFilter,
        slot: NodeSlot,
        incarnation: Incarnation,
    ) -> InterestAddition {
        let filters = self.nodes.entry(space).or_default();
        // Share the text with the entries of other nodes.
        let (filter, before) = match filters.get_key_value(filter) {
            Some((known, nodes)) => (known.clone(), *nodes),
            None => (filter.clone(), NodeSet::default()),
        };
        let addition = if before.contains(slot) {
            let mut owners = self.owned.iter();
            let owner = owners.find(|(_, owned)| owned.slot == slot && owned.has(space, &filter));
            let Some((&ended, _)) = owner.filter(|(owner, _)| **owner != incarnation) else {
                return InterestAddition::Nothing;
            };
            self.remove_owned(space, &filter, slot, ended);
            InterestAddition::Owner(ended)
        } else {
            filters.insert(filter.clone(), before.with(slot));
            self.len += 1;
            InterestAddition::Node(before.with(slot))
        };
        let new = || OwnedFilters {
            slot,
            filters: OrdMap::new(),
        };
        let owned = self.owned.entry(incarnation).or_insert_with(new);
        owned.filters.entry(space).or_default().insert(filter, ());
        addition
    }

    /// Removes an entry. Returns the nodes that still have subscribers, or `None` if there was no such entry.
    pub(crate) fn remove(
        &mut self,
        space: SpaceId,
        filter: &TopicFilter,
        slot: NodeSlot,
        incarnation: Incarnation,
    ) -> Option<NodeSet> {
        self.remove_owned(space, filter, slot, incarnation)?;
        self.len -= 1;
        let nodes = self.nodes.get_mut(&space)?.get_mut(filter)?;
        *nodes = nodes.without(slot);
        let nodes = *nodes;
        if nodes.is_empty() {
            remove_filter(&mut self.nodes, space, filter);
        }
        Some(nodes)
    }

    /// Removes the first entry of an incarnation. Returns its filter, and the nodes that still have subscribers.
    pub(crate) fn remove_first(
        &mut self,
        slot: NodeSlot,
        incarnation: Incarnation,
    ) -> Option<(SpaceId, TopicFilter, NodeSet)> {
        let (space, filters) = self.owned.get(&incarnation)?.filters.get_min()?;
        let (space, filter) = (*space, filters.get_min()?.0.clone());
        let nodes = self.remove(space, &filter, slot, incarnation)?;
        Some((space, filter, nodes))
    }

    /// Whether an incarnation has an entry.
    pub(crate) fn has(&self, incarnation: Incarnation) -> bool {
        self.owned.contains_key(&incarnation)
    }

    /// Whether a filter of the space starts with this text.
    pub(crate) fn has_prefix(&self, space: SpaceId, prefix: &TopicFilter) -> bool {
        let filters = self.nodes.get(&space);
        let next = filters.and_then(|filters| filters.get_next(prefix));
        next.is_some_and(|(filter, _)| filter.as_str().starts_with(prefix.as_str()))
    }

    /// The nodes with subscribers for a filter. Nodes that have ended may be among them.
    #[cfg(test)]
    pub(crate) fn nodes(&self, space: SpaceId, filter: &TopicFilter) -> NodeSet {
        let filters = self.nodes.get(&space);
        let nodes = filters.and_then(|filters| filters.get(filter));
        nodes.copied().unwrap_or_default()
    }

    /// All filters with the nodes that want them, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (SpaceId, &TopicFilter, NodeSet)> {
        self.nodes.iter().flat_map(|(space, filters)| {
            filters
                .iter()
                .map(|(filter, nodes)| (*space, filter, *nodes))
        })
    }

    /// All entries, ordered by space, filter and slot.
    pub(crate) fn entries(
        &self,
    ) -> impl Iterator<Item = (SpaceId, &TopicFilter, NodeSlot, Incarnation)> {
        let owners: Vec<_> = self.owned.iter().collect();
        let entries = self
            .iter()
            .flat_map(|(space, filter, nodes)| nodes.iter().map(move |slot| (space, filter, slot)));
        entries.filter_map(move |(space, filter, slot)| {
            let mut of_slot = owners.iter().filter(|(_, owned)| owned.slot == slot);
            // Usually the only one, which saves the lookup.
            let newest = of_slot.next_back()?;
            let ended = of_slot.find(|(_, owned)| owned.has(space, filter));
            Some((space, filter, slot, *ended.unwrap_or(newest).0))
        })
    }

    /// How many entries there are.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    fn remove_owned(
        &mut self,
        space: SpaceId,
        filter: &TopicFilter,
        slot: NodeSlot,
        incarnation: Incarnation,
    ) -> Option<()> {
        let owned = self.owned.get_mut(&incarnation);
        let owned = owned.filter(|owned| owned.slot == slot)?;
        remove_filter(&mut owned.filters, space, filter)?;
        if owned.filters.is_empty() {
            self.owned.remove(&incarnation);
        }
        Some(())
    }
}

impl OwnedFilters {
    fn has(&self, space: SpaceId, filter: &TopicFilter) -> bool {
        let filters = self.filters.get(&space);
        filters.is_some_and(|filters| filters.contains_key(filter))
    }
}

fn remove_filter<V: Clone>(
    spaces: &mut BySpace<V>,
    space: SpaceId,
    filter: &TopicFilter,
) -> Option<V> {
    let filters = spaces.get_mut(&space)?;
    let value = filters.remove(filter);
    if filters.is_empty() {
        spaces.remove(&space);
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Index, LogPosition, ResourceId};

    const ONE: NodeSlot = NodeSlot(0);
    const LAST: NodeSlot = NodeSlot(63);

    fn space() -> SpaceId {
        SpaceId::Broker(ResourceId::from_random([0; 17]))
    }

    fn filter(text: &str) -> TopicFilter {
        TopicFilter::new(text).unwrap()
    }

    fn incarnation(index: u64) -> Incarnation {
        Incarnation(LogPosition::new(Index(index), 0))
    }

    #[test]
    fn adding_and_removing_twice_changes_once() {
        let mut interest = Interest::default();
        let (a, i) = (filter("a"), incarnation(1));
        assert_eq!(
            interest.add(space(), &a, ONE, i),
            InterestAddition::Node(NodeSet::of(ONE))
        );
        assert_eq!(interest.add(space(), &a, ONE, i), InterestAddition::Nothing);
        let both = NodeSet::of(ONE).with(LAST);
        assert_eq!(
            interest.add(space(), &a, LAST, incarnation(2)),
            InterestAddition::Node(both)
        );
        assert_eq!(interest.nodes(space(), &filter("a/b")), NodeSet::default());
        assert_eq!(
            interest.remove(space(), &a, ONE, i),
            Some(NodeSet::of(LAST))
        );
        assert_eq!(interest.remove(space(), &a, ONE, i), None);
        assert!(!interest.has(i) && interest.has(incarnation(2)));
    }

    #[test]
    fn a_new_incarnation_takes_the_place_of_the_ended_one() {
        let mut interest = Interest::default();
        let (a, old, new) = (filter("a"), incarnation(1), incarnation(2));
        interest.add(space(), &a, ONE, old);
        assert_eq!(
            interest.add(space(), &a, ONE, new),
            InterestAddition::Owner(old)
        );
        assert!(!interest.has(old) && interest.has(new));
        assert_eq!(interest.remove(space(), &a, ONE, old), None);
        assert_eq!(interest.nodes(space(), &a), NodeSet::of(ONE));
        assert_eq!(interest.len(), 1);
    }

    #[test]
    fn sweeping_takes_one_incarnation_alone() {
        let mut interest = Interest::default();
        for text in ["a", "b", "c/#"] {
            interest.add(space(), &filter(text), ONE, incarnation(1));
            interest.add(space(), &filter(text), LAST, incarnation(2));
        }
        let mut swept = Vec::new();
        while let Some((_, filter, nodes)) = interest.remove_first(ONE, incarnation(1)) {
            assert_eq!(nodes, NodeSet::of(LAST));
            swept.push(filter);
        }
        assert_eq!(swept, [filter("a"), filter("b"), filter("c/#")]);
        assert_eq!(interest.len(), 3);
    }

    #[test]
    fn entries_are_in_snapshot_order_and_name_their_incarnation() {
        let mut interest = Interest::default();
        let registry = SpaceId::Registry(ResourceId::HIGHEST);
        let (a, b, c) = (filter("a"), filter("b"), filter("c"));
        interest.add(space(), &b, LAST, incarnation(1));
        for filter in [&a, &b] {
            interest.add(space(), filter, ONE, incarnation(2));
        }
        interest.add(space(), &a, ONE, incarnation(3));
        interest.add(registry, &c, ONE, incarnation(3));
        let expected = [
            (registry, &c, ONE, incarnation(3)),
            (space(), &a, ONE, incarnation(3)),
            (space(), &b, ONE, incarnation(2)),
            (space(), &b, LAST, incarnation(1)),
        ];
        assert_eq!(interest.entries().collect::<Vec<_>>(), expected);
        assert!(interest.has_prefix(registry, &c) && !interest.has_prefix(registry, &a));
        for (space, filter, slot, incarnation) in expected {
            assert!(interest.remove(space, filter, slot, incarnation).is_some());
        }
        assert!(interest.is_empty() && interest.nodes.is_empty() && interest.owned.is_empty());
    }

    #[test]
    fn iteration_joins_the_nodes_of_a_filter() {
        let mut interest = Interest::default();
        interest.add(space(), &filter("b"), ONE, incarnation(1));
        interest.add(space(), &filter("a"), ONE, incarnation(1));
        interest.add(space(), &filter("b"), LAST, incarnation(2));
        let all: Vec<_> = interest.iter().collect();
        let (a, b) = (filter("a"), filter("b"));
        assert_eq!(
            all,
            [
                (space(), &a, NodeSet::of(ONE)),
                (space(), &b, NodeSet::of(ONE).with(LAST))
            ]
        );
    }
}
