//! Runs the simulation of repairs. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::run_repairs;

use crate::driven::{assert_replays, assert_seeds_pass};

const SEEDS_BY_DEFAULT: u64 = 16;

const EVENTS: &[&str] = &[
    "crashes",
    "discarded calls",
    "discarded steps",
    "discarded waits",
    "kept siblings",
    "refused repairs",
    "repeated requests",
    "repeated steps",
    "samples",
    "steps kept with a new payload",
];

#[test]
fn repairs_keep_their_guarantee_under_faults() {
    assert_seeds_pass(run_repairs, SEEDS_BY_DEFAULT, EVENTS);
}

#[test]
fn a_seed_replays_the_same_run_of_repairs() {
    assert_replays(run_repairs);
}
