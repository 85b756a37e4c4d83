//! The job-only flags of `millpond queue create` and `update`, which turn them into the `job-queue` commands.

use crate::commands::job::options::{self, Options};
use crate::commands::job_queue::Limits;
use crate::exit::{Failure, Outcome};
use crate::value::Assignment;

/// The flags that the job API does not have.
pub(super) const MESSAGE_API_ONLY: [&str; 5] =
    ["--label", "--unlabel", "--display-name", "--etag", "--validate-only"];

/// Returns the first `--set` or `--unset` of a field that only job queues have, as it was given.
pub(super) fn job_only<'a>(mut assignments: impl Iterator<Item = &'a Assignment>) -> Option<String> {
    let is_job_only = |field: &str| {
        options::QUEUE_FLAGS.contains(&field) || (field != "retention" && options::FIELDS.contains(&field))
    };
    assignments.find(|assignment| is_job_only(assignment.field())).map(flag)
}

fn flag(assignment: &Assignment) -> String {
    format!("--{} {}", if assignment.value.is_some() { "set" } else { "unset" }, assignment.path.join("."))
}

/// Converts `--set` and `--unset` to the options and limits of a job queue.
pub(super) fn convert<'a>(
    assignments: impl Iterator<Item = &'a Assignment>,
    limits: &Limits,
) -> Outcome<(Options, Limits)> {
    let (mut options, mut limits) = (Options::default(), limits.clone());
    for assignment in assignments {
        let field = assignment.path.join(".");
        let text = assignment
            .value
            .as_ref()
            .map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        let added = match field.as_str() {
            "concurrency_max" => limits.set_concurrency_max(text.as_deref()),
            _ => options.add(&field, text.as_deref()),
        };
        added
            .map_err(|why| Failure::usage(format!("cannot use {} for a job queue", flag(assignment)), why))?;
    }
    Ok((options, limits))
}
