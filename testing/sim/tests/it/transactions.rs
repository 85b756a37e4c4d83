//! Runs the simulation of application transactions. `SIM_SEED=n` runs one seed, and `SIM_SEEDS=n` runs n seeds.

use millpond_sim::{Trace, TransactionCoverage, run_transactions};

use crate::seeds::{number, report, run_seeds};

const SEEDS_BY_DEFAULT: u64 = 50;

#[test]
fn application_transactions_keep_their_guarantees_under_faults() {
    if let Some(seed) = number("SIM_SEED") {
        if let Err(failure) = run_transactions(seed, Trace::recording()) {
            panic!("{}", report(&failure));
        }
        return;
    }
    let seeds = number("SIM_SEEDS").unwrap_or(SEEDS_BY_DEFAULT);
    let mut all = TransactionCoverage::default();
    let mut failures = Vec::new();
    for (_, result) in run_seeds(0..seeds, |seed| run_transactions(seed, Trace::default())) {
        match result {
            Ok((met, _)) => {
                all.sent += met.sent;
                all.settled += met.settled;
                all.late += met.late;
                all.rolled_back += met.rolled_back;
                all.refused += met.refused;
                all.failures += met.failures;
            }
            Err(failure) => failures.push(failure.to_string()),
        }
    }
    println!("{all:?} in {seeds} seeds");
    assert!(failures.is_empty(), "{} of {seeds} seeds failed:\n{}", failures.len(), failures.join("\n"));
    let TransactionCoverage { sent, settled, late, rolled_back, refused, failures } = all;
    for (what, count) in [
        ("sent", sent),
        ("settled", settled),
        ("settled late", late),
        ("rolled back", rolled_back),
        ("refused", refused),
        ("failures", failures),
    ] {
        assert!(count >= seeds, "{what}: only {count} times in {seeds} seeds");
    }
}

#[test]
fn a_seed_replays_the_same_run_of_transactions() {
    let lines = |seed| match run_transactions(seed, Trace::recording()) {
        Ok((_, trace)) => trace.lines().to_vec(),
        Err(failure) => failure.trace.lines().to_vec(),
    };
    let first = lines(7);
    assert!(first.len() > 1_000);
    assert_eq!(first, lines(7));
}
