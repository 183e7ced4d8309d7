//! `sim`: whole clusters of cores in one thread, driven by one seed, every promise looked at after each step.
//!
//! `sim --seeds 500 [--start S]` runs many seeds, `sim --seed S [--trace]` replays one, `sim --plant NAME
//! --seeds 2000` must find a planted bug, `sim --plants` all of them (these two need the feature `plant`).
//! It ends with status 0 only if all went as it should.

mod agenda;
mod chunks;
mod client;
mod conn;
mod contents;
mod control;
mod counts;
mod data_groups;
mod fault;
mod heal;
mod integrations;
#[path = "../invariant/mod.rs"]
mod invariant;
mod link;
mod membership;
mod net;
mod node;
mod operator;
mod params;
mod plant;
mod raft;
mod rng;
mod runner;
mod shard;
#[cfg(test)]
mod sim_test;
mod simulation;
mod streams;
mod tenants;
mod trace;
mod wall_clocks;

use std::process::ExitCode;

const USAGE: &str = "\
sim --seeds N [--start S] [--jobs N]   run N seeds
sim --seeds N --data-groups            run the first N seeds that have data groups
sim --seeds N --streams                run the first N seeds that have streams
sim --seed S [--trace]                 run one seed again, and print what happens
sim --plant NAME --seeds N             look for one planted bug (feature plant)
sim --plants                           look for all planted bugs (feature plant)";

fn main() -> ExitCode {
    if std::env::args()
        .nth(1)
        .is_some_and(|argument| ["--help", "-h"].contains(&&*argument))
    {
        println!("{USAGE}");
        return ExitCode::SUCCESS;
    }
    match runner::Command::read(std::env::args().skip(1)) {
        Ok(command) => command.run(),
        Err(problem) => {
            eprintln!("sim: {problem}\n{USAGE}");
            ExitCode::from(2)
        }
    }
}
