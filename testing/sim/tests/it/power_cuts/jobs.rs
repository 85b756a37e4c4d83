//! Runs the simulation of jobs on SQLite with power cuts and failed flushes.
//!
//! `MILLPOND_POWER_CUT_SEED=n` runs one seed and prints the end of its trace on failure.
//! `MILLPOND_POWER_CUT_SEEDS=n` runs n / [`SHARE`] seeds.

use millpond_sim::{EventCounts, Failure, Trace, run_jobs_with_power_cuts};
use millpond_store_sqlite::Synchronous;

use crate::driven::{assert_range_passes, assert_replays};
use crate::seeds::{number, report};

const SEEDS_BY_DEFAULT: u64 = 8;
/// A run reads the whole database after every commit, so it gets this fraction of `MILLPOND_POWER_CUT_SEEDS`.
const SHARE: u64 = 10;
/// The minimum number of power cuts per seed, so that a trivial run cannot pass.
const CUTS_MIN: u64 = 3;
/// The number of seeds that run on a store that never flushes. Each must fail.
const SEEDS_UNFLUSHED: u64 = 8;

const DISK_EVENTS: [&str; 4] =
    ["I/O faults", "interrupted commits kept", "interrupted commits lost", "power cuts during a write"];

fn run(seed: u64, trace: Trace) -> Result<(EventCounts, Trace), Box<Failure>> {
    let (events, trace) = run_jobs_with_power_cuts(seed, trace, Synchronous::Full)?;
    // On this disk every crash is a power cut.
    let cuts = events.get("crashes").copied().unwrap_or_default();
    assert!(cuts >= CUTS_MIN, "seed {seed} has only {cuts} power cuts");
    Ok((events, trace))
}

#[test]
fn jobs_survive_power_cuts() {
    if let Some(seed) = number("MILLPOND_POWER_CUT_SEED") {
        if let Err(failure) = run(seed, Trace::recording()) {
            panic!("{}", report(&failure));
        }
        return;
    }
    let seeds = (number("MILLPOND_POWER_CUT_SEEDS").unwrap_or_default() / SHARE).max(SEEDS_BY_DEFAULT);
    // SQLite accepts no commands from SQL.
    let events = crate::jobs::EVENTS.into_iter().filter(|event| !event.starts_with("SQL "));
    assert_range_passes(run, seeds, &events.chain(DISK_EVENTS).collect::<Vec<_>>());
}

#[test]
fn jobs_on_a_store_that_never_flushes_fail_the_checks() {
    for seed in 0..SEEDS_UNFLUSHED {
        let Err(failure) = run_jobs_with_power_cuts(seed, Trace::recording(), Synchronous::Off) else {
            panic!("seed {seed} passed although nothing was flushed");
        };
        println!("seed {seed}: {:.110}", failure.what);
        let follows_cut = failure.trace.lines().iter().any(|line| line == "the server crashes");
        assert!(follows_cut, "the run failed before its first power cut: {failure}");
    }
}

#[test]
fn a_seed_replays_the_same_run_of_jobs_on_sqlite() {
    assert_replays(run);
}
