//! Runs the simulation of limits, holds and breakers. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::run_limits;

use crate::driven::{assert_cases_pass, assert_replays, assert_seeds_pass};

const SEEDS_BY_DEFAULT: u64 = 16;

const EVENTS: &[&str] = &[
    "batches",
    "breakers of groups",
    "breakers of queues",
    "busy workers",
    "calls",
    "changed maximums",
    "closed breakers",
    "concurrencies below the active jobs",
    "counted failures",
    "crashes",
    "expired breakers",
    "free resumes",
    "full groups",
    "full limits",
    "full windows",
    "full windows of groups",
    "probes",
    "refunded attempts",
    "refunded costs",
    "refunded timeouts",
    "refunded tries",
    "refused costs",
    "single attempts",
    "waits for a higher maximum",
    "waits for a hold",
    "waits for a key",
    "waits for a place",
    "waits for a worker",
];

#[test]
fn limits_and_breakers_keep_their_guarantees_under_faults() {
    assert_seeds_pass(run_limits, SEEDS_BY_DEFAULT, EVENTS);
}

#[test]
fn seeds_with_rare_interleavings_of_limits_pass() {
    assert_cases_pass(
        run_limits,
        &[
            (61, "a fair queue stops at the rate before it reaches the job that has claimed a group's place"),
            (176, "a costly job waits for its group's rate and place in turn"),
            (257, "one commit refunds a timeout and cancels the job"),
            (751, "a limit's hold of a group ends while a queue still holds it"),
            (
                778,
                "a job without a cost passes a claim on its group's place while the limit's places are taken",
            ),
        ],
    );
}

#[test]
fn a_seed_replays_the_same_run_of_limits() {
    assert_replays(run_limits);
}
