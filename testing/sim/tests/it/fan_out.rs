//! Runs the simulation of subscriptions. `SIM_SEED=n` runs one seed, and `SIM_SEEDS=n` the first n.

use millpond_sim::run_fan_out;

use crate::seeds::number;

#[test]
fn every_matching_event_reaches_its_queue_once_and_in_order() {
    let seeds = number("SIM_SEED").map_or(0..number("SIM_SEEDS").unwrap_or(100), |seed| seed..seed + 1);
    let runs: Vec<_> =
        seeds.map(|seed| run_fan_out(seed).unwrap_or_else(|failure| panic!("{failure}"))).collect();
    let (copies, interrupted) =
        runs.iter().fold((0, 0), |sum, run| (sum.0 + run.copies, sum.1 + run.interrupted));
    println!("{copies} copies, {interrupted} interrupted fan-outs in {} seeds", runs.len());
    assert!(
        runs.len() == 1 || copies > 100 * runs.len() && interrupted > runs.len(),
        "too little was covered"
    );
}
