//! Runs the simulation of steps and signals. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::run_steps;

use crate::driven::assert_seeds_pass;

#[test]
fn steps_and_signals_survive_faults() {
    assert_seeds_pass(
        run_steps,
        64,
        &[
            "cancelled waits",
            "crashes",
            "discards",
            "indexed steps",
            "inputs",
            "kept keys",
            "later tries",
            "receipts",
            "redrives",
            "renewed retries",
            "reopened waits",
            "repeated signals",
            "repeated steps",
            "repeated timeouts",
            "signals to heirs",
            "splits",
            "stale steps",
            "suspensions",
        ],
    );
}
