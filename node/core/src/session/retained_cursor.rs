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
        catalog::{self, Catalog, TopicForm},
        retained::{RetainedMatches, RetainedMessage, Step},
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
    /// The last that was looked at.
    pub after: Option<Arc<str>>,
}

impl FilterAliases {
    /// Before the first alias.
    pub(crate) fn new(asked: TopicFilter) -> Self {
        Self {
            asked,
            alias: None,
            after: None,
        }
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
    /// There is none; so much of the budget is left.
    End(usize),
}

impl Cursor {
    /// The next value; looks at `budget` of them at most, and at one at least.
    pub(super) fn next(&mut self, catalog: Option<&Catalog>, budget: usize) -> NextMatch {
        match (self.form, catalog) {
            (TopicForm::Alias, Some(catalog)) => self.next_by_alias(catalog, budget),
            (TopicForm::Alias, None) => NextMatch::End(budget),
            _ => self.next_by_filter(catalog, budget),
        }
    }

    fn next_by_filter(&mut self, catalog: Option<&Catalog>, budget: usize) -> NextMatch {
        let mut left = budget;
        loop {
            let (topic, value) = match self.view.step_after(self.after.as_ref(), left) {
                Step::Found(topic, value) => (topic.clone(), value.clone()),
                Step::Later(topic) => {
                    self.after = Some(topic.clone());
                    return NextMatch::Later;
                }
                // How many topics it looked at is not known, only that they were fewer than the budget. An eighth of
                // the rest is counted for each view: so one call looks at eight budgets of topics at most, and still
                // gets through many views that are empty.
                Step::End => return NextMatch::End(left - left.div_ceil(8)),
            };
            self.after = Some(topic.clone());
            let is_taken = self.form == TopicForm::Plain
                && catalog.is_some_and(|catalog| {
                    catalog::is_plain_name_taken(&self.principal.space, topic.as_str(), catalog)
                });
            if !is_taken {
                return NextMatch::Found(topic, value, None);
            }
            left -= 1;
            if left == 0 {
                return NextMatch::Later;
            }
        }
    }

    fn next_by_alias(&mut self, catalog: &Catalog, budget: usize) -> NextMatch {
        let Some(through) = &mut self.through else {
            return NextMatch::End(budget);
        };
        let mut left = budget;
        loop {
            while let Some((alias, prefix)) = &through.alias {
                let Some((topic, value)) = self.view.next_under(prefix, self.after.as_ref()) else {
                    through.alias = None;
                    break;
                };
                self.after = Some(topic.clone());
                let name = catalog::name_of(&self.principal, &through.asked, alias, prefix, topic);
                if name.is_some() {
                    let named = AliasPrefix {
                        alias: Arc::clone(alias),
                        prefix: prefix.len(),
                    };
                    return NextMatch::Found(topic.clone(), value.clone(), Some(named));
                }
                left -= 1;
                if left == 0 {
                    return NextMatch::Later;
                }
            }
            self.after = None;
            let after = through.after.take();
            let aliases =
                catalog::readable(&self.principal, &through.asked, after.as_deref(), catalog);
            let mut last = None;
            for (alias, prefix) in aliases {
                last = Some(Arc::clone(alias));
                left -= 1;
                through.alias = prefix.map(|prefix| (Arc::clone(alias), Arc::clone(prefix)));
                if left == 0 || prefix.is_some() {
                    break;
                }
            }
            let Some(last) = last else {
                return NextMatch::End(left);
            };
            through.after = Some(last);
            if left == 0 {
                return NextMatch::Later;
            }
            if through.alias.is_none() {
                return NextMatch::End(left);
            }
        }
    }
}
