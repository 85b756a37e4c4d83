//! Runs the simulation of work pools. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::run_pools;

use crate::driven::{assert_replays, assert_seeds_pass};

const SEEDS_BY_DEFAULT: u64 = 8;

const EVENTS: &[&str] = &[
    "completed",
    "crashes",
    "crashes while cancelling",
    "failed",
    "failed commits",
    "full pools",
    "jobs cancelled in bulk",
    "later retries",
    "reruns",
    "spared jobs",
    "stale commits",
    "stopped attempts",
];

#[test]
fn pools_keep_their_guarantees_under_faults() {
    assert_seeds_pass(run_pools, SEEDS_BY_DEFAULT, EVENTS);
}

#[test]
fn a_seed_replays_the_same_run_of_pools() {
    assert_replays(run_pools);
}
