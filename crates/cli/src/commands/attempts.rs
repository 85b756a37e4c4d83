//! Prints the attempts of a message or job. Errors come from workers, so every line is made safe for a terminal.

use millpond_client::diagnosis::Attempt;

use crate::output::{safe, when};

/// Returns `text` followed by each attempt and its error.
pub(super) fn append(mut text: String, attempts: &[Attempt]) -> String {
    for attempt in attempts {
        let Attempt { number, queue, .. } = attempt;
        let worker = attempt.worker.as_ref().map(|name| format!(" on worker {name}")).unwrap_or_default();
        let step = attempt.step.as_ref().map(|name| format!(" in step {name:?}")).unwrap_or_default();
        let heading = format!(
            "attempt {number} in {queue}: {}{step} at {}{worker}",
            outcome(attempt),
            when(attempt.end_time)
        );
        text += &format!("\n{}", safe(&heading));
        if let Some(error) = &attempt.error {
            text += &format!("\n{}", indented(error));
        }
    }
    text
}

/// Returns the first line of the last attempt's error, or how that attempt ended if it has none.
pub(super) fn last_error(attempts: &[Attempt]) -> Option<String> {
    let last = attempts.last()?;
    let summary = last.error.as_deref().and_then(|error| error.lines().next());
    Some(summary.map_or_else(|| format!("({})", outcome(last)), str::to_owned))
}

/// Returns an error with its lines indented, so that none can pass for a line of the command's own.
pub(super) fn indented(error: &str) -> String {
    error.lines().map(|line| format!("    {}", safe(line))).collect::<Vec<_>>().join("\n")
}

fn outcome(attempt: &Attempt) -> String {
    attempt.outcome.as_str().replace('_', " ")
}
