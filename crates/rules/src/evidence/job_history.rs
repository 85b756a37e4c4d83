//! Reads histories, and writes those of jobs. A job's rules can wait for a read, so its history changes in the same
//! commit as the job.

use serde_json::Value;

use crate::apply::Step;
use crate::evidence::{Attempt, AttemptOutcome, extended, with_summary};
use crate::job::due::{DAMAGED, HEARTBEAT_MISSED, TIMED_OUT};
use crate::job::transaction::{Job, Tally, Transaction};
use crate::job::{JobKey, JobValue};
use crate::queue::DeliveryRow;

/// The largest output that is searched for a message. One output can fail 1,000 jobs.
const PARSED_BYTES_MAX: usize = 64 * 1024;

impl Transaction<'_> {
    /// Returns a delivery's history, including changes that wait for a read.
    pub(crate) fn history(&mut self, row: &DeliveryRow) -> Step<Vec<Attempt>> {
        if !self.core.may_have_history(row) {
            return Ok(Vec::new());
        }
        let pending = self.core.histories.pending.get(&row.sequence);
        let stored = self.get(&JobKey::history(pending.map_or(row.sequence, |own| own.source)))?;
        Ok(extended(
            stored.as_ref().map_or(&[], JobValue::attempts),
            pending.map_or(&[], |own| &own.attempts),
        ))
    }

    /// Records the end of an attempt. `job` must be as it was during the attempt.
    pub(crate) fn record_attempt(&mut self, job: &Job, output: Option<&str>) -> Step<()> {
        if !self.core.jobs.statistics.enabled {
            return Ok(());
        }
        let outcome = match output {
            Some(DAMAGED) => AttemptOutcome::Damaged,
            Some(HEARTBEAT_MISSED | TIMED_OUT) => AttemptOutcome::LeaseExpired,
            _ => AttemptOutcome::Failed,
        };
        let attempt = self.core.attempt(&job.delivery, outcome, output.map(error_in).as_deref(), self.now);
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
    pub(crate) fn copy_history(&mut self, job: &Job, copy: &mut Job) -> Step<()> {
        let attempts = self.history(&job.delivery)?;
        if !attempts.is_empty() {
            copy.delivery.failure_count = job.delivery.failure_count.max(1);
            self.put(JobKey::history(copy.delivery.sequence), Some(JobValue::History(attempts.into())));
        }
        Ok(())
    }
}

/// Returns the error that a failure's JSON output describes: its name, message and stack, or else the JSON.
pub(crate) fn error_in(output: &str) -> String {
    let parsed =
        Some(output).filter(|text| text.len() <= PARSED_BYTES_MAX).map(serde_json::from_str::<Value>);
    parsed.and_then(|value| describe(&value.ok()?)).unwrap_or_else(|| output.to_owned())
}

fn describe(value: &Value) -> Option<String> {
    let text = |name| value.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
    let heading = match (text("name"), value.as_str().or_else(|| text("message")).map(with_summary)) {
        (Some(name), Some(message)) => format!("{name}: {message}"),
        (None, Some(message)) => message.into_owned(),
        // Only the stack distinguishes an exception without a message from other data that has a name.
        (Some(name), None) if text("stack").is_some() => name.to_owned(),
        (_, None) => return ["error", "value"].into_iter().find_map(|name| describe(value.get(name)?)),
    };
    Some(match text("stack") {
        Some(stack) if stack.starts_with(&heading) => stack.to_owned(),
        Some(stack) => format!("{heading}\n{stack}"),
        None => heading,
    })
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
            (TIMED_OUT, "job timed out"),
            (r#"{"code":9007199254740993}"#, r#"{"code":9007199254740993}"#),
        ] {
            assert_eq!(error_in(output), error);
        }
    }
}
