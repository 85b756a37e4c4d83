//! Validates the arguments of job commands.

use std::collections::BTreeMap;

use crate::job::limits::{
    COPIED_BYTES_MAX, COST_MAX, DATA_BYTES_MAX, JOBS_MAX, JOURNAL_STEPS_MAX, KEY_BYTES_MAX, LEASE_MAX,
    NAME_BYTES_MAX, OUTPUT_BYTES_MAX, OUTPUT_ERROR_BYTES_MAX, RETRY_LIMIT_MAX, SPAN_MAX, TIERS_MAX,
    TRACE_BYTES_MAX, TRACE_ENTRIES_MAX, TRACE_KEY_BYTES_MAX, WEIGHT_MAX,
};
use crate::job::{
    JobAction, JobGroup, JobKey, JobOptions, JobQueueChange, JobQueueRow, JobTarget, NewJob, Policy, Span,
    StartTime,
};
use crate::limits::ANNOTATIONS_BYTES_MAX;
use crate::outcome::Rejection;
use crate::queue::DeadLetterProblem;
use crate::queue::create::{check_duration, check_range};
use crate::state::Core;
use crate::time::Timestamp;

const SECOND: Span = Span::seconds(1);

pub(crate) fn check_span(
    field: &'static str,
    value: Option<Span>,
    low: Span,
    high: Span,
) -> Result<(), Rejection> {
    value.map_or(Ok(()), |value| check_duration(field, value.duration(), low.duration(), high.duration()))
}

pub(crate) fn check_count(field: &'static str, count: usize) -> Result<(), Rejection> {
    check_range(field, count, 1, JOBS_MAX)
}

pub(in crate::job) fn check_bytes(
    field: &'static str,
    text: Option<&str>,
    most: usize,
) -> Result<(), Rejection> {
    match text.map(str::len).filter(|bytes| *bytes > most) {
        Some(bytes) => Err(Rejection::out_of_range(field, format!("{bytes} bytes"), format!("{most} bytes"))),
        None => Ok(()),
    }
}

/// Checks the total size of text that is stored once for each of `jobs`.
pub(in crate::job) fn check_copies(
    field: &'static str,
    text: Option<&str>,
    jobs: usize,
) -> Result<(), Rejection> {
    let bytes = text.map_or(0, str::len);
    if bytes.saturating_mul(jobs) <= COPIED_BYTES_MAX {
        return Ok(());
    }
    let value = format!("{bytes} bytes for each of {jobs} jobs");
    Err(Rejection::out_of_range(field, value, format!("{COPIED_BYTES_MAX} bytes in total")))
}

/// Checks text that becomes part of a stored key.
pub(in crate::job) fn check_text(
    field: &'static str,
    text: Option<&str>,
    most: usize,
) -> Result<(), Rejection> {
    check_bytes(field, text, most)?;
    match text.filter(|text| text.is_empty() || text.contains(JobKey::RESERVED)) {
        Some(text) => {
            let limit = format!("1 to {most} bytes without U+0000, U+0001 or U+10FFFF");
            Err(Rejection::out_of_range(field, text.escape_debug(), limit))
        }
        None => Ok(()),
    }
}

pub(in crate::job) fn check_queue_name(name: &str) -> Result<(), Rejection> {
    check_name("queue_id", name)
}

pub(in crate::job) fn check_name(field: &'static str, name: &str) -> Result<(), Rejection> {
    let allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_.~-".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(allowed) && !matches!(name, "." | "..")
    {
        return Ok(());
    }
    Err(Rejection::out_of_range(field, name, "1 to 255 of A-Z, a-z, 0-9, _, ., ~ and -, other than . and .."))
}

pub(in crate::job) fn check_annotations(annotations: &BTreeMap<String, String>) -> Result<(), Rejection> {
    let bytes = annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
    check_range("annotations", bytes, 0, ANNOTATIONS_BYTES_MAX)
}

fn check_trace_context(context: &BTreeMap<String, String>) -> Result<(), Rejection> {
    const FIELD: &str = "trace_context";
    let bytes: usize = context.iter().map(|(key, value)| key.len() + value.len()).sum();
    if context.len() > TRACE_ENTRIES_MAX || bytes > TRACE_BYTES_MAX {
        let limit = format!("at most {TRACE_ENTRIES_MAX} entries of {TRACE_BYTES_MAX} bytes");
        return Err(Rejection::out_of_range(
            FIELD,
            format!("{} entries of {bytes} bytes", context.len()),
            limit,
        ));
    }
    context.iter().try_for_each(|(key, value)| {
        check_text(FIELD, Some(key), TRACE_KEY_BYTES_MAX)?;
        check_text(FIELD, Some(&**value).filter(|value| !value.is_empty()), TRACE_BYTES_MAX)
    })
}

pub(in crate::job) fn check_group(group: Option<&JobGroup>) -> Result<(), Rejection> {
    check_text("group.id", group.map(|group| &*group.id), NAME_BYTES_MAX)?;
    check_text("group.tier", group.and_then(|group| group.tier.as_deref()), NAME_BYTES_MAX)
}

pub(in crate::job) fn check_fairness(queue: &JobQueueRow, change: &JobQueueChange) -> Result<(), Rejection> {
    if queue.fair && queue.policy != Policy::Standard {
        // Only a declaration or a reset gets here without giving `fair`.
        let remedy =
            if change.fair.is_none() { ". An omitted policy or fair stays, so give both" } else { "" };
        let limit = format!(
            "false under the policy {}: only a standard queue can be fair{remedy}",
            queue.policy.word()
        );
        return Err(Rejection::out_of_range("fair", true, limit));
    }
    if let Some(fair) = change.fair.filter(|fair| *fair != queue.fair) {
        return Err(Rejection::out_of_range(
            "fair",
            fair,
            format!("{}: it is set at creation or by a declaration", queue.fair),
        ));
    }
    let Some(weights) = change.tier_weights.as_ref().filter(|weights| !weights.is_empty()) else {
        return Ok(());
    };
    if !queue.fair {
        return Err(Rejection::out_of_range("tier_weights", "set", "none unless the queue is fair"));
    }
    check_range("tier_weights", weights.len(), 0, TIERS_MAX)?;
    weights.iter().try_for_each(|(tier, weight)| {
        check_text("tier_weights", Some(tier), NAME_BYTES_MAX)?;
        check_range("tier_weights", *weight, 1, WEIGHT_MAX)
    })
}

/// Checks the options of a job that is settled.
pub(in crate::job) fn check_target(action: JobAction, target: &JobTarget) -> Result<(), Rejection> {
    check_bytes("output", target.output.as_deref(), OUTPUT_BYTES_MAX)?;
    check_bytes("output_error", target.output_error.as_deref(), OUTPUT_ERROR_BYTES_MAX)?;
    let completes = matches!(action, JobAction::Complete | JobAction::CompleteQueued);
    if target.output_error.is_some() && (!completes || target.output.is_some()) {
        let limit = "none, unless the job completes without an output";
        return Err(Rejection::out_of_range("output_error", "set", limit));
    }
    if target.null_output && (!completes || target.output.is_some() || target.output_error.is_some()) {
        let limit = "false, unless the job completes without output and output_error";
        return Err(Rejection::out_of_range("null_output", true, limit));
    }
    if target.delay.is_some() && !matches!(action, JobAction::Fail | JobAction::Release) {
        return Err(Rejection::out_of_range("delay", "set", "none, because the job does not run again"));
    }
    if !target.wait_for.is_empty() && (action != JobAction::Release || target.delay.is_some()) {
        return Err(Rejection::out_of_range(
            "wait_for",
            "set",
            "none, unless the job is released without a delay",
        ));
    }
    if target.resume_after.is_some() && target.wait_for.is_empty() {
        return Err(Rejection::out_of_range("resume_after", "set", "none, unless wait_for is set"));
    }
    check_span("resume_after", target.resume_after, Span::ZERO, SPAN_MAX)?;
    if let Some(number) = target.failed_step
        && !(target.is_fenced() && matches!(action, JobAction::Fail | JobAction::FailTerminal))
    {
        return Err(Rejection::out_of_range(
            "failed_step",
            number,
            "none, unless the job fails with a fence",
        ));
    }
    let ends_run = matches!(action, JobAction::Fail | JobAction::FailTerminal | JobAction::Release);
    if !(target.failed_steps.is_empty() || target.is_fenced() && ends_run) {
        let limit = "none, unless the job fails or is released with a fence";
        return Err(Rejection::out_of_range("failed_steps", "set", limit));
    }
    if target.report.is_some() && target.generation.is_none() {
        return Err(Rejection::out_of_range("report", "set", "none, unless lease_generation is set"));
    }
    if target.discard_steps && !matches!(action, JobAction::Resume | JobAction::Retry) {
        return Err(Rejection::out_of_range(
            "discard_steps",
            true,
            "false, unless the job is retried or resumed",
        ));
    }
    check_span("delay", target.delay, Span::ZERO, SPAN_MAX)?;
    check_workflow_options(action, target)
}

fn check_workflow_options(action: JobAction, target: &JobTarget) -> Result<(), Rejection> {
    let fails = matches!(action, JobAction::Fail | JobAction::FailTerminal);
    if target.departed && !(fails && target.is_fenced() && !target.abort) {
        let limit = "false, unless the job fails with a fence and without abort";
        return Err(Rejection::out_of_range("departed", true, limit));
    }
    if !target.steps.is_empty() && (action != JobAction::Retry || target.discard_steps) {
        let limit = "none, unless the job is retried without discard_steps";
        return Err(Rejection::out_of_range("steps", "set", limit));
    }
    check_range("steps", target.steps.len(), 0, JOURNAL_STEPS_MAX as usize)
}

pub(in crate::job) fn check_start(start: Option<StartTime>, now: Timestamp) -> Result<(), Rejection> {
    match start {
        Some(StartTime::After(delay)) => check_span("delay", Some(delay), Span::ZERO, SPAN_MAX),
        Some(StartTime::At(at)) if at < Timestamp::ZERO || at > now.plus(SPAN_MAX.duration()) => {
            let value = format!("{} ms after 1970", at.as_millis());
            Err(Rejection::out_of_range("start_at", value, "from 1970 to 100 years from now"))
        }
        _ => Ok(()),
    }
}

impl Core {
    /// Checks the options of the queue `name` or of one of its jobs.
    pub(in crate::job) fn check_job_options(
        &self,
        name: &str,
        options: &JobOptions,
    ) -> Result<(), Rejection> {
        check_range("retry_limit", options.retry_limit.unwrap_or_default(), 0, RETRY_LIMIT_MAX)?;
        check_range("cost", options.cost.flatten().unwrap_or_default(), 0, COST_MAX)?;
        check_span("retry_delay", options.retry_delay, Span::ZERO, SPAN_MAX)?;
        check_span("retry_delay_max", options.retry_delay_max.flatten(), Span::ZERO, SPAN_MAX)?;
        check_span("expire_in", options.expire_in, SECOND, LEASE_MAX)?;
        check_span("retention", options.retention, SECOND, SPAN_MAX)?;
        check_span("delete_after", options.delete_after, Span::ZERO, SPAN_MAX)?;
        check_span("delete_failed_after", options.delete_failed_after.flatten(), Span::ZERO, SPAN_MAX)?;
        check_span("heartbeat", options.heartbeat.flatten(), SECOND, LEASE_MAX)?;
        check_range(
            "retry_factor_permille",
            options.retry_factor_permille.flatten().unwrap_or(1_000),
            1_000,
            1_000_000,
        )?;
        if let Some(Some(target)) = &options.on_complete
            && (**target == *name || self.job_queue(target).is_err())
        {
            return Err(Rejection::out_of_range("on_complete", target, "another job queue"));
        }
        let task = options.on_failure_task.as_ref().and_then(Option::as_deref);
        check_text("on_failure_task", task, NAME_BYTES_MAX)?;
        if let Some(target) = options.other_failure_queue(name)
            && (target == name || self.job_queue(target).is_err())
        {
            let limit = "another job queue, or the same one together with on_failure_task";
            return Err(Rejection::out_of_range("on_failure", target, limit));
        }
        let Some(Some(target)) = &options.dead_letter else { return Ok(()) };
        let invalid = |problem| Rejection::DeadLetterQueueInvalid { name: target.clone(), problem };
        if **target == *name {
            return Err(invalid(DeadLetterProblem::Itself));
        }
        self.number_of(target).ok_or_else(|| invalid(DeadLetterProblem::Missing))?;
        self.job_queue(target).map(drop)
    }

    pub(in crate::job) fn check_new_job(&self, queue: &JobQueueRow, job: &NewJob) -> Result<(), Rejection> {
        check_bytes("data", job.data.as_deref(), DATA_BYTES_MAX)?;
        check_text("singleton_key", job.key.as_deref(), KEY_BYTES_MAX)?;
        if queue.policy == Policy::KeyStrictFifo && job.key.is_none() {
            return Err(Rejection::out_of_range(
                "singleton_key",
                "missing",
                "a key, because the policy is key_strict_fifo",
            ));
        }
        check_span("throttle", job.throttle, SECOND, SPAN_MAX)?;
        if job.debounce && job.throttle.is_none() {
            return Err(Rejection::out_of_range("debounce", true, "false unless throttle is set"));
        }
        check_range("dedup_key", job.dedup_key.as_deref().map_or(1, str::len), 1, KEY_BYTES_MAX)?;
        check_span("dedup_window", job.dedup_window, SECOND, SPAN_MAX)?;
        if job.dedup_window.is_some() && job.dedup_key.is_none() {
            return Err(Rejection::out_of_range(
                "dedup_key",
                "missing",
                "a key, because dedup_window is set",
            ));
        }
        if job.send_id.is_some() && job.id.is_none() {
            return Err(Rejection::out_of_range("id", "missing", "an ID, because send_id is set"));
        }
        job.check_debounce(queue.policy)?;
        check_group(job.group.as_ref())?;
        check_trace_context(&job.trace_context)?;
        check_start(job.start, self.environment.stamp)?;
        self.check_job_options(
            self.queues.get(&queue.queue).map_or("", |queue| &queue.row.name),
            &job.options,
        )
    }
}
