//! Runs a benchmark on a single-threaded runtime until it finishes or SIGINT arrives.

use std::fmt;

/// The user interrupted the measurement (SIGINT).
#[derive(Clone, Copy, Debug)]
pub struct Interrupted;

impl fmt::Display for Interrupted {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("interrupted")
    }
}

impl std::error::Error for Interrupted {}

/// Runs a measurement on one thread. Its servers and directories are cleaned up before this returns, even
/// after [`Interrupted`].
///
/// # Errors
/// The measurement fails, is [`Interrupted`], or the runtime cannot be created.
pub fn block_on<T>(measurement: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        tokio::select! {
            done = measurement => done,
            signal = tokio::signal::ctrl_c() => {
                signal?;
                Err(Interrupted.into())
            }
        }
    })
}
