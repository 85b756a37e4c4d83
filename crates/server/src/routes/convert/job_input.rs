//! Converts parsed job requests to the core's commands.

use std::collections::BTreeMap;

use millpond_api::input_error::InputError;
use millpond_api::shape::Parsed;
use millpond_rules::id::LeaseGeneration;
use millpond_rules::job::{
    Fetch, FlowJob, GroupLimit, JobAction, JobGroup, JobId, JobOptions, JobQueueChange, JobState, JobStep,
    JobTarget, Matching, NewJob, NewReport, NewSchedule, OnParentFailure, Policy, RateLimit, SettleJobs,
    Span, StartTime, UpdateJobs,
};
use millpond_rules::time::Timestamp;

use super::job_declaration::settings;
use super::job_step::read_workflow;
use crate::error::ApiError;

pub(crate) fn span(value: &Parsed<'_>) -> Option<Span> {
    value.number().map(Span)
}

pub(crate) fn job_id(value: &Parsed<'_>) -> Option<JobId> {
    value.uuid().map(JobId)
}

/// Returns the listed states, or all of them.
pub(crate) fn states(list: &Parsed<'_>) -> Vec<JobState> {
    let is_listed = |state: &JobState| list.items().iter().any(|item| item.text() == Some(state.word()));
    JobState::ALL.into_iter().filter(|state| list.items().is_empty() || is_listed(state)).collect()
}

fn strings(map: &Parsed<'_>) -> Option<BTreeMap<String, String>> {
    let member =
        |(name, value): &(String, Parsed<'_>)| (name.clone(), value.text().unwrap_or_default().to_owned());
    map.members().map(|members| members.iter().map(member).collect())
}

pub(super) fn options(body: &Parsed<'_>) -> JobOptions {
    let mut options = JobOptions::default();
    options.retry_limit = body.get("retry_limit").number();
    options.retry_delay = span(body.get("retry_delay"));
    options.retry_backoff = body.get("retry_backoff").boolean();
    options.retry_delay_max = body.get("retry_delay_max").change(span);
    options.expire_in = span(body.get("expire_in"));
    options.retention = span(body.get("retention"));
    options.delete_after = span(body.get("delete_after"));
    options.delete_failed_after = body.get("delete_failed_after").change(span);
    options.heartbeat = body.get("heartbeat").change(span);
    options.dead_letter = body.get("dead_letter").change(Parsed::boxed);
    options.retry_factor_permille = body.get("retry_factor_permille").change(Parsed::number);
    options.on_complete = body.get("on_complete").change(Parsed::boxed);
    options.on_failure = body.get("on_failure").change(Parsed::boxed);
    options.on_failure_task = body.get("on_failure_task").change(Parsed::boxed);
    options.rerun_lost = body.get("rerun_lost").boolean();
    options.cost = body.get("cost").change(Parsed::number);
    options
}

pub(crate) fn policy(body: &Parsed<'_>) -> Option<Policy> {
    Policy::ALL.into_iter().find(|policy| Some(policy.word()) == body.get("policy").text())
}

pub(crate) fn queue_change(body: &Parsed<'_>) -> JobQueueChange {
    let mut change = queue_settings(body);
    change.annotations = strings(body.get("annotations"));
    change
}

pub(super) fn queue_settings(body: &Parsed<'_>) -> JobQueueChange {
    let mut change = JobQueueChange::default();
    change.options = options(body);
    change.warning_size = body.get("warning_size").number();
    change.concurrency_max = body.get("concurrency_max").change(Parsed::number);
    change.rate_limit = body.get("rate_limit").change(rate_limit);
    change.group_rate_limit = body.get("group_rate_limit").change(rate_limit);
    let skips_resumes = |limit| body.get(limit).get("count_resumes").boolean() == Some(false);
    change.rate_skips_resumes = skips_resumes("rate_limit");
    change.group_rate_skips_resumes = skips_resumes("group_rate_limit");
    change.limit = body.get("limit").change(Parsed::boxed);
    change.circuit_breaker = body.get("circuit_breaker").change(super::limit::read_circuit_breaker);
    change.fair = body.get("fair").boolean();
    change.tier_weights = body.get("tier_weights").change(by_tier).map(Option::unwrap_or_default);
    change
}

fn by_tier(map: &Parsed<'_>) -> Option<BTreeMap<Box<str>, u32>> {
    map.members()?.iter().map(|(tier, number)| Some((tier.as_str().into(), number.number()?))).collect()
}

pub(super) fn on_parent_failure(body: &Parsed<'_>) -> Option<OnParentFailure> {
    OnParentFailure::ALL
        .into_iter()
        .find(|choice| body.get("on_parent_failure").text() == Some(choice.word()))
}

fn rate_limit(value: &Parsed<'_>) -> Option<RateLimit> {
    Some(RateLimit { max: value.get("max").number()?, per: span(value.get("per"))? })
}

/// Returns the end of a hold, or `None` to clear it.
pub(crate) fn hold(body: &Parsed<'_>) -> Result<Option<StartTime>, ApiError> {
    match (start(body, "until")?, body.get("clear").flag()) {
        (Some(_), true) => Err(excluded("clear", "delay or until")),
        (None, false) => Err(ApiError::missing("delay")),
        (until, _) => Ok(until),
    }
}

/// Converts the report in `body`, of the job and lease in `job`.
pub(crate) fn report(job: &Parsed<'_>, body: &Parsed<'_>) -> NewReport {
    NewReport {
        id: job_id(job.get("id")).unwrap_or_default(),
        generation: LeaseGeneration(job.get("lease_generation").number().unwrap_or_default()),
        number: body.get("number").number(),
        progress: body.get("progress").boxed(),
        lines: body.get("logs").items().iter().filter_map(Parsed::boxed).collect(),
        chunks: body.get("chunks").items().iter().map(super::job_stream::chunk).collect(),
        dropped: body.get("dropped_count").number().unwrap_or_default(),
        warnings: body.get("warnings").items().iter().filter_map(Parsed::boxed).collect(),
        running: running_steps(body.get("running_steps")),
    }
}

fn running_steps(list: &Parsed<'_>) -> Option<Vec<(Box<str>, u32, Span)>> {
    let step = |item: &Parsed<'_>| {
        let occurrence = item.get("occurrence").number().unwrap_or(1);
        Some((item.get("name").boxed()?, occurrence, span(item.get("elapsed"))?))
    };
    matches!(list, Parsed::List(_)).then(|| list.items().iter().filter_map(step).collect())
}

fn group(value: &Parsed<'_>) -> Option<JobGroup> {
    let mut group = JobGroup::default();
    group.id = value.get("id").boxed()?;
    group.tier = value.get("tier").boxed();
    Some(group)
}

pub(crate) fn excluded(field: &str, other: &str) -> ApiError {
    ApiError::field(field, "set", format!("{field} cannot be used together with {other}"))
}

/// Reads `delay`, or the time in `field`.
fn start(job: &Parsed<'_>, field: &str) -> Result<Option<StartTime>, ApiError> {
    match (job.get(field).number(), span(job.get("delay"))) {
        (Some(_), Some(_)) => Err(excluded("delay", field)),
        (at, delay) => Ok(at.map(Timestamp::from_millis).map(StartTime::At).or(delay.map(StartTime::After))),
    }
}

pub(crate) fn new_job(body: &Parsed<'_>) -> Result<NewJob, ApiError> {
    let mut job = NewJob::default();
    job.id = job_id(body.get("id"));
    job.data = body.get("data").boxed();
    let priority: Option<i32> = body.get("priority").number();
    job.priority = priority.unwrap_or_default();
    job.has_zero_priority = priority == Some(0);
    job.start = start(body, "start_at")?;
    job.key = body.get("singleton_key").boxed();
    job.throttle = span(body.get("throttle"));
    job.debounce = body.get("debounce").flag();
    job.debounce_delay = span(body.get("debounce_delay"));
    job.debounce_delay_max = span(body.get("debounce_delay_max"));
    job.dedup_key = body.get("dedup_key").boxed();
    job.dedup_window = span(body.get("dedup_window"));
    job.group = group(body.get("group"));
    job.options = options(body);
    job.declared_options = body.get("declared_options").change(|names| Some(settings(names))).flatten();
    job.trace_context = strings(body.get("trace_context")).unwrap_or_default();
    Ok(job)
}

/// Converts a job of a request that takes `send_id`.
pub(crate) fn repeatable_job(body: &Parsed<'_>) -> Result<NewJob, ApiError> {
    let mut job = new_job(body)?;
    job.send_id = job_id(body.get("send_id"));
    Ok(job)
}

/// Returns the jobs of a flow, with each `ref` replaced by its position.
pub(crate) fn flow(jobs: &[Parsed<'_>]) -> Result<Vec<FlowJob>, ApiError> {
    let mut positions = BTreeMap::new();
    for (position, name) in jobs.iter().filter_map(|job| job.get("ref").text()).enumerate() {
        if positions.insert(name, position).is_some() {
            let field = format!("jobs[{position}].ref");
            return Err(ApiError::field(&field, name, format!("{field} is {name}, expected a unique ref")));
        }
    }
    let convert = |(position, body): (usize, &Parsed<'_>)| {
        let parent = |name: &str| {
            let field = || format!("jobs[{position}].depends_on");
            let unknown = || {
                ApiError::field(field(), name, format!("{} has {name}, expected the ref of a job", field()))
            };
            positions.get(name).copied().ok_or_else(unknown)
        };
        let mut flow = FlowJob::default();
        flow.queue = body.get("queue").boxed().unwrap_or_default();
        flow.job = repeatable_job(body)?;
        flow.name = body.get("ref").boxed();
        flow.on_parent_failure = on_parent_failure(body).unwrap_or_default();
        flow.parents = body
            .get("depends_on")
            .items()
            .iter()
            .filter_map(Parsed::text)
            .map(parent)
            .collect::<Result<_, _>>()?;
        Ok(flow)
    };
    jobs.iter().enumerate().map(convert).collect()
}

pub(crate) fn fetch(body: &Parsed<'_>) -> Result<Fetch, ApiError> {
    let mut fetch = selection(body);
    fetch.wait = span(body.get("wait")).unwrap_or_default();
    fetch.outputs = body.get("include_metadata").flag();
    fetch.grace = span(body.get("grace")).unwrap_or_default();
    fetch.settled_by_sql = body.get("settled_by_sql").flag();
    fetch.ignores_cancellations = body.get("ignores_cancellations").flag();
    fetch.reports_limit = body.get("include_limit_delay").flag();
    fetch.worker = match (super::worker::identity(body.get("worker")), body.get("fetch_number").number()) {
        (None, None) => None,
        (None, Some(_)) => return Err(InputError::missing("worker".to_owned()).into()),
        (Some(_), None) => return Err(InputError::missing("fetch_number".to_owned()).into()),
        (Some(_), Some(_)) if fetch.wait != Span::ZERO => return Err(excluded("worker", "wait")),
        (Some(worker), Some(number)) => Some((worker, number)),
    };
    Ok(fetch)
}

/// Returns a fetch with the `max_jobs` and the filters of a fetch or a watch.
pub(super) fn selection(body: &Parsed<'_>) -> Fetch {
    let mut fetch = Fetch::default();
    fetch.max_jobs = body.get("max_jobs").number().unwrap_or(fetch.max_jobs);
    fetch.ignore_start = body.get("ignore_start_at").flag();
    fetch.min_priority = body.get("min_priority").number().unwrap_or(fetch.min_priority);
    fetch.max_priority = body.get("max_priority").number().unwrap_or(fetch.max_priority);
    fetch.ignore_groups = body.get("ignore_groups").items().iter().filter_map(Parsed::boxed).collect();
    fetch.workflows = body.get("workflows").items().iter().filter_map(read_workflow).collect();
    let limits = body.get("group_limit");
    fetch.group_limit = limits.get("default").number().map(|default| {
        let tiers = limits.get("tiers").members().unwrap_or_default().iter();
        let mut limit = GroupLimit::default();
        limit.default = default;
        limit.tiers = tiers.filter_map(|(tier, most)| Some((tier.as_str().into(), most.number()?))).collect();
        limit
    });
    fetch
}

/// Returns the `complete` list of a fetch, if it has one.
pub(crate) fn completions(body: &Parsed<'_>, fetch: &Fetch) -> Result<Option<SettleJobs>, ApiError> {
    let jobs = body.get("complete").items();
    if jobs.is_empty() {
        return Ok(None);
    }
    if !fetch.wait.duration().is_zero() {
        return Err(excluded("complete", "wait"));
    }
    let mut settle = SettleJobs::default();
    settle.action = JobAction::Complete;
    settle.jobs = jobs.iter().map(completion).collect();
    add_reports(&mut settle, jobs);
    Ok(Some(settle))
}

fn add_reports(settle: &mut SettleJobs, jobs: &[Parsed<'_>]) {
    for (target, job) in settle.jobs.iter_mut().zip(jobs) {
        let given = Some(job.get("report")).filter(|given| **given != Parsed::Absent);
        target.report = given.map(|given| Box::new(report(job, given)));
    }
}

fn target(job: &Parsed<'_>, output: Option<Box<str>>) -> JobTarget {
    let mut target = JobTarget::default();
    target.id = job_id(job.get("id")).unwrap_or_default();
    target.output = output;
    target.generation = job.get("lease_generation").number().map(LeaseGeneration);
    target.retry_count = job.get("retry_count").number();
    target
}

fn completion(job: &Parsed<'_>) -> JobTarget {
    let mut target = target(job, job.get("output").boxed());
    target.output_error = job.get("output_error").boxed();
    target.null_output = job.get("null_output").flag();
    target
}

pub(crate) fn step(index: usize, body: &Parsed<'_>) -> Result<JobStep, ApiError> {
    let queue = body.get("queue").boxed().unwrap_or_default();
    let given =
        |name| Some(body.get(name)).filter(|value| !matches!(value, Parsed::Absent | Parsed::Boolean(false)));
    match ["send", "cancel", "cancel_all", "complete"].map(given) {
        [Some(job), None, None, None] => Ok(JobStep::Send(queue, Box::new(new_job(job)?))),
        [None, Some(id), None, None] => {
            let mut target = JobTarget::default();
            target.id = job_id(id).unwrap_or_default();
            Ok(JobStep::Settle(queue, JobAction::Stop, target))
        }
        [None, None, Some(_), None] => Ok(JobStep::CancelAll(queue)),
        [None, None, None, Some(job)] => Ok(JobStep::Settle(queue, JobAction::Complete, completion(job))),
        actions => {
            let (field, count) = (format!("steps[{index}]"), actions.iter().flatten().count());
            let detail =
                format!("{field} has {count} actions, expected one of send, cancel, cancel_all and complete");
            Err(ApiError::field(field, count.to_string(), detail))
        }
    }
}

pub(crate) fn settle(body: &Parsed<'_>, action: JobAction) -> SettleJobs {
    use JobAction::{Complete, CompleteQueued, Fail, FailTerminal, Release, Resume, Retry};
    let has_outputs = matches!(action, Complete | CompleteQueued | Fail | FailTerminal);
    let output = |object: &Parsed<'_>| if has_outputs { object.get("output").boxed() } else { None };
    let mut settle = SettleJobs::default();
    settle.action = action;
    settle.output = output(body);
    let completes = matches!(action, Complete | CompleteQueued);
    let target = |job| if completes { completion(job) } else { target(job, output(job)) };
    settle.jobs = body.get("jobs").items().iter().map(target).collect();
    if has_outputs || action == Release {
        add_reports(&mut settle, body.get("jobs").items());
    }
    for (target, job) in settle.jobs.iter_mut().zip(body.get("jobs").items()) {
        if matches!(action, Fail | FailTerminal | Release) {
            target.delay = span(job.get("delay")).or(span(body.get("delay")));
            target.abort = job.get("abort").flag();
            target.failed_steps = job.get("failed_steps").items().iter().filter_map(Parsed::number).collect();
        }
        if matches!(action, Fail | FailTerminal) {
            target.failed_step = job.get("failed_step").number();
            target.outage = job.get("outage").boolean();
            target.timed_out = job.get("timed_out").flag();
            target.departed = job.get("departed").flag();
        }
        if action == Release {
            target.resume_after = span(job.get("resume_after"));
            target.wait_for = job.get("wait_for").items().iter().filter_map(Parsed::number).collect();
        }
        if matches!(action, Resume | Retry) {
            target.discard_steps = job.get("discard_steps").flag();
            target.steps = job.get("steps").items().iter().filter_map(Parsed::boxed).collect();
        }
    }
    settle
}

pub(crate) fn update(body: &Parsed<'_>) -> Result<UpdateJobs, ApiError> {
    let (job, mut update) = (body.get("job"), UpdateJobs::default());
    update.id = job_id(body.get("id"));
    update.upsert = body.get("upsert").flag();
    update.key = match (update.id, body.get("singleton_key").boxed(), job.get("singleton_key").boxed()) {
        (Some(_), Some(_), _) => return Err(excluded("singleton_key", "id")),
        (Some(_), None, Some(key)) if update.upsert => Some(key),
        (_, _, Some(key)) => {
            let detail = "job.singleton_key is only for an upsert by id: a job's key cannot change";
            return Err(ApiError::field("job.singleton_key", key, detail));
        }
        (_, key, None) => key,
    };
    update.matching = match body.get("match").text() {
        Some(_) if update.id.is_some() => return Err(excluded("match", "id")),
        Some("all") => Matching::All,
        Some("oldest") => Matching::Oldest,
        _ => Matching::Newest,
    };
    update.data = job.get("data").change(Parsed::boxed);
    update.priority = job.get("priority").number();
    update.start = start(job, "start_at")?;
    update.group = job.get("group").change(group);
    update.options = options(job);
    update.trace_context = strings(job.get("trace_context")).unwrap_or_default();
    Ok(update)
}

pub(crate) fn schedule(body: &Parsed<'_>) -> Result<NewSchedule, ApiError> {
    let mut schedule = NewSchedule::default();
    schedule.key = body.get("key").boxed().unwrap_or_default();
    schedule.expression = body.get("expression").boxed().unwrap_or_default();
    schedule.time_zone = body.get("time_zone").text().unwrap_or("UTC").into();
    schedule.catch_up = body.get("missed").text() == Some("once");
    schedule.every_occurrence = body.get("every_occurrence").flag();
    schedule.min_interval = span(body.get("min_interval")).unwrap_or_default();
    schedule.look_back = span(body.get("look_back")).unwrap_or_default();
    schedule.job = new_job(body.get("job"))?;
    schedule.annotations = strings(body.get("annotations")).unwrap_or_default();
    Ok(schedule)
}
