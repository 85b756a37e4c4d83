//! Runs the simulation of damaged messages. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::run_damage;

use crate::driven::assert_seeds_pass;

#[test]
fn damaged_messages_are_quarantined_under_faults() {
    assert_seeds_pass(run_damage, 12, &["crashes", "failed commits", "replayed"]);
}
