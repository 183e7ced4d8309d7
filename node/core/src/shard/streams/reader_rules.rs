//! Which topics a reader gets, by its filter and its user's rules. It may be hours behind when those or an alias are edited.
//!
//! A reader that may read nothing is suspended. One that loses some topics waits at their next message, so that a mistake can be
//! undone, and then counts what it skips.

use std::{
    hash::{Hash, Hasher},
    time::Duration,
};

use siphasher::sip::SipHasher13;

use crate::{
    access::StreamFilter,
    protocol::topic::TopicFilter,
    shard::Shard,
    state::catalog::{Permissions, RuleAction},
    time::Moment,
};

pub(super) const UNDO_TIME: Duration = Duration::from_secs(30);
const MAX_EDITS: usize = 8;
/// Comparing a topic with so many rules costs about as much as sending a small record.
const RULES_PER_UNIT: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FilterScope {
    Fixed,
    /// The filter begins with an alias, and so can change.
    Alias,
    /// Only the user's rules decide, since the stream may have topics of filters that it had earlier or gets later.
    WholeStream,
}

#[derive(Debug)]
pub(super) struct ReaderRules {
    present: Rules,
    /// Of those, for a stored position.
    pub(super) hash: u64,
    /// Those whose messages the reader has not passed yet.
    edits: Vec<RuleEdit>,
}

#[derive(Debug)]
struct Rules {
    /// Canonical, and narrowed to the rights of its device or registry.
    filters: Vec<TopicFilter>,
    scope: FilterScope,
    /// `None` unless it is a user.
    permissions: Option<Permissions>,
    restricts_history: bool,
}

#[derive(Debug)]
struct RuleEdit {
    /// `None` if they are unknown, and so may have allowed any message.
    before: Option<Rules>,
    waits_until: Moment,
    /// The stream's next offset when the wait was over. Later messages were never the reader's.
    end: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Allowed,
    /// As for a live subscription, a topic that it could never read is no loss.
    NotItsOwn,
    WaitsUntil(Moment),
    Missed,
}

impl Rules {
    fn new(
        filters: Vec<TopicFilter>,
        permissions: Option<&Permissions>,
        scope: FilterScope,
    ) -> Self {
        Self {
            filters,
            scope,
            permissions: permissions.cloned(),
            restricts_history: permissions.is_some_and(Permissions::restricts_history),
        }
    }

    #[inline]
    fn matches(&self, topic: &str) -> bool {
        self.scope == FilterScope::WholeStream || self.filters.iter().any(|one| one.matches(topic))
    }

    #[inline]
    fn allow(&self, stream: &str, topic: &str) -> bool {
        self.matches(topic)
            && self.permissions.as_ref().is_none_or(|rules| {
                rules.allows(RuleAction::Read, topic)
                    && !(self.restricts_history && rules.history_denial(stream, topic).is_some())
            })
    }

    fn hash(&self) -> u64 {
        let mut hasher = SipHasher13::new();
        self.filters
            .iter()
            .for_each(|filter| filter.as_str().hash(&mut hasher));
        if let Some(permissions) = &self.permissions {
            permissions.hash_read_rules_of(&self.filters, &mut hasher);
        }
        hasher.finish()
    }
}

impl ReaderRules {
    pub(super) fn new(
        filters: Vec<TopicFilter>,
        permissions: Option<&Permissions>,
        scope: FilterScope,
    ) -> Self {
        let present = Rules::new(filters, permissions, scope);
        Self {
            hash: present.hash(),
            present,
            edits: Vec::new(),
        }
    }

    /// The units of a turn that [`Self::judge`] may cost.
    pub(super) fn record_cost(&self) -> usize {
        let earlier = self.edits.iter().filter_map(|edit| edit.before.as_ref());
        let permissions = earlier
            .chain([&self.present])
            .filter_map(|rules| rules.permissions.as_ref());
        1 + permissions.map(Permissions::rule_count).sum::<usize>() / RULES_PER_UNIT
    }

    fn is_aliased(&self) -> bool {
        self.present.scope == FilterScope::Alias
    }

    fn may_differ(&self, permissions: Option<&Permissions>) -> bool {
        let both = self.present.permissions.as_ref().zip(permissions);
        self.is_aliased() || both.is_some_and(|(old, new)| !old.is_same(new))
    }

    fn set(&mut self, now: Moment, filters: Vec<TopicFilter>, permissions: Option<&Permissions>) {
        let rules = Rules::new(filters, permissions, self.present.scope);
        let before = std::mem::replace(&mut self.present, rules);
        let hash = self.present.hash();
        if std::mem::replace(&mut self.hash, hash) != hash {
            self.add_edit(Some(before), now + UNDO_TIME);
        }
    }

    /// A suspension has ended, perhaps with only the first step of a repair.
    fn restart_waits(&mut self, now: Moment) {
        for edit in &mut self.edits {
            (edit.waits_until, edit.end) = (now + UNDO_TIME, None);
        }
    }

    /// The rules were edited while the reader was away.
    pub(super) fn add_unknown_edit(&mut self, waits_until: Moment) {
        self.add_edit(None, waits_until);
    }

    /// Before a turn. `next` is the reader's offset, and `end` the stream's.
    pub(super) fn forget_passed_edits(&mut self, now: Moment, next: u64, end: u64) {
        self.edits
            .retain_mut(|edit| now < edit.waits_until || next < *edit.end.get_or_insert(end));
    }

    #[inline]
    pub(super) fn judge(&self, now: Moment, stream: &str, topic: &str) -> Verdict {
        if self.present.allow(stream, topic) {
            return Verdict::Allowed;
        }
        let allowed = |edit: &&RuleEdit| match &edit.before {
            Some(rules) => rules.allow(stream, topic),
            None => self.is_aliased() || self.present.matches(topic),
        };
        match self
            .edits
            .iter()
            .filter(allowed)
            .map(|edit| edit.waits_until)
            .max()
        {
            None => Verdict::NotItsOwn,
            Some(until) if now < until => Verdict::WaitsUntil(until),
            Some(_) => Verdict::Missed,
        }
    }

    fn add_edit(&mut self, before: Option<Rules>, waits_until: Moment) {
        // Unknown rules stand for all that do not fit.
        let before = before.filter(|_| self.edits.len() < MAX_EDITS - 1);
        self.edits.truncate(MAX_EDITS - 1);
        self.edits.push(RuleEdit {
            before,
            waits_until,
            end: None,
        });
    }
}

impl Shard {
    /// Applies a new catalog to the readers: their rules, and the aliases in their filters.
    pub(in crate::shard) fn recheck_readers(&mut self, now: Moment) {
        let Some(table) = &self.cluster.table else {
            return;
        };
        let mut notices = Vec::new();
        for (id, reader) in &mut self.streams.readers {
            let (Some(connection), Some(asked)) = (
                self.connections.get(id.0),
                StreamFilter::parse(reader.asked.as_str()),
            ) else {
                continue;
            };
            let (principal, permissions) =
                (&connection.key.principal, self.access.permissions(id.0));
            if !reader.rules.may_differ(permissions) {
                continue;
            }
            let stream = table.streams.named(&principal.space, asked.name);
            let stream_filters = stream.map_or(&[][..], |stream| &stream.settings.filters);
            let filters = asked
                .canonical_in(stream_filters, principal, &table.catalog)
                .unwrap_or_default();
            let is_suspended = filters.is_empty()
                || permissions.is_some_and(|rules| !asked.is_allowed(&filters, reader.qos, rules));
            reader.rules.set(now, filters, permissions);
            match (
                std::mem::replace(&mut reader.is_suspended, is_suspended),
                is_suspended,
            ) {
                (false, true) => notices.push(*id),
                (true, false) => reader.rules.restart_waits(now),
                _ => {}
            }
            reader.wake(*id, &mut self.streams.due);
        }
        for id in notices {
            self.note_suspended(id);
        }
    }
}
