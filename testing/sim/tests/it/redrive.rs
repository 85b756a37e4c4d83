//! Runs the simulation of redrives to a group. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::run_redrives;

use crate::driven::assert_seeds_pass;

#[test]
fn redrives_keep_a_dead_letter_to_its_group_under_faults() {
    assert_seeds_pass(run_redrives, 12, &["crashes", "failed commits", "leases by ID", "redriven"]);
}
