//! The work of a command does not grow with what the command does not touch.
//!
//! Each case of `cost_cases.rs` is applied to a small state, to one whose own tenant is ten times as large, and to one with ten times
//! as many other tenants, each with and without data groups. `counted_maps.rs` counts the items that apply visits.
//! `cluster/control/cost_test.rs` does the same for control, with the effects of these commands.

use std::{collections::BTreeSet, fmt::Debug, sync::LazyLock};

use serde::{
    Deserializer,
    de::{self, DeserializeOwned, Visitor},
};

use super::{
    cost_cases,
    cost_state::{Cluster, apply, outcome},
    *,
};
use crate::{
    counted_maps::count_visits,
    ids::Incarnation,
    state::{
        catalog::{AccessEdit, Edit},
        config_file::FileCommand,
        data_groups::{DataGroupEdit, Relayed},
        integrations::IntegrationEdit,
        streams::StreamEdit,
    },
};

/// The units of the own tenant and the other tenants, in each state. With fewer than 8 units, the index of filters would
/// have vectors in place of maps, which count nothing.
const SIZES: [(usize, usize); 3] = [(8, 4), (80, 4), (8, 40)];

/// Half of the added tenants. Smaller differences come from where the pages and blocks of queued messages end.
const GROWTH: usize = (40 - 4) / 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GrowsWith {
    OwnTenant,
    OtherTenants,
}

use GrowsWith::{OtherTenants, OwnTenant};

const REVIEWS_GROUPS: &str =
    "an edit that concerns a whole space reviews the members of its groups";
const NEW_LIMITS: &str = "new limits concern every held partition and every stream";

/// The commands whose work does grow, and why. `node/docs/develop/testing.md` names them too.
const EXCEPTIONS: &[(&str, &[GrowsWith], &str)] = &[
    (
        "publish to subscribers that may not read the topic",
        &[OwnTenant],
        "the rules are checked for each session whose filter matches",
    ),
    (
        "publish to a full queue whose messages expire out of order",
        &[OwnTenant],
        "the search goes through that queue, once for each step of the clock",
    ),
    (
        "claim for a device with many connections on a failed node",
        &[OwnTenant],
        "presence looks for a live connection among those of the device",
    ),
    (
        "append at the limit of the space",
        &[OwnTenant],
        "the largest of the space's backlogs pays",
    ),
    (
        "append at the limit of the cluster",
        &[OwnTenant, OtherTenants],
        "the largest of all backlogs pays",
    ),
    (
        "step the clock into the next minute after a message has expired",
        &[OtherTenants],
        "once a minute, apply looks for a space that is half full",
    ),
    (
        "change the limits of spools",
        &[OwnTenant, OtherTenants],
        NEW_LIMITS,
    ),
    ("report a disk", &[OwnTenant, OtherTenants], NEW_LIMITS),
    ("relay other limits", &[OwnTenant, OtherTenants], NEW_LIMITS),
    (
        "change the labels of a registry",
        &[OwnTenant],
        "each partitioned spool of the space gets the new policy",
    ),
    (
        "stop holding publishers by a file",
        &[OwnTenant],
        "the change waits while any queue or group of the space is full",
    ),
    (
        "finish a file",
        &[OwnTenant, OtherTenants],
        "each edit by hand is compared with the new version",
    ),
    ("disable a registry", &[OwnTenant], REVIEWS_GROUPS),
    ("delete a registry", &[OwnTenant], REVIEWS_GROUPS),
    ("change a role", &[OwnTenant], REVIEWS_GROUPS),
    ("delete an issuer", &[OwnTenant], REVIEWS_GROUPS),
    ("revoke a certificate", &[OwnTenant], REVIEWS_GROUPS),
];

/// The cases that apply defers or refuses on purpose. Any other must take effect, or it would measure nothing.
const NOT_DONE: [&str; 4] = [
    "prune a user that has messages",
    "prune an integration that has messages",
    "prune a stream that has messages",
    "report a file as below level 9",
];

pub(crate) struct Sample {
    pub(crate) name: &'static str,
    pub(crate) has_data_groups: bool,
    /// One for each of [`SIZES`].
    pub(crate) runs: [Run; 3],
}

pub(crate) struct Run {
    pub(crate) node: Incarnation,
    pub(crate) before: Replica,
    pub(crate) applied: AppliedEntry,
    pub(crate) after: Replica,
    entry: Entry,
    visits: usize,
}

pub(crate) static SAMPLES: LazyLock<Vec<Sample>> = LazyLock::new(|| {
    let mut samples = Vec::new();
    for has_data_groups in [false, true] {
        let clusters = SIZES.map(|(units, tenants)| Cluster::new(units, tenants, has_data_groups));
        for case in cost_cases::all()
            .iter()
            .filter(|case| !(case.is_large && has_data_groups))
        {
            let runs = clusters.clone().map(|mut cluster| {
                let entry = (case.prepare)(&mut cluster);
                let before = match entry {
                    Entry::Relay { .. } | Entry::Direct { .. } => cluster.store,
                    Entry::NodeUp { .. } | Entry::Batch { .. } => cluster.state,
                };
                let mut after = before.clone();
                let (applied, visits) = count_visits(|| apply(&mut after, &entry));
                Run {
                    node: cluster.node,
                    before,
                    applied,
                    after,
                    entry,
                    visits,
                }
            });
            samples.push(Sample {
                name: case.name,
                has_data_groups,
                runs,
            });
        }
    }
    samples
});

/// What the visits in the states of [`SIZES`] grow with.
pub(crate) fn growth([small, own, others]: [usize; 3]) -> impl Iterator<Item = GrowsWith> {
    let larger = [(own, OwnTenant), (others, OtherTenants)].into_iter();
    larger.filter_map(move |(visits, with)| (visits >= small + GROWTH).then_some(with))
}

pub(crate) fn is_exception(name: &str, with: GrowsWith) -> bool {
    EXCEPTIONS
        .iter()
        .any(|(listed, growth, _)| *listed == name && growth.contains(&with))
}

#[test]
fn the_work_of_apply_does_not_grow_with_the_state() {
    let (mut found, mut faults) = (BTreeSet::new(), Vec::new());
    for Sample {
        name,
        has_data_groups,
        runs,
    } in &*SAMPLES
    {
        let visits = runs.each_ref().map(|run| run.visits);
        for with in growth(visits) {
            found.insert((*name, with));
            if !is_exception(name, with) {
                faults.push(format!(
                    "{name}: grows with {with:?}, {visits:?}, data groups: {has_data_groups}"
                ));
            }
        }
    }
    for (name, growth, reason) in EXCEPTIONS {
        let outdated = growth
            .iter()
            .filter(|with| !found.contains(&(*name, **with)));
        faults.extend(
            outdated.map(|with| format!("{name}: no longer grows with {with:?} ({reason})")),
        );
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn each_case_takes_effect() {
    let is_done =
        |run: &Run| outcome(&run.applied).is_none_or(|outcome| matches!(outcome, Outcome::Done(_)));
    let mut idle = BTreeSet::from_iter(SAMPLES.iter().map(|sample| sample.name));
    for sample in SAMPLES
        .iter()
        .filter(|sample| sample.runs.iter().all(is_done))
    {
        idle.remove(sample.name);
    }
    assert_eq!(idle, NOT_DONE.into());
}

#[test]
fn each_kind_of_command_has_a_case() {
    let all = [
        variants::<Entry>(),
        variants::<Command>(),
        variants::<SessionUpdate>(),
        variants::<Edit>(),
        variants::<AccessEdit>(),
        variants::<IntegrationEdit>(),
        variants::<StreamEdit>(),
        variants::<FileCommand>(),
        variants::<DataGroupEdit>(),
        variants::<Relayed>(),
    ];
    let mut missing = BTreeSet::from_iter(all.concat());
    for kind in SAMPLES
        .iter()
        .flat_map(|sample| kinds(&sample.runs[0].entry))
    {
        assert!(
            all.iter().any(|variants| variants.contains(&kind)),
            "{kind}"
        );
        missing.remove(&kind);
    }
    assert!(
        missing.is_empty(),
        "add cases to cost_cases.rs: {missing:?}"
    );
}

/// The variant of an entry, and of each enum in it that names a kind of change.
fn kinds(entry: &Entry) -> Vec<String> {
    let mut kinds = vec![variant(entry)];
    if let Entry::Relay { commands, .. } = entry {
        kinds.extend(commands.iter().map(variant));
    }
    if let Entry::Batch { commands, .. } = entry
        && let [command] = &commands[..]
    {
        kinds.push(variant(command));
        match command {
            Command::UpdateSession { update, .. } => kinds.push(variant(update)),
            Command::File(command) => kinds.push(variant(&**command)),
            Command::DataGroups(edit) => kinds.push(variant(&**edit)),
            Command::Change(change) => {
                kinds.push(variant(&change.edit));
                match &change.edit {
                    Edit::Access(edit) => kinds.push(variant(&**edit)),
                    Edit::Integration(edit) => kinds.push(variant(&**edit)),
                    Edit::Stream(edit) => kinds.push(variant(&**edit)),
                    _ => {}
                }
            }
            _ => {}
        }
    }
    kinds
}

fn variant<T: Debug>(value: &T) -> String {
    let text = format!("{value:?}");
    format!(
        "{}::{}",
        std::any::type_name::<T>(),
        text.split([' ', '(']).next().unwrap()
    )
}

/// All variants of an enum, which its `Deserialize` passes to the deserializer.
fn variants<T: DeserializeOwned>() -> Vec<String> {
    struct Probe<'a>(&'a mut &'static [&'static str]);

    impl<'de> Deserializer<'de> for Probe<'_> {
        type Error = de::value::Error;

        fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Self::Error> {
            Err(de::Error::custom("the probe has no data"))
        }

        fn deserialize_enum<V: Visitor<'de>>(
            self,
            _: &str,
            names: &'static [&'static str],
            visitor: V,
        ) -> Result<V::Value, Self::Error> {
            *self.0 = names;
            self.deserialize_any(visitor)
        }

        serde::forward_to_deserialize_any! {
            bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct newtype_struct seq
            tuple tuple_struct map struct identifier ignored_any
        }
    }

    let mut names: &[&str] = &[];
    assert!(T::deserialize(Probe(&mut names)).is_err());
    names
        .iter()
        .map(|name| format!("{}::{name}", std::any::type_name::<T>()))
        .collect()
}
