//! The nodes that asked this one whether they may join, for the leader; their own side is in `founding`. They have a
//! certificate of the cluster's CA, or nobody would have answered them.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use mainstay_core::time::Moment;

use crate::cluster::transport::Endpoint;

/// One that still waits asks several times a second.
const ASKS_WITHIN: Duration = Duration::from_secs(5);
/// More than start at once. Others are noted as soon as these are members.
const MOST: usize = 64;

/// Who asked this node lately, by ID, and where it is reached.
#[derive(Debug, Default)]
pub(crate) struct Newcomers(Mutex<BTreeMap<u64, (Endpoint, Moment)>>);

impl Newcomers {
    pub(crate) fn note(&self, node: u64, at: Endpoint, now: Moment) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, (_, asked)| now.since(*asked) < ASKS_WITHIN);
        if all.len() < MOST || all.contains_key(&node) {
            all.insert(node, (at, now));
        }
    }

    /// Those that still ask.
    pub(super) fn waiting(&self, now: Moment) -> Vec<(u64, Endpoint)> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let waiting = all
            .iter()
            .filter(|(_, (_, asked))| now.since(*asked) < ASKS_WITHIN);
        waiting.map(|(id, (at, _))| (*id, at.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_that_asks_no_more_is_forgotten() {
        let (newcomers, start) = (Newcomers::default(), Moment::default());
        let at = |seconds| start + Duration::from_secs(seconds);
        let place = |name: &str| Endpoint {
            name: name.into(),
            address: "a:1".into(),
        };
        newcomers.note(1, place("n1"), at(10));
        newcomers.note(2, place("n2"), at(13));
        assert_eq!(newcomers.waiting(at(14)).len(), 2);
        assert_eq!(newcomers.waiting(at(16)), [(2, place("n2"))]);
        for id in 0..1_000 {
            newcomers.note(id, place("many"), at(20));
        }
        assert_eq!(newcomers.waiting(at(20)).len(), MOST);
    }
}
