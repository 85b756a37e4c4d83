//! Runs the simulation of jobs. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::run_jobs;

use crate::driven::{assert_cases_pass, assert_replays, assert_seeds_pass};

const SEEDS_BY_DEFAULT: u64 = 16;

pub(crate) const EVENTS: [&str; 48] = [
    "SQL debounces",
    "SQL edits applied",
    "SQL edits skipped",
    "SQL settlements",
    "abandoned fetches",
    "blocked flows reported",
    "cancelled backlogs",
    "cancelled batches",
    "cancelled children",
    "children of failed parents",
    "clock faults",
    "crashes",
    "dead letters",
    "debounced sends",
    "debounces behind another",
    "deleted members",
    "duplicate keys",
    "ended snoozes",
    "exclusive",
    "expired jobs",
    "expired leases",
    "failed commits",
    "fair turns",
    "groups at their rate",
    "idle checks",
    "jobs found by searches",
    "kept children",
    "kept parents",
    "key_strict_fifo",
    "queues at their rate",
    "redriven jobs",
    "refused jobs",
    "released children",
    "repeated debounces",
    "released final jobs",
    "restarts with uncounted groups",
    "restores",
    "samples read",
    "schedule occurrences",
    "sends without their predecessor",
    "short",
    "singleton",
    "stale fences",
    "standard",
    "stately",
    "stuck children",
    "undone leases",
    "withdrawn dead letters",
];

#[test]
fn jobs_keep_their_guarantees_under_faults() {
    assert_seeds_pass(run_jobs, SEEDS_BY_DEFAULT, &EVENTS);
}

#[test]
fn seeds_with_rare_interleavings_of_jobs_pass() {
    assert_cases_pass(
        run_jobs,
        &[
            (35, "a search of all queues has IDs and a deduplication key"),
            (140, "one commit revokes a lease and fails its job"),
            (624, "one commit revokes a lease and completes its job"),
        ],
    );
}

#[test]
fn a_seed_replays_the_same_run_of_jobs() {
    assert_replays(run_jobs);
}
