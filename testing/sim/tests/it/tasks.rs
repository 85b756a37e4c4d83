//! Runs the simulation of declarations and uploads. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::run_tasks;

use crate::driven::{assert_replays, assert_seeds_pass};

const SEEDS_BY_DEFAULT: u64 = 16;

const EVENTS: &[&str] = &[
    "SQL additions",
    "busy conversions",
    "explained conversions",
    "interrupted conversions",
    "members",
    "refused conversions",
    "repeated requests",
    "replaced members",
    "skipped jobs",
    "starts",
    "starts before the pass",
];

#[test]
fn tasks_keep_their_guarantees_under_faults() {
    assert_seeds_pass(run_tasks, SEEDS_BY_DEFAULT, EVENTS);
}

#[test]
fn a_seed_replays_the_same_run_of_tasks() {
    assert_replays(run_tasks);
}
