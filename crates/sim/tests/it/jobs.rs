//! Runs the simulation of jobs. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::{JobCoverage, Trace, run_jobs};

use crate::seeds::{live_through, number, report};

const SEEDS_BY_DEFAULT: u64 = 12;
/// A run takes several times as long as one of the other simulations, so it gets this fraction of `SIM_SEEDS`.
const SHARE: u64 = 20;

const EVENTS: [&str; 23] = [
    "SQL settlements",
    "abandoned fetches",
    "clock faults",
    "crashes",
    "dead letters",
    "exclusive",
    "expired jobs",
    "expired leases",
    "failed commits",
    "idle checks",
    "key_strict_fifo",
    "redriven jobs",
    "refused jobs",
    "released children",
    "restores",
    "samples read",
    "schedule occurrences",
    "short",
    "singleton",
    "stale fences",
    "standard",
    "stately",
    "undone leases",
];

#[test]
fn jobs_keep_their_guarantees_under_faults() {
    if let Some(seed) = number("SIM_SEED") {
        if let Err(failure) = run_jobs(seed, Trace::recording()) {
            panic!("{}", report(&failure));
        }
        return;
    }
    let seeds = number("SIM_SEEDS").map_or(SEEDS_BY_DEFAULT, |seeds| (seeds / SHARE).max(SEEDS_BY_DEFAULT));
    let from = number("SIM_FROM").unwrap_or(0);
    let (mut all, mut failures) = (JobCoverage::new(), Vec::new());
    for (_, result) in live_through(from..from + seeds, |seed| run_jobs(seed, Trace::default())) {
        match result {
            Ok((met, _)) => {
                met.into_iter().for_each(|(event, count)| *all.entry(event).or_default() += count)
            }
            Err(failure) => failures.push(failure.to_string()),
        }
    }
    println!("{all:?} in {seeds} seeds");
    assert!(failures.is_empty(), "{} of {seeds} seeds failed:\n{}", failures.len(), failures.join("\n"));
    for event in EVENTS {
        let count = all.get(event).copied().unwrap_or_default();
        assert!(count >= seeds / 4, "{event}: only {count} in {seeds} seeds");
    }
}

#[test]
fn a_seed_replays_the_same_run_of_jobs() {
    let trace = || run_jobs(7, Trace::recording()).map_or_else(|failure| failure.trace, |(_, trace)| trace);
    let first = trace();
    assert!(first.lines().len() > 1_000);
    assert_eq!(first, trace());
}
