//! Runs the simulator on the real SQLite store: every acknowledged operation must survive every power cut.
//!
//! `MILLPOND_POWER_CUT_SEED=n` runs one seed and prints its history on failure. `MILLPOND_POWER_CUT_SEEDS=n`
//! runs n seeds.

mod jobs;
mod resolve;

use std::time::Instant;

use millpond_sim::{Coverage, Trace, run_with_power_cuts};
use millpond_store_sqlite::Synchronous;
use millpond_store_sqlite::power_cut::{Bug, plant};

use crate::seeds::{number, report, run_seeds};

const SEEDS_BY_DEFAULT: u64 = 26;
/// The start of a range of that many seeds that meets every required event. Few seeds reach the message limit.
const FIRST_SEED: u64 = 11;
/// Where the search for ignored checkpoint errors starts. It is shortest from a seed that finds them.
const CHECKPOINT_SEED: u64 = 26;
/// The minimum power cuts and commands per seed, so that a trivial run cannot pass.
const CUTS_LEAST: u64 = 3;
const COMMANDS_LEAST: u64 = 500;
/// The minimum count of each required event in a run of [`SEEDS_FOR_COVERAGE`] seeds.
const LEAST: u64 = 50;
const SEEDS_FOR_COVERAGE: u64 = 600;
/// The number of seeds that run on a store that never flushes. Each must fail.
const SEEDS_UNFLUSHED: u64 = 20;

fn commands(coverage: &Coverage) -> u64 {
    let kinds = millpond_sim::workload::Kind::ALL.iter();
    kinds.map(|kind| coverage.times(&format!("command {kind:?}"))).sum()
}

#[test]
fn every_acknowledged_operation_survives_a_power_cut() {
    if let Some(seed) = number("MILLPOND_POWER_CUT_SEED") {
        if let Err(failure) = run_with_power_cuts(seed, Trace::recording(), Synchronous::Full) {
            panic!("{}", report(&failure));
        }
        return;
    }
    let seeds = number("MILLPOND_POWER_CUT_SEEDS").unwrap_or(SEEDS_BY_DEFAULT);
    let from = number("SIM_FROM").unwrap_or(FIRST_SEED);
    let started = Instant::now();
    let mut coverage = Coverage::expected_with_power_cuts();
    let mut failures = Vec::new();
    let live = |seed| run_with_power_cuts(seed, Trace::default(), Synchronous::Full);
    for (seed, result) in run_seeds(from..from + seeds, live) {
        match result {
            Ok((met, _)) => {
                let (cuts, commands) = (met.times("fault Crash"), commands(&met));
                let enough = cuts >= CUTS_LEAST && commands >= COMMANDS_LEAST;
                assert!(enough, "seed {seed} has only {cuts} cuts and {commands} commands");
                coverage.merge(&met);
            }
            Err(failure) => failures.push(failure.to_string()),
        }
    }
    let (seconds, cuts) = (started.elapsed().as_secs_f64(), coverage.times("fault Crash"));
    println!("{coverage}{seeds} seeds with {cuts} power cuts in {seconds:.1} s");
    assert!(failures.is_empty(), "{} of {seeds} seeds failed:\n{}", failures.len(), failures.join("\n"));
    let few = coverage.below(if seeds < SEEDS_FOR_COVERAGE { 1 } else { LEAST });
    assert!(few.is_empty(), "met too seldom:\n{}", few.join("\n"));
}

#[test]
fn a_seed_whose_clock_is_corrected_by_five_hours_passes() {
    if let Err(failure) = run_with_power_cuts(1_901, Trace::default(), Synchronous::Full) {
        panic!("{failure}");
    }
}

#[test]
fn a_store_that_never_flushes_fails_the_checks() {
    let mut missed = Vec::new();
    for seed in 0..SEEDS_UNFLUSHED {
        match run_with_power_cuts(seed, Trace::default(), Synchronous::Off) {
            Ok(_) => missed.push(seed),
            Err(failure) => {
                let what: String = failure.what.chars().take(110).collect();
                println!("seed {seed}: {what}");
            }
        }
    }
    assert!(missed.is_empty(), "power cuts lost nothing that was never flushed in seeds {missed:?}");
}

#[test]
fn a_store_that_ignores_checkpoint_errors_fails_the_checks() {
    let fails = |seed, is_planted: bool| {
        plant(is_planted.then_some(Bug::IgnoreCheckpointErrors));
        let result = run_with_power_cuts(seed, Trace::default(), Synchronous::Full);
        result.inspect_err(|failure| println!("seed {seed}: {:.110}", failure.what)).is_err()
    };
    let seed = (CHECKPOINT_SEED..SEEDS_FOR_COVERAGE)
        .find(|&seed| fails(seed, true))
        .expect("no seed finds the fault");
    assert!(!fails(seed, false), "seed {seed} also fails without the fault");
}

#[test]
fn a_seed_replays_the_same_power_cuts() {
    let lines = |seed| match run_with_power_cuts(seed, Trace::recording(), Synchronous::Full) {
        Ok((_, trace)) => trace.lines().to_vec(),
        Err(failure) => failure.trace.lines().to_vec(),
    };
    for seed in [3, 4] {
        let first = lines(seed);
        assert!(first.len() > 1_000, "{} lines", first.len());
        assert!(first == lines(seed), "seed {seed} gives two histories");
    }
}
