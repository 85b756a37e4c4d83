//! The simulator's tests.

mod beside;
mod fan_out;
mod jobs;
#[cfg(feature = "planted-faults")]
mod planted;
#[cfg(feature = "power-cut")]
mod power_cuts;
mod seeds;
