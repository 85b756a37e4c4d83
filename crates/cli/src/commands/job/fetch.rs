//! `millpond job fetch`, and the filters that it shares with `job work`.

use std::time::Duration;

use clap::Args;
use millpond_client::jobs::{FetchOptions, GroupLimit, JobFilters};

use super::failure::failed;
use super::show;
use crate::commands::Common;
use crate::exit::Outcome;
use crate::value;

#[derive(Clone, Debug, Args)]
pub(crate) struct Filters {
    /// Only jobs with at least this priority
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    min_priority: Option<i32>,

    /// Only jobs with at most this priority
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    max_priority: Option<i32>,

    /// Maximum number of active jobs per group, across all workers
    #[arg(long, value_name = "COUNT")]
    group_limit: Option<u32>,

    /// Limit for the groups of one tier, instead of --group-limit; can be repeated
    #[arg(long, value_name = "TIER=COUNT", value_parser = tier_limit, requires = "group_limit")]
    tier_limit: Vec<(String, u32)>,

    /// Skip the jobs of this group; can be repeated
    #[arg(long, value_name = "GROUP")]
    ignore_group: Vec<String>,
}

fn tier_limit(text: &str) -> Result<(String, u32), String> {
    let (tier, count) = value::pair(text)?;
    Ok((tier, count.parse().map_err(|_| format!("{count} is not a count, expected TIER=COUNT"))?))
}

impl Filters {
    pub(super) fn options(&self) -> JobFilters {
        let mut options = JobFilters::default();
        options.min_priority = self.min_priority;
        options.max_priority = self.max_priority;
        options.ignore_groups.clone_from(&self.ignore_group);
        options.group_limit = self.group_limit.map(GroupLimit::new);
        if let Some(limit) = &mut options.group_limit {
            limit.tiers.extend(self.tier_limit.iter().cloned());
        }
        options
    }
}

#[derive(Debug, Args)]
pub(crate) struct Fetch {
    /// ID or full name of the job queue
    queue: String,

    /// Maximum number of jobs, 1 to 1000
    #[arg(long, default_value_t = 1, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    max: u32,

    /// How long to wait for the first job, up to 20s
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    wait: Option<Duration>,

    /// Fetch deferred jobs too
    #[arg(long)]
    ignore_start_at: bool,

    #[command(flatten)]
    filters: Filters,

    #[command(flatten)]
    common: Common,
}

impl Fetch {
    pub(super) async fn run(&self) -> Outcome {
        let mut options = FetchOptions::from(self.filters.options());
        options.max_jobs = Some(self.max);
        options.wait = self.wait;
        options.ignore_start_at = self.ignore_start_at;
        let jobs = self.common.client()?.jobs().fetch(&self.queue, &options).await;
        let jobs = jobs.map_err(|error| failed(&format!("fetch from {}", self.queue), &error))?;
        let empty = format!("no job is available; `millpond why {}` explains why", self.queue);
        self.common.format.list(&jobs, &show::table(&jobs, show::lease), &empty)
    }
}
