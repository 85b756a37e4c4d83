//! The flags that set or clear a job queue's limits, circuit breaker and fairness. The server checks their ranges.

use std::collections::BTreeMap;

use clap::Args;
use millpond_client::jobs::{CircuitBreaker, RateLimit};

use crate::value;

/// A limit, or `None` for the word `none`. Without the alias, clap would take the flag's value to be optional.
pub(crate) type Limit<T> = Option<T>;

/// A rate limit as its flag gives it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rate {
    limit: RateLimit,
    count_resumes: Option<bool>,
}

impl Rate {
    /// Returns the limit, with the `count_resumes` of the one that it replaces unless the flag has its own.
    pub(super) fn replacing(self, current: Option<RateLimit>) -> RateLimit {
        let mut limit = self.limit;
        limit.count_resumes = self.count_resumes.unwrap_or(current.unwrap_or(limit).count_resumes);
        limit
    }
}

#[derive(Clone, Debug, Args)]
pub(crate) struct Limits {
    /// Maximum job starts in any window, across all workers, such as 5/1s, or 5/1s,count_resumes=false to exempt jobs that resume between steps; none clears it
    #[arg(long, value_name = "COUNT/DURATION", value_parser = rate)]
    pub(super) rate_limit: Option<Limit<Rate>>,

    /// Maximum job starts of each group in any window, such as 100/1h or 100/1h,count_resumes=false; none clears it
    #[arg(long, value_name = "COUNT/DURATION", value_parser = rate)]
    pub(super) group_rate_limit: Option<Limit<Rate>>,

    /// Named rate limit to share with other queues, as created by `limit set`; none clears it
    #[arg(long, value_name = "NAME")]
    limit: Option<String>,

    /// Wait out an outage without using retries: true, or settings such as failures=5,max_open=1h; none clears it
    #[arg(long, value_name = "SETTINGS", value_parser = super::breaker::settings)]
    pub(super) circuit_breaker: Option<Limit<CircuitBreaker>>,

    /// Maximum number of active jobs, across all workers; none clears it
    #[arg(long, value_name = "COUNT", value_parser = count)]
    pub(super) concurrency_max: Option<Limit<u32>>,

    /// Serve groups, such as tenants, in turn; needs the standard policy, and is set at creation or by a declaration, so an update only checks it
    #[arg(long)]
    pub(super) fair: bool,

    /// Jobs that a group starts per turn in a fair queue, by tier, such as paid=3,team=2; other tiers have 1; none clears them
    #[arg(long, value_name = "WEIGHTS", value_parser = weights)]
    pub(super) tier_weights: Option<BTreeMap<String, u32>>,

    /// Backlog above which the queue warns; 0 means the default of 10000
    #[arg(long, value_name = "COUNT")]
    pub(super) warning_size: Option<u32>,
}

impl Limits {
    /// Returns the change that `--limit` asks for.
    pub(super) fn named(&self) -> Option<Limit<String>> {
        self.limit.as_ref().map(|name| (name != "none").then(|| name.clone()))
    }

    /// Returns whether a rate is given without its `count_resumes`.
    pub(super) fn omits_count_resumes(&self) -> bool {
        let rates = [self.rate_limit.flatten(), self.group_rate_limit.flatten()];
        rates.iter().flatten().any(|rate| rate.count_resumes.is_none())
    }

    /// Applies `--set concurrency_max=TEXT`, or without `text` its `--unset`.
    pub(crate) fn set_concurrency_max(&mut self, text: Option<&str>) -> Result<(), String> {
        if self.concurrency_max.replace(count(text.unwrap_or("none"))?).is_some() {
            return Err("the limit is given twice".to_owned());
        }
        Ok(())
    }
}

fn rate(text: &str) -> Result<Limit<Rate>, &'static str> {
    let parse = || {
        let (rate, count_resumes) = match text.split_once(",count_resumes=") {
            Some((rate, counts)) => (rate, Some(counts.parse().ok()?)),
            None => (text, None),
        };
        let (max, per) = rate.split_once('/')?;
        Some(Rate { limit: RateLimit::new(max.parse().ok()?, value::duration(per).ok()?), count_resumes })
    };
    let expected = "expected a rate like 5/1s or 100/1h,count_resumes=false, or none";
    (text != "none").then(|| parse().ok_or(expected)).transpose()
}

pub(crate) fn count(text: &str) -> Result<Limit<u32>, &'static str> {
    (text != "none").then(|| text.parse().map_err(|_| "expected a positive number, or none")).transpose()
}

fn weights(text: &str) -> Result<BTreeMap<String, u32>, String> {
    let mut weights = BTreeMap::new();
    if text == "none" {
        return Ok(weights);
    }
    for pair in text.split(',') {
        let parsed =
            pair.trim().rsplit_once('=').and_then(|(tier, weight)| Some((tier, weight.parse().ok()?)));
        let (tier, weight) = parsed.ok_or("expected weights like paid=3,team=2, or none")?;
        if weights.insert(tier.to_owned(), weight).is_some() {
            return Err(format!("the tier {tier} is given twice"));
        }
    }
    Ok(weights)
}
