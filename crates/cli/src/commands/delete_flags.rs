//! The flags for deleting a queue of either kind.

use clap::Args;

/// The flags that `queue delete` and `job-queue delete` share.
#[derive(Debug, Args)]
pub(super) struct DeleteFlags {
    /// Succeed if the queue does not exist
    #[arg(long)]
    pub(super) allow_missing: bool,

    /// Delete even if other queues use it as their dead-letter queue
    #[arg(long)]
    pub(super) force: bool,
}
