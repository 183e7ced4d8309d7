//! Finds the next retained message for a new subscription, and the name under which the client gets it.
//!
//! [`super::Outbound`] asks for one message after the other as the client reads. Aliases are looked up in the present
//! catalog.

use std::{collections::BTreeSet, sync::Arc};

use crate::{
    ids::Principal,
    protocol::{
        codec::QoS,
        topic::{TopicFilter, TopicName},
    },
    state::{
        catalog::{self, Catalog, Permissions, RuleAction, TopicForm},
        retained::{RetainedMatches, RetainedMessage, visit_cost},
    },
};

/// How far the retained messages of one filter were sent.
#[derive(Debug)]
pub(crate) struct Cursor {
    /// The subscription's number in its session.
    pub subscription: u32,
    /// Its Subscription Identifier.
    pub subscription_id: Option<u32>,
    pub principal: Principal,
    pub view: RetainedMatches,
    /// The last that was looked at.
    pub after: Option<TopicName>,
    /// The subscription's; [`super::outbound`] takes the lower of it and the message's.
    pub qos: QoS,
    /// How the subscription names topics.
    pub form: TopicForm,
    /// There if it is [`TopicForm::Alias`].
    pub through: Option<FilterAliases>,
    /// Topics whose values are still on their way as live messages, behind older ones.
    pub skipped: Option<Arc<BTreeSet<String>>>,
    /// Of a persistent session's queue, only messages up to this one may overtake it.
    pub last_message: u64,
}

/// The aliases by which topics are named.
#[derive(Debug)]
pub(crate) struct FilterAliases {
    /// The filter as it was asked.
    pub asked: TopicFilter,
    /// The alias whose values are being read, and what it stands for.
    pub alias: Option<(Arc<str>, Arc<str>)>,
}

impl FilterAliases {
    /// Before the first alias.
    pub(crate) fn new(asked: TopicFilter) -> Self {
        Self { asked, alias: None }
    }
}

/// An alias, and how much of a topic it stands for, in bytes.
pub(super) struct AliasPrefix {
    alias: Arc<str>,
    prefix: usize,
}

impl AliasPrefix {
    /// The topic's name by the alias, in two parts.
    pub(super) fn name<'a>(&'a self, topic: &'a str) -> [&'a str; 2] {
        [&self.alias, topic.get(self.prefix..).unwrap_or_default()]
    }
}

/// What a step came to.
pub(super) enum NextMatch {
    /// This value; under the form's name, or that of the alias.
    Found(TopicName, RetainedMessage, Option<AliasPrefix>),
    /// The budget is spent.
    Later,
    End,
}

impl Cursor {
    /// The next value that the client may read. Each topic or alias that is passed over reduces `budget`, and the search stops
    /// when that is spent.
    pub(super) fn next(
        &mut self,
        (catalog, permissions): (Option<&Catalog>, Option<&Permissions>),
        budget: &mut usize,
    ) -> NextMatch {
        let cost = visit_cost(permissions);
        let spend = || {
            *budget = budget.saturating_sub(cost);
            *budget > 0
        };
        match (self.form, catalog) {
            (TopicForm::Alias, Some(catalog)) => self.next_by_alias(catalog, permissions, spend),
            (TopicForm::Alias, None) => NextMatch::End,
            _ => self.next_by_filter(catalog, permissions, spend),
        }
    }

    fn next_by_filter(
        &mut self,
        catalog: Option<&Catalog>,
        permissions: Option<&Permissions>,
        mut spend: impl FnMut() -> bool,
    ) -> NextMatch {
        let is_taken = |topic: &TopicName| {
            self.form == TopicForm::Plain
                && catalog.is_some_and(|catalog| {
                    catalog::is_plain_name_taken(&self.principal.space, topic.as_str(), catalog)
                })
        };
        let RetainedMatches { values, filter } = &self.view;
        let after = self.after.as_ref().map(TopicName::as_str);
        for (topic, value) in values.search(Some(filter), permissions, after) {
            let next = match value.filter(|_| !is_taken(topic)) {
                Some(value) => NextMatch::Found(topic.clone(), value.clone(), None),
                None if spend() => continue,
                None => NextMatch::Later,
            };
            self.after = Some(topic.clone());
            return next;
        }
        // A SUBSCRIBE may have many filters that match nothing.
        spend();
        NextMatch::End
    }

    fn next_by_alias(
        &mut self,
        catalog: &Catalog,
        permissions: Option<&Permissions>,
        mut spend: impl FnMut() -> bool,
    ) -> NextMatch {
        let Some(through) = &mut self.through else {
            return NextMatch::End;
        };
        loop {
            if let Some((alias, prefix)) = &through.alias {
                let after = self.after.take();
                let topics =
                    (self.view.values).under(prefix, after.as_ref().map(TopicName::as_str));
                for (topic, value) in topics {
                    let name =
                        catalog::name_of(&self.principal, &through.asked, alias, prefix, topic);
                    let is_readable =
                        |rules: &Permissions| rules.allows(RuleAction::Read, topic.as_str());
                    let next = if name.is_some() && permissions.is_none_or(is_readable) {
                        let named = AliasPrefix {
                            alias: Arc::clone(alias),
                            prefix: prefix.len(),
                        };
                        NextMatch::Found(topic.clone(), value.clone(), Some(named))
                    } else if spend() {
                        continue;
                    } else {
                        NextMatch::Later
                    };
                    self.after = Some(topic.clone());
                    return next;
                }
            }
            let after = through.alias.take().map(|(alias, _)| alias);
            through.alias =
                catalog::readable(&self.principal, &through.asked, after.as_deref(), catalog)
                    .next()
                    .map(|(alias, prefix)| (Arc::clone(alias), Arc::clone(prefix)));
            let has_budget = spend();
            if through.alias.is_none() {
                return NextMatch::End;
            }
            if !has_budget {
                return NextMatch::Later;
            }
        }
    }
}
