//! Runs the simulation of calls and `on_failure`. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::run_calls;

use crate::driven::{assert_cases_pass, assert_replays, assert_seeds_pass};

const SEEDS_BY_DEFAULT: u64 = 20;

const EVENTS: &[&str] = &[
    "SQL settlements",
    "awaited heirs",
    "cancellations sent",
    "cancelled subtrees",
    "children sent again",
    "children that wait for the empty key",
    "deleted children",
    "deleted queues",
    "existing children",
    "expired children",
    "expiries sent",
    "failures sent",
    "fetches beside an aborted handler",
    "interrupted background work",
    "kept outcomes",
    "listed calls",
    "lost races",
    "moved children",
    "refused calls",
    "repeated requests",
    "retried children",
    "shared children",
    "started failure handlers",
    "superseded children",
];

#[test]
fn calls_keep_their_guarantees_under_faults() {
    assert_seeds_pass(run_calls, SEEDS_BY_DEFAULT, EVENTS);
}

#[test]
fn seeds_with_rare_interleavings_of_calls_pass() {
    assert_cases_pass(
        run_calls,
        &[
            (470, "a child takes the ID of one that the same commit cancels"),
            (673, "two jobs that have had one ID are redriven"),
            (923, "a sender gets a resumed child, which its call then awaits again"),
        ],
    );
}

#[test]
fn a_seed_replays_the_same_run_of_calls() {
    assert_replays(run_calls);
}
