//! Runs the seeds of the simulations of jobs, pools and apps.

use millpond_sim::{EventCounts, Failure, Trace};

use crate::seeds::{number, report, run_seeds};

/// A run takes several times as long as one of the other simulations, so it gets this fraction of `SIM_SEEDS`.
const SHARE: u64 = 20;

type Run = fn(u64, Trace) -> Result<(EventCounts, Trace), Box<Failure>>;

/// Asserts that no seed fails, and that each event occurs at least once per four seeds.
pub(crate) fn assert_seeds_pass(run: Run, seeds_min: u64, events: &[&str]) {
    if let Some(seed) = number("SIM_SEED") {
        if let Err(failure) = run(seed, Trace::recording()) {
            panic!("{}", report(&failure));
        }
        return;
    }
    let seeds = number("SIM_SEEDS").map_or(seeds_min, |seeds| (seeds / SHARE).max(seeds_min));
    assert_range_passes(run, seeds, events);
}

/// Runs this many seeds from `SIM_FROM`, with the assertions of [`assert_seeds_pass`].
pub(crate) fn assert_range_passes(run: Run, seeds: u64, events: &[&str]) {
    let from = number("SIM_FROM").unwrap_or(0);
    let (mut all, mut failures) = (EventCounts::new(), Vec::new());
    for (_, result) in run_seeds(from..from + seeds, |seed| run(seed, Trace::default())) {
        match result {
            Ok((met, _)) => {
                met.into_iter().for_each(|(event, count)| *all.entry(event).or_default() += count)
            }
            Err(failure) => failures.push(failure.to_string()),
        }
    }
    println!("{all:?} in {seeds} seeds");
    assert!(failures.is_empty(), "{} of {seeds} seeds failed:\n{}", failures.len(), failures.join("\n"));
    for event in events {
        let count = all.get(event).copied().unwrap_or_default();
        assert!(count >= seeds / 4, "{event}: only {count} in {seeds} seeds");
    }
}

/// Runs seeds beyond the default range, each with the rare case that it reaches.
pub(crate) fn assert_cases_pass(run: Run, cases: &[(u64, &str)]) {
    for (seed, case) in cases {
        if let Err(failure) = run(*seed, Trace::default()) {
            panic!("{case}: {failure}");
        }
    }
}

pub(crate) fn assert_replays(run: Run) {
    let trace = || run(7, Trace::recording()).map_or_else(|failure| failure.trace, |(_, trace)| trace);
    let first = trace();
    assert!(first.lines().len() > 1_000);
    assert_eq!(first, trace());
}
