//! Runs the simulation of calls and `on_failure`. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::{Trace, run_calls};

use crate::driven::{assert_replays, assert_seeds_pass};

const SEEDS_BY_DEFAULT: u64 = 20;

const EVENTS: &[&str] = &[
    "SQL settlements",
    "awaited heirs",
    "cancellations sent",
    "cancelled subtrees",
    "children sent again",
    "deleted children",
    "deleted queues",
    "existing children",
    "expired children",
    "expiries sent",
    "failures sent",
    "interrupted background work",
    "kept outcomes",
    "listed calls",
    "lost races",
    "moved children",
    "refused calls",
    "repeated requests",
    "retried children",
    "superseded children",
];

#[test]
fn calls_keep_their_guarantees_under_faults() {
    assert_seeds_pass(run_calls, SEEDS_BY_DEFAULT, EVENTS);
}

#[test]
fn a_child_can_take_the_id_of_one_that_the_same_commit_cancels() {
    if let Err(failure) = run_calls(470, Trace::default()) {
        panic!("{failure}");
    }
}

#[test]
fn a_seed_replays_the_same_run_of_calls() {
    assert_replays(run_calls);
}
