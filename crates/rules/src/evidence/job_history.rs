//! Reads histories, and writes those of jobs. A job's rules can wait for a read, so its history changes in the same
//! commit as the job.

use serde_json::Value;

use crate::apply::RuleResult;
use crate::evidence::summary::{CAUSE_LINE, CODE_LINE, headed, headline, is_code, summary};
use crate::evidence::{
    Attempt, AttemptOutcome, ERROR_BYTES_MAX, SUMMARY_BYTES_MAX, extended, truncated, with_summary,
};
use crate::job::due::{DAMAGED, HEARTBEAT_MISSED, TIMED_OUT};
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::{JobKey, JobValue};
use crate::queue::DeliveryRow;

/// The largest output that is searched for a message. One output can fail 1,000 jobs.
const PARSED_BYTES_MAX: usize = 64 * 1024;
/// The most causes that an attempt's error lists, each in one line. The output has them all.
const CAUSES_KEPT: usize = 4;

impl Transaction<'_> {
    /// Returns a delivery's history, including changes that wait for a read.
    pub(crate) fn history(&mut self, row: &DeliveryRow) -> RuleResult<Vec<Attempt>> {
        if !self.core.may_have_history(row) {
            return Ok(Vec::new());
        }
        let pending = self.core.histories.pending.get(&row.sequence);
        let key = JobKey::history(pending.map_or(row.sequence, |own| own.source));
        let stored = self.get_large(&key, super::HISTORY_ERROR_BYTES_MAX as u64)?;
        Ok(extended(
            stored.as_ref().map_or(&[], JobValue::attempts),
            pending.map_or(&[], |own| &own.attempts),
        ))
    }

    /// Records the end of an attempt. `job` must be as it was during the attempt.
    pub(crate) fn record_attempt(&mut self, job: &Job, output: Option<&str>) -> RuleResult<()> {
        if !self.core.jobs.statistics.enabled {
            return Ok(());
        }
        let outcome = match output {
            Some(DAMAGED) => AttemptOutcome::Damaged,
            Some(HEARTBEAT_MISSED | TIMED_OUT) => AttemptOutcome::LeaseExpired,
            _ => AttemptOutcome::Failed,
        };
        let mut attempt =
            self.core.attempt(&job.delivery, outcome, output.map(error_in).as_deref(), self.now);
        attempt.step.clone_from(&job.failed_step);
        // A plain message that has just become a job may still have a change pending, which would overwrite this one.
        if !self.core.space_low && !self.core.histories.pending.contains_key(&job.delivery.sequence) {
            let attempts = extended(&self.history(&job.delivery)?, std::slice::from_ref(&attempt));
            self.put(JobKey::history(job.delivery.sequence), Some(JobValue::History(attempts.into())));
        }
        self.tally(job.queue.queue, Tally::Failed(job.delivery.message_id(), Box::new(attempt)));
        Ok(())
    }

    /// Copies the history of `job` to a new delivery of it, along with a failure count that marks it as
    /// having a history.
    pub(crate) fn copy_history(&mut self, job: &Job, copy: &mut Job) -> RuleResult<()> {
        let attempts = self.history(&job.delivery)?;
        if !attempts.is_empty() {
            copy.delivery.failure_count = job.delivery.failure_count.max(1);
            self.put(JobKey::history(copy.delivery.sequence), Some(JobValue::History(attempts.into())));
        }
        Ok(())
    }
}

/// Returns the error that a failure's JSON output describes: its summary, name, message, stack, code and causes, or
/// else the JSON.
pub(crate) fn error_in(output: &str) -> String {
    let parsed =
        Some(output).filter(|text| text.len() <= PARSED_BYTES_MAX).map(serde_json::from_str::<Value>);
    parsed
        .and_then(|value| describe(&value.ok()?))
        .unwrap_or_else(|| with_summary(truncated(output, PARSED_BYTES_MAX)).into_owned())
}

fn describe(error: &Value) -> Option<String> {
    let stack = text_of(&error["stack"]);
    // Only the stack distinguishes an exception without a message from other data that has a name.
    let Some(heading) = heading_of(error).filter(|_| message_of(error).is_some() || stack.is_some()) else {
        return ["error", "value"].into_iter().find_map(|name| describe(error.get(name)?));
    };
    let body = match stack {
        Some(stack) if stack.starts_with(&heading) => stack.to_owned(),
        Some(stack) => format!("{heading}\n{stack}"),
        None => heading,
    };
    let ending = code_and_causes(error);
    // An attempt keeps only the start of its error, so the stack makes room for the causes.
    let room = ERROR_BYTES_MAX - if ending.is_empty() { 0 } else { SUMMARY_BYTES_MAX + 1 + ending.len() };
    let kept = format!("{}{ending}", truncated(&body, room));
    Some(match summary(&format!("{body}{ending}")) {
        Some(summary) => headed(&summary, &kept),
        None => kept,
    })
}

fn text_of(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

fn message_of(error: &Value) -> Option<&str> {
    error.as_str().or_else(|| text_of(&error["message"]))
}

fn heading_of(error: &Value) -> Option<String> {
    match (text_of(&error["name"]), message_of(error)) {
        (Some(name), Some(message)) => Some(format!("{name}: {message}")),
        (name, message) => name.or(message).map(str::to_owned),
    }
}

/// Returns an error's `cause`, or the first of its `errors`. Those without a name are a validator's findings.
fn cause_of(error: &Value) -> Option<&Value> {
    // The TypeScript SDK stores this text in place of a cycle.
    let cause = error.get("cause").filter(|cause| !cause.is_null() && cause.as_str() != Some("[Circular]"));
    cause.or_else(|| error["errors"].get(0).filter(|first| first["name"].is_string()))
}

/// Returns the lines that follow an error's stack.
fn code_and_causes(error: &Value) -> String {
    let cause_lines =
        |cause: &Value| Some(format!("{CAUSE_LINE}{}{}", headline(&heading_of(cause)?), code_line(cause)));
    let causes: Vec<_> =
        std::iter::successors(cause_of(error), |cause| cause_of(cause)).filter_map(cause_lines).collect();
    let excess = causes.len().saturating_sub(CAUSES_KEPT);
    format!("{}{}", code_line(error), causes.iter().skip(excess).map(String::as_str).collect::<String>())
}

fn code_line(error: &Value) -> String {
    let code = match &error["code"] {
        Value::String(code) => code.clone(),
        Value::Number(code) => code.to_string(),
        _ => String::new(),
    };
    if is_code(&code) { format!("{CODE_LINE}{code}") } else { String::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_output_is_described_by_its_message_or_else_shown_as_json() {
        for (output, error) in [
            (r#""no route""#, "no route"),
            (r#"{"name":"TypeError","message":"x","stack":"TypeError: x\n at f"}"#, "TypeError: x\n at f"),
            (r#"{"error":{"message":"x","stack":"at f"}}"#, "x\nat f"),
            (r#"{"name":"AssertionError","message":"","stack":"at f"}"#, "AssertionError\nat f"),
            (r#"{"name":"ada"}"#, r#"{"name":"ada"}"#),
            (
                r#"{"error":"Traceback (most recent call last):\n  File \"a.py\"\nOSError"}"#,
                "OSError\nTraceback (most recent call last):\n  File \"a.py\"\nOSError",
            ),
            (
                r#"{"name":"error","message":"deadlock","code":"40P01","cause":"[Circular]"}"#,
                "error: deadlock [code 40P01]\nCode: 40P01",
            ),
            (
                r#"{"message":"no","cause":{"name":"AggregateError","errors":[{"name":"Error","message":"x","code":7}]}}"#,
                "no: (caused by Error: x [code 7])\nCaused by: AggregateError\nCaused by: Error: x\nCode: 7",
            ),
            (r#"{"name":"ZodError","message":"x","errors":[{"message":"Required"}]}"#, "ZodError: x"),
            (TIMED_OUT, "job timed out"),
            (r#"{"code":9007199254740993}"#, r#"{"code":9007199254740993}"#),
        ] {
            assert_eq!(error_in(output), error);
        }
    }

    #[test]
    fn the_innermost_cause_survives_a_long_stack_and_a_long_chain() {
        let root = serde_json::json!({ "message": "disk full" });
        let wrap = |cause: Value| serde_json::json!({ "message": "x".repeat(900), "cause": cause });
        let cause = (0..20).fold(root, |cause, _| wrap(cause));
        let output =
            serde_json::json!({ "message": "not saved", "stack": "    at f\n".repeat(900), "cause": cause });
        let error = error_in(&output.to_string());
        assert!(error.starts_with("not saved (caused by disk full)\n    at f"), "{error}");
        assert!(error.ends_with("\nCaused by: disk full") && error.len() <= ERROR_BYTES_MAX, "{error}");
    }
}
