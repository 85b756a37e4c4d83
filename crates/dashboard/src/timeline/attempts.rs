//! The top level of a timeline: a job's attempts, each with the steps that began in it.
//!
//! The server keeps the start of an attempt's last run only, so one that was suspended starts with its first step.

use millpond_api::response::{Attempt, Job, Time};
use millpond_api::time;
use millpond_api::words::JobState;

use super::row::{Kind, Row};
use crate::format::counted;
use crate::job::{attempts_used, status_of};

/// Returns the rows of a job's attempts, with its steps between them.
pub(super) fn around(job: &Job, mut steps: Vec<Row>) -> Vec<Row> {
    let attempts = job.attempts.as_deref().unwrap_or_default();
    let mut rows = Vec::new();
    for attempt in attempts {
        let within = steps.extract_if(.., |step| step.start <= attempt.end_time).collect();
        let mut row = unsuccessful(job, attempt);
        row.is_unfolded =
            Some(attempt) == attempts.last() && attempt.step.is_none() && job.state != JobState::Completed;
        append(&mut rows, row, within);
    }
    let created = job.source.as_ref().map_or(job.create_time, |source| source.create_time);
    if job.state != JobState::Failed || attempts.is_empty() || !steps.is_empty() {
        let since = attempts.last().map_or(job.create_time, |attempt| attempt.end_time);
        append(&mut rows, latest(job, since, first_start(&steps)), steps);
    }
    let lacks_first = attempts.first().is_some_and(|attempt| attempt.number > 1);
    if let Some(first) = rows.first().filter(|first| first.start > created) {
        let name = match &job.source {
            Some(source) => format!("Created in {}", source.queue),
            None if lacks_first => "Earlier attempts".to_owned(),
            None => "Queued".to_owned(),
        };
        rows.insert(0, Row::new(Kind::Idle, name, "", created, Some(first.start)));
    }
    rows
}

/// Returns when the handler began these steps. A signal can arrive before it does.
fn first_start(steps: &[Row]) -> Option<Time> {
    steps.iter().filter(|step| step.kind != Kind::Signal).map(|step| step.start).min()
}

fn append(rows: &mut Vec<Row>, mut row: Row, steps: Vec<Row>) {
    row.start = first_start(&steps).unwrap_or(row.start).min(row.start);
    row.is_work =
        row.kind == Kind::Attempt && steps.is_empty() && !matches!(row.state, "waiting" | "deferred");
    rows.push(row);
    rows.extend(steps.into_iter().map(|step| Row { depth: 1, ..step }));
}

fn unsuccessful(job: &Job, attempt: &Attempt) -> Row {
    let name = format!("Attempt {}", attempt.number);
    let mut row =
        Row::new(Kind::Attempt, name, attempt.outcome.word(), attempt.start_time, Some(attempt.end_time));
    row.key = attempt.end_time.0.to_string();
    row.note = attempt.step.as_ref().map(|step| format!("in step {step}"));
    row.facts.extend(attempt.worker.as_ref().map(|worker| format!("on {worker}")));
    row.facts.extend((attempt.queue != job.queue).then(|| format!("in {}", attempt.queue)));
    row.error.clone_from(&attempt.error);
    row
}

/// Returns the row for the time `since` the last unsuccessful attempt.
fn latest(job: &Job, since: Time, first_step: Option<Time>) -> Row {
    let status = status_of(job);
    let attempt = |number: u32, start| {
        Row::new(Kind::Attempt, format!("Attempt {number}"), status, start, job.finish_time)
    };
    let last_failed = job.attempts.iter().flatten().last().map_or(0, |attempt| attempt.number);
    let used = attempts_used(job);
    let has_run = matches!(job.state, JobState::Active | JobState::Completed)
        || job.finish_time.is_some() && used > last_failed;
    if let Some(start) = job.start_time.filter(|_| has_run) {
        let mut row = attempt(used, start);
        row.facts.extend(job.worker.as_ref().map(|worker| format!("on {worker}")));
        row.is_unfolded = job.state == JobState::Active && first_step.is_none();
        return row;
    }
    if first_step.is_some() || job.waiting_for.is_some() {
        return attempt(used + 1, first_step.unwrap_or(since));
    }
    if job.finish_time.is_some() {
        return Row::new(Kind::Idle, "Queued".to_owned(), status, since, job.finish_time);
    }
    let note = match job.batch_id {
        Some(_) if job.blocked => "After its batch".to_owned(),
        None if job.blocked => format!("After {}", counted(job.pending_dependencies.into(), "parent")),
        _ => format!("From {}", time::render(job.start_at.0)),
    };
    Row { note: Some(note), ..Row::new(Kind::Idle, "Next attempt".to_owned(), status, since, None) }
}
