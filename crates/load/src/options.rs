//! Command-line options of the benchmark.

use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgGroup, Args};

use crate::scenario::Scenario;

/// Load intensity and duration.
#[derive(Args, Clone, Debug)]
pub struct LoadOptions {
    /// Seconds to measure each scenario per round
    #[arg(long, default_value_t = 30, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=3_600))]
    pub seconds: u64,

    /// Number of rounds; each round runs every selected scenario once
    #[arg(long, default_value_t = 5, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=100))]
    pub rounds: u64,

    /// Seconds of load before each measurement
    #[arg(long, default_value_t = 2, value_name = "N", value_parser = clap::value_parser!(u64).range(0..=3_600))]
    pub warm_up: u64,

    /// Number of connections, each with one request in flight
    #[arg(long, default_value_t = 64, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=1_024))]
    pub connections: u64,

    /// Payload size in bytes
    #[arg(long, default_value_t = 256, value_name = "N", value_parser = clap::value_parser!(u64).range(20..=8_192))]
    pub data_bytes: u64,

    /// Messages per second in the latency scenario
    #[arg(long, default_value_t = 500, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub rate: u64,

    /// Requests per second in the receives scenario
    #[arg(long, default_value_t = 5_000, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub receive_rate: u64,

    /// Messages that a handler of the scenario latency takes with one call, at most.
    #[arg(skip = 1_usize)]
    pub handler_batch: usize,
}

impl LoadOptions {
    /// [`LoadOptions::seconds`].
    pub fn measured(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    /// [`LoadOptions::warm_up`].
    pub fn warm_up(&self) -> Duration {
        Duration::from_secs(self.warm_up)
    }
}

/// The arguments of `millpond bench`.
#[derive(Args, Clone, Debug)]
#[command(group = ArgGroup::new("target").required(true).args(["server", "own"]))]
pub struct Arguments {
    /// Scenarios to run [default: all]
    #[arg(value_enum, value_name = "SCENARIO")]
    pub scenarios: Vec<Scenario>,

    /// Benchmark a running server, using temporary queues named bench-…
    #[arg(long, value_name = "URL")]
    pub server: Option<String>,

    /// Local process ID of --server, to report its CPU time and memory
    #[arg(long, value_name = "PID", requires = "server")]
    pub server_pid: Option<u32>,

    /// Start a temporary server for each measurement, on a free port with an empty data directory
    #[arg(long)]
    pub own: bool,

    /// Parent of the temporary data directories used by --own
    #[arg(long, default_value = ".", value_name = "DIR")]
    pub directory: PathBuf,

    /// Number of messages to preload in the backlog scenario
    #[arg(long, default_value_t = 1_000_000, value_name = "N", value_parser = clap::value_parser!(u64).range(200..))]
    pub backlog: u64,

    /// Load intensity and duration.
    #[command(flatten)]
    pub load: LoadOptions,

    /// Print one JSON object instead of a table
    #[arg(long)]
    pub json: bool,
}
