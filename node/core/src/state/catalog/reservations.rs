//! The groups of shared subscriptions that `allow join` rules reserve.

use std::sync::Arc;

use imbl::{OrdMap, ordmap::DiffItem};

use crate::{
    ids::SpaceId,
    state::catalog::{Rule, RuleAction},
};

/// An index of the rules of all users and roles: how many allow each group. A clone is O(1).
#[derive(Clone, Debug, Default)]
pub struct Reservations(OrdMap<(SpaceId, Arc<str>), u32>);

impl Reservations {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, space: SpaceId, group: &str) -> bool {
        !self.0.is_empty() && self.0.contains_key(&(space, group.into()))
    }

    /// The spaces in which a group was reserved or released since `earlier`, possibly repeated.
    pub(crate) fn changed_spaces<'a>(
        &'a self,
        earlier: &'a Self,
    ) -> impl Iterator<Item = SpaceId> + 'a {
        earlier.0.diff(&self.0).filter_map(|item| match item {
            DiffItem::Add((space, _), _) | DiffItem::Remove((space, _), _) => Some(*space),
            DiffItem::Update { .. } => None,
        })
    }

    pub(super) fn add(&mut self, space: SpaceId, rules: &[Rule]) {
        for key in keys(space, rules) {
            *self.0.entry(key).or_default() += 1;
        }
    }

    pub(super) fn remove(&mut self, space: SpaceId, rules: &[Rule]) {
        for key in keys(space, rules) {
            match self.0.get(&key).copied() {
                None | Some(1) => self.0.remove(&key),
                Some(count) => self.0.insert(key, count - 1),
            };
        }
    }

    pub(super) fn remove_space(&mut self, space: SpaceId) {
        let later = self.0.range((space, Arc::<str>::default())..);
        let own = later
            .map(|(key, _)| key.clone())
            .take_while(|(of, _)| *of == space);
        for key in own.collect::<Vec<_>>() {
            self.0.remove(&key);
        }
    }
}

fn keys(space: SpaceId, rules: &[Rule]) -> impl Iterator<Item = (SpaceId, Arc<str>)> {
    let reserving = |rule: &&Rule| rule.is_allowed && rule.action == RuleAction::Join;
    let rules = rules.iter().filter(reserving);
    rules.map(move |rule| (space, rule.filter.clone().into()))
}
