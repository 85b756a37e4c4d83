//! The benchmark scenarios.

use clap::ValueEnum;

use crate::loops::{Work, closed_loop, open_loop};
use crate::options::LoadOptions;
use crate::process::Processes;
use crate::progress::Progress;
use crate::statistics::Figures;
use crate::system::System;

/// Messages per batch.
pub(crate) const BATCH: usize = 100;

/// One kind of load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// Send one message per request
    Sends,
    /// Send, lease and ack one message per request
    Lifecycle,
    /// Send, lease and ack 100 messages per request
    Batches,
    /// Measure send-to-handler latency at a fixed rate
    Latency,
    /// Poll an empty topic at a fixed rate, over the Vercel protocol
    Receives,
    /// Run lifecycle on a half-drained backlog; with --own, kill and restart the server first
    Backlog,
}

impl Scenario {
    /// Returns the name used on the command line and in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sends => "sends",
            Self::Lifecycle => "lifecycle",
            Self::Batches => "batches",
            Self::Latency => "latency",
            Self::Receives => "receives",
            Self::Backlog => "backlog",
        }
    }

    /// Runs this scenario on a system with an empty queue. The caller must preload the backlog scenario,
    /// which is otherwise the same as lifecycle. The caller also runs the receives scenario, which other
    /// systems do not support.
    ///
    /// # Errors
    /// A call failed.
    pub async fn measure<S: System>(
        self,
        system: &S,
        options: &LoadOptions,
        server: Option<Processes>,
        progress: &Progress,
    ) -> anyhow::Result<Figures> {
        let callers = usize::try_from(options.connections)?;
        let work = match self {
            Self::Latency => return open_loop(system, options, server, progress).await,
            Self::Sends => Work::Sends,
            Self::Lifecycle | Self::Backlog | Self::Receives => Work::Lifecycle(1),
            Self::Batches => Work::Lifecycle(BATCH),
        };
        closed_loop(system, (work, callers), options, server, progress).await
    }
}
