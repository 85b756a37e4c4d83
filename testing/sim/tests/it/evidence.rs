//! Runs the simulation of evidence. `SIM_SEED=n` runs one seed and prints the end of its trace on failure.

use millpond_sim::run_evidence;

use crate::driven::assert_seeds_pass;

#[test]
fn evidence_accounts_for_every_message_under_faults() {
    let events = [
        "crashes",
        "expiries",
        "failed commits",
        "full histories",
        "group dead letters",
        "purges",
        "replays",
    ];
    assert_seeds_pass(run_evidence, 16, &events);
}
