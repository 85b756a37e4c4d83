//! Runs the simulations of damaged data. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::{run_damage, run_damaged_steps};

use crate::driven::assert_seeds_pass;

#[test]
fn damaged_messages_are_quarantined_under_faults() {
    assert_seeds_pass(run_damage, 12, &["crashes", "failed commits", "replayed"]);
}

#[test]
fn damaged_steps_fail_only_their_own_job_under_faults() {
    assert_seeds_pass(
        run_damaged_steps,
        20,
        &["crashes", "failed commits", "failures for damage", "repairs"],
    );
}
