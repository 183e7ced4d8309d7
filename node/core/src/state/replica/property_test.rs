//! Properties of the replica under random logs, and of its bytes under damage.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::{
    random_log::PlanResult,
    random_plan::plan,
    testing::{add, claim_of, id, key, sequences, space},
};
use crate::{
    ids::{Epoch, Incarnation, Index, NodeSlot},
    state::replica::{
        Command, Effect, Entry, FeatureLevel, Lane, Outcome, Publisher, Refusal, Replica,
    },
};

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn the_same_log_gives_the_same_state_and_effects(plan in plan()) {
        let run = PlanResult::of(&plan);
        let mut again = Replica::default();
        let effects = run.replay(&mut again, 0);
        prop_assert_eq!(&effects[2..], &run.effects[2..]);
        prop_assert_eq!(again.hash(), run.log.replica.hash());
        prop_assert_eq!(again.write_snapshot(), run.log.replica.write_snapshot());
    }

    #[test]
    fn a_snapshot_and_the_tail_equal_the_whole_log(plan in plan(), cut in any::<usize>()) {
        let run = PlanResult::of(&plan);
        let cut = cut % run.log.entries.len();
        let mut before = Replica::default();
        for (n, entry) in run.log.entries[..cut].iter().enumerate() {
            before.apply(Index(n as u64 + 1), entry);
        }
        let mut after = Replica::read_snapshot(&before.write_snapshot()).unwrap();
        prop_assert_eq!(after.hash(), before.hash());
        let effects = run.replay(&mut after, cut);
        let known = cut.max(2);
        prop_assert_eq!(&effects[known - cut..], &run.effects[known..]);
        prop_assert_eq!(after.hash(), run.log.replica.hash());
        prop_assert_eq!(after.session_count(), run.log.replica.session_count());
        prop_assert_eq!(after.retained_bytes(), run.log.replica.retained_bytes());
        prop_assert_eq!(after.persistent_sessions().bytes(), run.log.replica.persistent_sessions().bytes());
        prop_assert_eq!(after.persistent_sessions().counts(), run.log.replica.persistent_sessions().counts());
        prop_assert_eq!(after.groups().counts(), run.log.replica.groups().counts());
        let spools = |replica: &Replica| {
            let spools = replica.spools();
            (spools.group_backlog(Some(&space())), spools.sealed_bytes(), spools.open_bytes())
        };
        prop_assert_eq!(spools(&after), spools(&run.log.replica));
        let routes = |replica: &Replica| replica.integrations().of_space(&space()).to_vec();
        prop_assert_eq!(routes(&after), routes(&run.log.replica));
    }

    #[test]
    fn an_integration_has_a_running_owner_and_keeps_it(plan in plan()) {
        let (mut replica, mut owners) = (Replica::default(), BTreeMap::new());
        for (index, entry) in (1..).zip(PlanResult::of(&plan).log.entries) {
            replica.apply(Index(index), &entry);
            let running: Vec<_> = replica.nodes().filter_map(|node| node.incarnation).collect();
            for (integration, status) in replica.integrations().iter() {
                prop_assert!(status.owner.map_or(running.is_empty(), |owner| running.contains(&owner)));
                let before = owners.insert(integration.spool, status.owner).flatten();
                prop_assert!(before == status.owner || before.is_none_or(|before| !running.contains(&before)));
            }
        }
    }

    #[test]
    fn an_export_has_an_integration_unless_it_lacks_a_connection_below_level_11(plan in plan()) {
        let mut replica = Replica::default();
        for (index, entry) in (1..).zip(PlanResult::of(&plan).log.entries) {
            replica.apply(Index(index), &entry);
            let has_export = replica.catalog().get(&id("registry")).is_some_and(|registry| !registry.exports.is_empty());
            let has_connection = replica.integrations().connections().next().is_some();
            let collects = has_connection || replica.level() >= FeatureLevel::RELEASE_0_7;
            prop_assert_eq!(replica.integrations().get(&id("export")).is_some(), has_export && collects);
        }
    }

    #[test]
    fn members_have_sessions_and_a_running_member_has_a_running_consumer(plan in plan()) {
        let mut replica = Replica::default();
        for (index, entry) in (1..).zip(PlanResult::of(&plan).log.entries) {
            replica.apply(Index(index), &entry);
            let runs = |incarnation| replica.nodes().any(|node| node.incarnation == Some(incarnation));
            for (spool, group) in replica.groups().iter() {
                prop_assert_eq!(group.members.is_empty(), replica.groups().is_kept(spool));
                prop_assert!(group.login().is_some() && replica.spools().partition(spool.partition()).is_some());
                prop_assert_eq!(group.connections().count(), group.connected as usize);
                prop_assert!(group.consumer.is_none_or(runs));
                for (key, member) in &group.members {
                    let Some(connection) = member.connection else {
                        prop_assert!(replica.persistent_sessions().number(key).is_some());
                        continue;
                    };
                    let incarnation = connection.address.incarnation;
                    prop_assert_eq!(replica.session(key).map(|owner| owner.incarnation), Some(incarnation));
                    prop_assert!(group.consumer.is_some() || !runs(incarnation));
                }
            }
        }
    }

    #[test]
    fn a_lane_is_applied_once_in_order_and_while_its_incarnation_runs(plan in plan()) {
        let run = PlanResult::of(&plan);
        let mut next = BTreeMap::from([((run.first(), Lane::Work), 3)]);
        let mut up = BTreeSet::from([run.first()]);
        for (entry, effects) in run.log.entries.iter().zip(&run.effects).skip(2) {
            if let Entry::Batch { incarnation, lane, first, commands } = entry {
                let (incarnation, lane) = (*incarnation, *lane);
                let next = next.entry((incarnation, lane)).or_insert(1);
                if !up.contains(&incarnation) {
                    prop_assert_eq!(&effects[..], &[]);
                } else if first > next {
                    prop_assert_eq!(&effects[..], &[Effect::Gap { incarnation, lane, expected: *next }]);
                } else {
                    let after = (first + commands.len() as u64).max(*next);
                    let wanted: Vec<_> = (*next..after).collect();
                    let answers = sequences(effects);
                    let own_end = effects.iter().rposition(
                        |e| matches!(e, Effect::NodeDown { incarnation: i, .. } if *i == incarnation)
                    );
                    match own_end {
                        // only its consumers and integrations move, and the answer to it is the last
                        Some(place) => {
                            let moves = effects[place + 1..].iter().take_while(|e| matches!(e, Effect::GroupChanged(_) | Effect::SpoolChanged(_)));
                            prop_assert_eq!(place + moves.count() + 2, effects.len());
                            prop_assert!(wanted.starts_with(&answers));
                        }
                        None => prop_assert_eq!(&answers, &wanted),
                    }
                    *next += answers.len() as u64;
                }
            }
            for effect in effects {
                match effect {
                    Effect::NodeUp { incarnation, .. } => prop_assert!(up.insert(*incarnation)),
                    Effect::NodeDown { incarnation, .. } => prop_assert!(up.remove(incarnation)),
                    _ => {}
                }
            }
        }
    }

    #[test]
    fn each_will_fires_once_unless_it_was_released(plan in plan()) {
        let mut run = PlanResult::of(&plan);
        run.finish();
        let mut fired: BTreeMap<&str, u32> = BTreeMap::new();
        for effect in run.effects.iter().flatten() {
            if let Effect::Deliver(delivery) = effect
                && delivery.topic.as_str().starts_with("will/")
            {
                *fired.entry(delivery.topic.as_str()).or_default() += 1;
            }
        }
        for claimed in &run.claims {
            if let Some(will) = &claimed.will {
                let times = fired.remove(will.as_str()).unwrap_or(0);
                prop_assert_eq!(times, u32::from(!claimed.released_silently), "{}", will);
            }
        }
        prop_assert!(fired.is_empty(), "wills of nobody fired: {:?}", fired);
        prop_assert_eq!(run.log.replica.session_count(), 0);
        prop_assert_eq!(run.log.replica.interest_count(), 0);
    }

    #[test]
    fn presence_messages_alternate_and_end_with_the_true_state(plan in plan()) {
        let (mut replica, device) = (Replica::default(), key("").principal);
        let Command::AddInterest { space, filter } = add("$presence/+") else { unreachable!() };
        let mut last = None;
        for (index, entry) in (1..).zip(PlanResult::of(&plan).log.entries) {
            // A subscriber that no sweep removes.
            replica.interest.add(space, &filter, NodeSlot(63), Incarnation::default());
            for effect in replica.apply(Index(index), &entry).effects {
                if let Effect::Deliver(delivery) = effect
                    && delivery.topic.as_str().starts_with("$presence/")
                {
                    prop_assert!(replica.level() >= FeatureLevel::MQTT5);
                    let is_online = delivery.body.payload.starts_with(b"{\"online\":true,");
                    prop_assert_ne!(last.replace(is_online), Some(is_online));
                }
            }
            let runs = |incarnation| replica.nodes().any(|node| node.incarnation == Some(incarnation));
            let is_online = replica.owners.iter().any(|(_, owner)| runs(owner.incarnation));
            prop_assert_eq!(replica.presence(&device).is_online, is_online);
            if replica.ended().next().is_none() {
                prop_assert!(last.is_none_or(|last| last == is_online));
            }
        }
    }

    #[test]
    fn only_the_current_and_the_former_owner_store_and_release(plan in plan()) {
        let run = PlanResult::of(&plan);
        let mut owners: BTreeMap<_, (Incarnation, Epoch)> = BTreeMap::new();
        let mut formers: BTreeMap<_, (Incarnation, Epoch)> = BTreeMap::new();
        let (mut down, mut level) = (Vec::new(), FeatureLevel::FIRST);
        for effect in run.effects.iter().flatten() {
            match effect {
                Effect::NodeDown { incarnation, .. } => down.push(*incarnation),
                Effect::Answer { incarnation, lane, sequence, outcome } => {
                    let command = &run.lanes[&(*incarnation, *lane)][*sequence as usize - 1];
                    let owns = |epoch| owners.values().chain(formers.values()).any(|o| *o == (*incarnation, epoch));
                    match command {
                        Command::Claim(_) | Command::ClaimAt { .. } | Command::ClaimWithGrant(_) => {
                            let claim = claim_of(command).unwrap();
                            if let Outcome::Done(position) = outcome
                                && let Some(before) = owners.insert(claim.key.clone(), (*incarnation, Epoch(*position)))
                                && level >= FeatureLevel::RELEASE_0_4
                                && !down.contains(&before.0)
                            {
                                prop_assert_eq!(formers.insert(claim.key.clone(), before), None);
                            }
                        }
                        Command::Sweep { incarnation } if matches!(outcome, Outcome::Done(_)) => {
                            formers.retain(|_, former| former.0 != *incarnation);
                        }
                        Command::RaiseLevel { level: next } if matches!(outcome, Outcome::Done(_)) => level = *next,
                        Command::EndSession(end) => {
                            if let Outcome::Done(_) = outcome
                                && let Some((owner, epoch)) = owners.remove(&end.key)
                            {
                                prop_assert!(epoch.0.index() <= end.as_of || down.contains(&owner));
                            }
                        }
                        Command::Release { key, epoch, .. } | Command::ReleaseAt { key, epoch, .. } => {
                            let own = owners.get(key) == Some(&(*incarnation, *epoch));
                            let is_former = formers.get(key).is_some_and(|former| former.1 == *epoch);
                            prop_assert_eq!(matches!(outcome, Outcome::Done(_)), own || is_former);
                            if own {
                                owners.remove(key);
                            } else if is_former {
                                formers.remove(key);
                            }
                        }
                        Command::Publish(store) => {
                            let stale = *outcome == Outcome::Refused(Refusal::StaleEpoch);
                            prop_assert_eq!(stale, !matches!(store.publisher, Publisher::Session(epoch) if owns(epoch)));
                        }
                        _ => {}
                    }
                }
                _ => {}
            }
        }
        for (key, (incarnation, epoch)) in owners {
            match run.log.replica.session(&key) {
                Some(session) => {
                    prop_assert_eq!((session.incarnation, session.epoch), (incarnation, epoch));
                }
                None => prop_assert!(down.contains(&incarnation), "lost while its node is up"),
            }
        }
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..300)) {
        // with the version byte, or the bytes end there
        for first in [None, Some(1)] {
            let bytes: Vec<u8> = first.into_iter().chain(bytes.iter().copied()).collect();
            if let Ok(entry) = Entry::decode(&bytes) {
                prop_assert_eq!(Entry::decode(&entry.encode()), Ok(entry));
            }
            let _ = Replica::read_snapshot(&bytes);
        }
    }

    #[test]
    fn damaged_bytes_never_panic(
        plan in plan(),
        damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
    ) {
        let run = PlanResult::of(&plan);
        let mut snapshot = run.log.replica.write_snapshot();
        let mut entry = run.log.entries.last().unwrap().encode().to_vec();
        for (at, byte) in damage {
            let place = at.index(snapshot.len());
            snapshot[place] = byte;
            let place = at.index(entry.len());
            entry[place] = byte;
        }
        // what still can be read is applied on without a panic
        let mut replica = Replica::read_snapshot(&snapshot).unwrap_or_default();
        if let Ok(entry) = Entry::decode(&entry) {
            replica.apply(Index(replica.applied().0.saturating_add(1)), &entry);
        }
        replica.write_snapshot();
    }
}
