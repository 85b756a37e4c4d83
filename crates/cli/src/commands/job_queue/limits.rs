//! The flags that set or clear a job queue's limits. The server checks their ranges.

use clap::Args;
use millpond_client::jobs::RateLimit;

use crate::value;

/// A limit, or `None` for the word `none`. Without the alias, clap would take the flag's value to be optional.
type Limit<T> = Option<T>;

#[derive(Debug, Args)]
pub(super) struct Limits {
    /// Maximum job starts in any window, across all workers, such as 5/1s; none clears it
    #[arg(long, value_name = "COUNT/DURATION", value_parser = rate)]
    pub(super) rate_limit: Option<Limit<RateLimit>>,

    /// Maximum job starts of each group in any window, such as 100/1h; none clears it
    #[arg(long, value_name = "COUNT/DURATION", value_parser = rate)]
    pub(super) group_rate_limit: Option<Limit<RateLimit>>,

    /// Maximum number of active jobs, across all workers; none clears it
    #[arg(long, value_name = "COUNT", value_parser = count)]
    pub(super) concurrency_max: Option<Limit<u32>>,
}

fn rate(text: &str) -> Result<Limit<RateLimit>, &'static str> {
    let parse = || {
        let (max, per) = text.split_once('/')?;
        Some(RateLimit::new(max.parse().ok()?, value::duration(per).ok()?))
    };
    (text != "none").then(|| parse().ok_or("expected a rate like 5/1s or 100/1h, or none")).transpose()
}

fn count(text: &str) -> Result<Limit<u32>, &'static str> {
    (text != "none").then(|| text.parse().map_err(|_| "expected a positive number, or none")).transpose()
}
