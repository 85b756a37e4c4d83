//! Runs the simulation of workers. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::run_workers;

use crate::driven::{assert_replays, assert_seeds_pass};

const SEEDS_BY_DEFAULT: u64 = 12;

const EVENTS: [&str; 9] = [
    "commits with a lease in its grace period",
    "crashes",
    "dead processes",
    "dropped fetch responses",
    "failed commits",
    "frozen servers",
    "hanging stores",
    "late fetches refused",
    "wakes passed on",
];

#[test]
fn workers_keep_their_attempts_through_outages() {
    assert_seeds_pass(run_workers, SEEDS_BY_DEFAULT, &EVENTS);
}

#[test]
fn a_seed_replays_the_same_run_of_workers() {
    assert_replays(run_workers);
}
