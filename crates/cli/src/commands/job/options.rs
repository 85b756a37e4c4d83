//! Flags that describe a job or its options, shared by the job, job queue and schedule commands.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use millpond_client::jobs::{JobGroup, JobOptions, NewJob};
use serde_json::value::RawValue;

use crate::value;

/// The fields that `--set` accepts.
pub(crate) const FIELDS: [&str; 16] = [
    "cost",
    "dead_letter",
    "delete_after",
    "delete_failed_after",
    "expire_in",
    "heartbeat",
    "on_complete",
    "on_failure",
    "on_failure_task",
    "rerun_lost",
    "retention",
    "retry_backoff",
    "retry_delay",
    "retry_delay_max",
    "retry_factor_permille",
    "retry_limit",
];
const CLEARABLE: [&str; 9] = [
    "retry_factor_permille",
    "retry_delay_max",
    "heartbeat",
    "dead_letter",
    "on_complete",
    "on_failure",
    "on_failure_task",
    "cost",
    "delete_failed_after",
];
/// Settings of a job queue that have flags of their own.
pub(crate) const QUEUE_FLAGS: [&str; 2] = ["circuit_breaker", "limit"];

/// Returns a parser for one of the client's enums.
pub(crate) fn word<T>(names: &'static [&'static str]) -> impl TypedValueParser<Value = T>
where
    T: From<String> + Clone + Send + Sync + 'static,
{
    PossibleValuesParser::new(names.iter().copied()).map(T::from)
}

#[derive(Debug, Default, Args)]
pub(crate) struct Options {
    /// Set an option: retry_limit, retry_delay, retry_backoff, retry_factor_permille, retry_delay_max, expire_in,
    /// retention, delete_after, delete_failed_after, heartbeat, rerun_lost, dead_letter, on_complete, on_failure,
    /// on_failure_task or cost; can be repeated
    #[arg(long, value_name = "FIELD=VALUE", value_parser = assignment)]
    set: Vec<(String, String)>,

    /// Clear an option; can be repeated
    #[arg(long, value_name = "FIELD", value_parser = CLEARABLE)]
    unset: Vec<String>,
}

impl Options {
    pub(crate) fn is_empty(&self) -> bool {
        self.set.is_empty() && self.unset.is_empty()
    }

    /// Adds a `--set`, or without `text` an `--unset`, that another command's parser has read.
    pub(crate) fn add(&mut self, field: &str, text: Option<&str>) -> Result<(), String> {
        match text {
            _ if QUEUE_FLAGS.contains(&field) => return Err(has_own_flag(field)),
            _ if !FIELDS.contains(&field) => return Err(format!("expected one of {}", FIELDS.join(", "))),
            Some(text) => self.set.push(assignment(&format!("{field}={text}"))?),
            None if CLEARABLE.contains(&field) => self.unset.push(field.to_owned()),
            None => return Err(format!("only {} can be cleared; set it instead", CLEARABLE.join(", "))),
        }
        Ok(())
    }

    pub(crate) fn build(&self) -> JobOptions {
        let mut options = JobOptions::default();
        let is_unset = |name: &str| self.unset.iter().any(|field| field == name);
        options.retry_delay_max = is_unset("retry_delay_max").then_some(None);
        options.cost = is_unset("cost").then_some(None);
        options.delete_failed_after = is_unset("delete_failed_after").then_some(None);
        options.heartbeat = is_unset("heartbeat").then_some(None);
        options.dead_letter = is_unset("dead_letter").then_some(None);
        options.on_complete = is_unset("on_complete").then_some(None);
        options.on_failure = is_unset("on_failure").then_some(None);
        options.on_failure_task = is_unset("on_failure_task").then_some(None);
        options.retry_factor_permille = is_unset("retry_factor_permille").then_some(None);
        for (field, text) in &self.set {
            set(&mut options, field, text).expect("the argument parser has validated it");
        }
        options
    }
}

fn has_own_flag(field: &str) -> String {
    format!("{field} is not a job option; set it on the queue with --{}", field.replace('_', "-"))
}

fn assignment(text: &str) -> Result<(String, String), String> {
    let (field, text) = value::pair(text)?;
    set(&mut JobOptions::default(), &field, &text)?;
    Ok((field, text))
}

fn set(options: &mut JobOptions, field: &str, text: &str) -> Result<(), String> {
    let expected = |what: &str| format!("{field} is {text}, expected {what}");
    let duration = || value::duration(text).map_err(|_| expected("a duration like 30s, 5m or 1h"));
    match field {
        "cost" => options.cost = Some(Some(text.parse().map_err(|_| expected("0 to 1000000000000"))?)),
        "dead_letter" => options.dead_letter = Some(Some(text.to_owned())),
        "delete_after" => options.delete_after = Some(duration()?),
        "delete_failed_after" => options.delete_failed_after = Some(Some(duration()?)),
        "expire_in" => options.expire_in = Some(duration()?),
        "heartbeat" => options.heartbeat = Some(Some(duration()?)),
        "on_complete" => options.on_complete = Some(Some(text.to_owned())),
        "on_failure" => options.on_failure = Some(Some(text.to_owned())),
        "on_failure_task" => options.on_failure_task = Some(Some(text.to_owned())),
        "rerun_lost" => options.rerun_lost = Some(text.parse().map_err(|_| expected("true or false"))?),
        "retention" => options.retention = Some(duration()?),
        "retry_backoff" => options.retry_backoff = Some(text.parse().map_err(|_| expected("true or false"))?),
        "retry_delay" => options.retry_delay = Some(duration()?),
        "retry_delay_max" => options.retry_delay_max = Some(Some(duration()?)),
        "retry_factor_permille" => {
            options.retry_factor_permille =
                Some(Some(text.parse().map_err(|_| expected("1000 to 1000000"))?));
        }
        "retry_limit" => options.retry_limit = Some(text.parse().map_err(|_| expected("0 to 2147483647"))?),
        _ if QUEUE_FLAGS.contains(&field) => return Err(has_own_flag(field)),
        _ => return Err(format!("{field} is not a job option; --help lists them")),
    }
    Ok(())
}

/// The fields that can be changed after a send.
#[derive(Debug, Args)]
pub(super) struct Editable {
    /// Priority; higher is fetched first
    #[arg(long, value_name = "NUMBER", allow_negative_numbers = true)]
    pub(super) priority: Option<i32>,

    /// Delay before the job may start
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    pub(super) delay: Option<Duration>,

    /// Time at which the job may start, such as 2026-10-07T12:30:00Z
    #[arg(long, value_name = "TIME", value_parser = value::time, conflicts_with = "delay")]
    pub(super) start_at: Option<SystemTime>,

    /// Group, such as a tenant, to which the workers' --group-limit and the queue's --fair and --group-rate-limit apply
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,

    /// Tier of the group, which selects a --tier-limit and one of the --tier-weights
    #[arg(long, value_name = "TIER", requires = "group")]
    tier: Option<String>,

    /// What each start uses of the queue's named limit; overrides --set cost
    #[arg(long, value_name = "NUMBER")]
    cost: Option<u64>,

    #[command(flatten)]
    options: Options,
}

impl Editable {
    pub(super) fn options(&self) -> JobOptions {
        let mut options = self.options.build();
        options.cost = self.cost.map(Some).or(options.cost);
        options
    }

    pub(super) fn group(&self) -> Option<JobGroup> {
        let mut group = JobGroup::new(self.group.as_ref()?);
        group.tier.clone_from(&self.tier);
        Some(group)
    }

    pub(super) fn is_empty(&self) -> bool {
        let is_timed = self.delay.is_some() || self.start_at.is_some();
        !is_timed
            && self.priority.is_none()
            && self.group.is_none()
            && self.cost.is_none()
            && self.options.is_empty()
    }
}

#[derive(Debug, Args)]
pub(super) struct Trace {
    /// Entry of a new job's trace context, such as traceparent=00-…; can be repeated, up to 16 times
    #[arg(long, value_name = "KEY=VALUE", value_parser = value::pair)]
    trace_context: Vec<(String, String)>,
}

impl Trace {
    pub(super) fn context(&self) -> BTreeMap<String, String> {
        self.trace_context.iter().cloned().collect()
    }
}

/// The trailing debounce. It is not part of a [`Template`], because schedules and batches do not allow it.
#[derive(Debug, Args)]
pub(super) struct TrailingDebounce {
    /// Start after this delay; until the job starts, another such send with its --singleton-key replaces it and restarts the delay
    #[arg(long, value_name = "DURATION", value_parser = value::duration, requires = "singleton_key")]
    #[arg(conflicts_with_all = ["delay", "start_at", "throttle", "dedup_key"])]
    debounce_delay: Option<Duration>,

    /// Longest that --debounce-delay postpones a job, from its first send [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = value::duration, requires = "debounce_delay")]
    debounce_delay_max: Option<Duration>,
}

impl TrailingDebounce {
    pub(super) fn apply(&self, job: &mut NewJob) {
        job.debounce_delay = self.debounce_delay;
        job.debounce_delay_max = self.debounce_delay_max;
    }
}

/// Everything about a new job except its ID, payload, trace context and trailing debounce.
#[derive(Debug, Args)]
#[command(next_help_heading = "Job")]
pub(crate) struct Template {
    #[command(flatten)]
    editable: Editable,

    /// Key to which the queue's policy and --throttle apply
    #[arg(long, value_name = "KEY")]
    singleton_key: Option<String>,

    /// Allow one job per key in each window of this length
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    throttle: Option<Duration>,

    /// If the throttle window is taken, defer the job to the next one
    #[arg(long, requires = "throttle")]
    debounce: bool,

    /// Refuse other jobs with this key until this job finishes
    #[arg(long, value_name = "KEY")]
    dedup_key: Option<String>,

    /// Hold --dedup-key for this long from the send instead
    #[arg(long, value_name = "DURATION", value_parser = value::duration, requires = "dedup_key")]
    dedup_window: Option<Duration>,
}

impl Template {
    pub(crate) fn delay_and_priority(&self) -> (Option<Duration>, Option<i32>) {
        (self.editable.delay, self.editable.priority)
    }

    pub(crate) fn job(&self, data: Option<Box<RawValue>>) -> NewJob {
        let (mut job, editable) = (NewJob::default(), &self.editable);
        job.data = data;
        job.priority = editable.priority;
        job.group = editable.group();
        job.delay = editable.delay;
        job.start_at = editable.start_at;
        job.options = editable.options();
        job.singleton_key = self.singleton_key.clone();
        job.throttle = self.throttle;
        job.debounce = self.debounce;
        job.dedup_key = self.dedup_key.clone();
        job.dedup_window = self.dedup_window;
        job
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_of_fields_has_every_option() {
        let declared = format!("{:?}", JobOptions::default());
        assert_eq!(declared.matches(": ").count(), FIELDS.len(), "{declared}");
        for field in FIELDS {
            let error = set(&mut JobOptions::default(), field, "1").err().unwrap_or_default();
            assert!(!error.contains("is not a job option"), "{field}");
        }
    }
}
