//! Runs the simulation of streams. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::run_streams;

use crate::driven::{assert_replays, assert_seeds_pass};

const SEEDS_BY_DEFAULT: u64 = 24;

const EVENTS: &[&str] = &[
    "abandoned polls",
    "chunks",
    "crashes",
    "deleted queues",
    "discards",
    "followed debounces",
    "followed redrives",
    "gaps",
    "kept chunks",
    "reconnections",
    "redriven streams",
    "repeated reports",
    "replaced streams",
    "restores",
    "results",
    "stale reports",
    "suspensions",
];

#[test]
fn viewers_get_every_chunk_once_under_faults() {
    assert_seeds_pass(run_streams, SEEDS_BY_DEFAULT, EVENTS);
}

#[test]
fn a_seed_replays_the_same_run_of_streams() {
    assert_replays(run_streams);
}
