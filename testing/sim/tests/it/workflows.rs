//! Runs the simulation of workflows. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::run_workflows;

use crate::driven::{assert_replays, assert_seeds_pass};

const SEEDS_BY_DEFAULT: u64 = 16;

const EVENTS: &[&str] = &[
    "accepted signals",
    "continued jobs",
    "counted retries",
    "crashes",
    "failed departures",
    "failures that outlast a retry",
    "kept keys",
    "named failures",
    "optional steps",
    "recovered departures",
    "refused signals",
    "renewed failures",
    "repeated requests",
];

#[test]
fn workflows_keep_their_guarantees_under_faults() {
    assert_seeds_pass(run_workflows, SEEDS_BY_DEFAULT, EVENTS);
}

#[test]
fn a_seed_replays_the_same_run_of_workflows() {
    assert_replays(run_workflows);
}
