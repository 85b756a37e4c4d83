//! Runs the simulation of a wake-up target. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::run_wake_targets;

use crate::driven::{assert_cases_pass, assert_replays, assert_seeds_pass};

const SEEDS_BY_DEFAULT: u64 = 12;

const EVENTS: [&str; 10] = [
    "abandoned calls",
    "calls at the maximum",
    "calls beside a blocked queue",
    "fetches from before a deploy",
    "calls that outlive their owner",
    "crashes",
    "failed commits",
    "long outages",
    "targets set again",
    "waiting jobs without a call",
];

#[test]
fn a_wake_target_is_called_exactly_while_a_job_could_start() {
    assert_seeds_pass(run_wake_targets, SEEDS_BY_DEFAULT, &EVENTS);
}

#[test]
fn seeds_with_rare_interleavings_of_wake_targets_pass() {
    assert_cases_pass(
        run_wake_targets,
        &[(724, "the clock jumps past the moment at which a target has recovered")],
    );
}

#[test]
fn a_seed_replays_the_same_run_of_wake_targets() {
    assert_replays(run_wake_targets);
}
