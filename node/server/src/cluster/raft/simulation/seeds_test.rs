//! Random runs: they pass, they repeat exactly, and they find the planted bugs.
//!
//! `MAINSTAY_RAFT_SEEDS` is a number of seeds, or a range such as `17..18`.

#![expect(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "the tests report their seeds"
)]

use std::{
    ops::Range,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering},
    },
};

use super::{
    bugs::{self, Bug},
    faults, simulate,
};

const SHORT_FORM: Range<u64> = 0..12;
const LONG_FORM: Range<u64> = 0..200;
/// A seed with data groups has twice the nodes, and each runs two Raft groups. This one recovers a group.
const SHORT_FORM_WITH_DATA_GROUPS: Range<u64> = 49..50;
/// Each planted bug is found within so many seeds.
const SEEDS_PER_BUG: u64 = 300;

#[test]
fn random_faults_lose_nothing_and_the_cluster_recovers() {
    let is_long = std::env::var("MAINSTAY_LONG").is_ok_and(|value| value == "1");
    let default = if is_long { LONG_FORM } else { SHORT_FORM };
    run_all(seeds().unwrap_or(default), 0);
}

#[test]
fn random_faults_fork_no_data_group_and_lose_no_record() {
    run_all(seeds().unwrap_or(SHORT_FORM_WITH_DATA_GROUPS), 2);
}

fn run_all(seeds: Range<u64>, groups: u16) {
    let (next, failures) = (AtomicU64::new(seeds.start), Mutex::new(Vec::new()));
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end {
                return;
            }
            if let Err(violation) = run(seed, groups, None) {
                eprintln!("MAINSTAY_RAFT_SEEDS={seed}..{}: {violation}", seed + 1);
                failures.lock().unwrap().push(seed);
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().unwrap().get() {
            scope.spawn(work);
        }
    });
    let failures = failures.into_inner().unwrap();
    println!("seeds {seeds:?}: {} failed", failures.len());
    assert!(failures.is_empty(), "failed seeds: {failures:?}");
}

#[test]
fn a_seed_repeats_exactly() {
    assert_repeats(seeds().unwrap_or(SHORT_FORM), 0);
}

#[test]
#[ignore = "takes minutes without optimization"]
fn a_seed_with_data_groups_repeats_exactly() {
    assert_repeats(seeds().unwrap_or(SHORT_FORM), 2);
}

fn assert_repeats(seeds: Range<u64>, groups: u16) {
    let count = ((seeds.end - seeds.start) / 100).max(3);
    let mut traces = Vec::new();
    for seed in seeds.start..seeds.start + count {
        // On another thread, with other addresses and hash keys.
        let again = std::thread::spawn(move || run(seed, groups, None));
        traces.push(run(seed, groups, None));
        assert_eq!(
            traces.last(),
            Some(&again.join().unwrap()),
            "seed {seed}; RUSTFLAGS must not replace `--cfg tokio_unstable` of .cargo/config.toml"
        );
    }
    traces.dedup();
    assert_eq!(traces.len() as u64, count, "seeds differ");
}

#[test]
fn every_planted_bug_is_found() {
    assert_found(&Bug::ALL, 0);
}

#[test]
#[ignore = "takes minutes without optimization"]
fn every_planted_bug_of_data_groups_is_found() {
    assert_found(&Bug::OF_DATA_GROUPS, 2);
}

fn assert_found(bugs: &[(Bug, &str)], groups: u16) {
    for &(bug, words) in bugs {
        let shows = |seed| {
            run(seed, groups, Some(bug))
                .err()
                .filter(|violation| violation.contains(words))
        };
        let first = bug.last_found_at();
        let found = (first..first + SEEDS_PER_BUG).find_map(|seed| Some((seed, shows(seed)?)));
        let (seed, violation) = found.unwrap_or_else(|| panic!("{bug:?} was not found"));
        println!(
            "{bug:?}: seed {seed}, {}",
            violation.lines().next().unwrap()
        );
        assert!(
            run(seed, groups, None).is_ok(),
            "seed {seed} fails without {bug:?} too"
        );
    }
}

fn run(seed: u64, data_groups: u16, bug: Option<Bug>) -> Result<u64, String> {
    bugs::plant(bug);
    let run = std::panic::catch_unwind(|| simulate(seed, faults::run(data_groups)));
    run.unwrap_or_else(|_| Err("a panic".to_owned()))
}

fn seeds() -> Option<Range<u64>> {
    let text = std::env::var("MAINSTAY_RAFT_SEEDS").ok()?;
    let (from, to) = text.split_once("..").unwrap_or(("0", &text));
    let number = |text: &str| {
        text.parse()
            .expect("MAINSTAY_RAFT_SEEDS is a number, or a range such as 17..18")
    };
    Some(number(from)..number(to))
}
