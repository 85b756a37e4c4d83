//! A load generator and benchmark report for queue servers.
//!
//! [`run`] implements `millpond bench`, which drives a Millpond server over HTTP. The load loops depend only
//! on [`System`] and [`Caller`], so `benchmarks/peers/` can run the same workloads on other servers.
//!
//! The generator shares the machine with the server. It uses one thread, polls each connection in the task
//! that owns it, and reports its own CPU time as well as the server's.

#![warn(missing_docs)]

mod backlog;
mod http;
mod interrupted;
mod loops;
mod machine;
mod millpond;
mod options;
mod own;
mod process;
mod progress;
mod receives;
mod report;
mod run;
mod running;
mod scenario;
mod statistics;
mod system;

pub use self::interrupted::{Interrupted, block_on};
pub use self::loops::{HANDLERS, Work, closed_loop, open_loop, start};
pub use self::machine::{Flush, describe, measure_flush};
pub use self::millpond::Millpond;
pub use self::options::{Arguments, LoadOptions};
pub use self::own::OwnServer;
pub use self::process::Processes;
pub use self::progress::Progress;
pub use self::run::run;
pub use self::running::Running;
pub use self::scenario::Scenario;
pub use self::statistics::{Figures, Quantiles, Summary, sum_up};
pub use self::system::{Caller, Leased, Payload, Stamp, System};
