//! The right to read a stream through `$stream/NAME[@START][/FILTER]`.
//!
//! A reader needs the permission of an ordinary subscription to its filter, and no rule may deny it the stream.

use crate::{
    access::subscribe::subscribe_to_history,
    ids::{Principal, SpaceId},
    protocol::{codec::QoS, topic::TopicFilter},
    state::catalog::{Catalog, Permissions},
};

/// The parts of a subscription to a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamFilter<'a> {
    pub name: &'a str,
    pub(crate) start: Option<&'a str>,
    pub(crate) filter: &'a str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnreadableFilter {
    Invalid,
    /// No rule could allow it.
    NoRight,
}

impl<'a> StreamFilter<'a> {
    /// `None` unless its first level is `$stream`.
    pub fn parse(asked: &'a str) -> Option<Self> {
        let rest = asked.strip_prefix("$stream")?;
        let rest = rest.strip_prefix('/').or(rest.is_empty().then_some(""))?;
        let (name, filter) = rest.split_once('/').unwrap_or((rest, "#"));
        let (name, start) = match name.split_once('@') {
            Some((name, start)) => (name, Some(start)),
            None => (name, None),
        };
        Some(Self {
            name,
            start,
            filter,
        })
    }

    /// The canonical filters that an ordinary subscription would cover. In a registry, `#` stands for all of them.
    pub(crate) fn canonical(
        self,
        principal: &Principal,
        catalog: &Catalog,
    ) -> Result<Vec<TopicFilter>, UnreadableFilter> {
        let texts = match principal.space {
            SpaceId::Registry(_) if self.filter == "#" => {
                Vec::from(["$devices/#", "$registries/#", "$presence/#"].map(String::from))
            }
            SpaceId::Registry(registry) => match catalog.resolve(&registry, self.filter) {
                Some(aliased) => vec![[aliased.prefix, aliased.rest].concat()],
                None => vec![self.filter.to_owned()],
            },
            SpaceId::Broker(_) => vec![self.filter.to_owned()],
        };
        let mut filters = Vec::new();
        for text in texts {
            let filter = TopicFilter::new(&text).map_err(|_| UnreadableFilter::Invalid)?;
            match subscribe_to_history(principal, &filter, catalog) {
                Ok(granted) if granted.canonical.is_empty() => {
                    return Err(UnreadableFilter::Invalid);
                }
                Ok(granted) => filters.extend(granted.canonical),
                Err(_) => {}
            }
        }
        match filters.is_empty() {
            true => Err(UnreadableFilter::NoRight),
            false => Ok(filters),
        }
    }

    /// As [`Self::canonical`], for a stream with these filters. In a broker too, `#` stands for the whole stream, so the stream's
    /// filters that begin with `$` are added.
    pub(crate) fn canonical_in(
        self,
        stream_filters: &[TopicFilter],
        principal: &Principal,
        catalog: &Catalog,
    ) -> Result<Vec<TopicFilter>, UnreadableFilter> {
        let mut filters = self.canonical(principal, catalog)?;
        if self.is_whole_in_broker(principal) {
            let unmatched = stream_filters
                .iter()
                .filter(|one| one.as_str().starts_with('$'));
            let granted =
                unmatched.filter_map(|one| subscribe_to_history(principal, one, catalog).ok());
            filters.extend(granted.flat_map(|granted| granted.canonical));
        }
        Ok(filters)
    }

    pub(crate) fn is_whole_in_broker(self, principal: &Principal) -> bool {
        self.filter == "#" && matches!(principal.space, SpaceId::Broker(_))
    }

    /// Whether the rules of a user let it read some of these canonical filters.
    pub(crate) fn is_allowed(self, filters: &[TopicFilter], qos: QoS, rules: &Permissions) -> bool {
        let open = filters
            .iter()
            .filter(|one| rules.history_denial(self.name, one.as_str()).is_none());
        rules.reads_any(open) && !rules.denies_qos(filters.iter(), qos)
    }
}
