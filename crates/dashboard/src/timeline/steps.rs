//! Turns a job's journal into rows.

use millpond_api::response::{Job, JobCall, JobStep, JobStepList, RunningStep, Time};
use millpond_api::time;
use millpond_api::words::{StepKind, StepState};
use uuid::Uuid;

use super::row::{Branch, Kind, Row, error_text, result_text};
use crate::api::{Api, with_query};
use crate::error::{Result, optional};
use crate::format::{counted, number};

/// The longest series of completed steps that is not folded.
const SERIES_MAX: usize = 30;
/// The steps that stay visible at each end of a folded series.
const SERIES_EDGE: usize = 6;

/// Reads all steps of the job with this API path.
pub(crate) async fn read(api: &Api, job: &str) -> Result<Vec<JobStep>> {
    let first = format!("{job}/steps");
    let mut path = first.clone();
    let mut steps = Vec::new();
    while let Some(page) = optional(api.get_as::<JobStepList>(&path).await)? {
        steps.extend(page.steps);
        if page.next_page_token.is_empty() {
            break;
        }
        path = with_query(&first, &[("page_token", &page.next_page_token)]);
    }
    Ok(steps)
}

/// Returns a row for each step. A signal that a wait has taken appears as that wait's result.
pub(super) fn rows(queue: &str, id: Uuid, steps: &[JobStep], job_end: Option<Time>) -> Vec<Row> {
    let shown = steps.iter().filter(|step| step.kind != StepKind::Signal || step.end_time.is_none());
    let with_children = |step: &JobStep| {
        let mut row = row(step, job_end);
        if let Some(call) = &step.call {
            row.page = Some(format!("queues/{queue}/jobs/{id}/steps/{}", step.number));
            row.note = [progress(call), row.note]
                .into_iter()
                .flatten()
                .reduce(|first, next| format!("{first} · {next}"));
            row.error.clone_from(&call.error);
            row.result = None;
            row.facts.extend((call.detached == Some(true)).then(|| "detached".to_owned()));
            row.branch = Some(Branch::Call { queue: queue.to_owned(), id, step: Box::new(step.clone()) });
        }
        row
    };
    shown.map(with_children).collect()
}

/// Returns a row for each step that the job's worker has reported as running, unless it has been stored since.
pub(super) fn running(job: &Job, stored: &[JobStep]) -> Vec<Row> {
    let has_ended = |running: &RunningStep| {
        stored.iter().any(|step| {
            (step.kind, &step.name, step.occurrence) == (StepKind::Run, &running.name, running.occurrence)
                && step.end_time >= Some(running.start_time)
        })
    };
    let row = |step: &RunningStep| Row {
        key: format!("running {} {}", step.occurrence, step.name),
        is_work: true,
        ..Row::new(Kind::Step, numbered(&step.name, step.occurrence), "active", step.start_time, None)
    };
    job.running_steps.iter().flatten().filter(|step| !has_ended(step)).map(row).collect()
}

fn numbered(name: &str, occurrence: u32) -> String {
    if occurrence > 1 { format!("{name} #{occurrence}") } else { name.to_owned() }
}

fn progress(call: &JobCall) -> Option<String> {
    let mut text = format!("{} of {} completed", number(call.completed.into()), number(call.total.into()));
    if call.failed > 0 {
        text += &format!(", {} unsuccessful", number(call.failed.into()));
    }
    (call.total != 1).then_some(text)
}

fn row(step: &JobStep, job_end: Option<Time>) -> Row {
    let (kind, deadline) = match step.kind {
        StepKind::Run => (Kind::Step, "next try at"),
        StepKind::Sleep => (Kind::Sleep, "until"),
        StepKind::Wait => (Kind::Wait, "times out at"),
        StepKind::Call => (Kind::Call, "times out at"),
        StepKind::Signal => (Kind::Signal, "until"),
    };
    let name = numbered(&step.name, step.occurrence);
    let (state, remark) = state(step, job_end.is_some());
    let end = if kind == Kind::Signal { Some(step.start_time) } else { step.end_time.or(job_end) };
    let is_pending = step.state == StepState::Pending && job_end.is_none();
    let tries = step.tries.map(|tries| format!("try {tries}"));
    let optional = (step.optional == Some(true)).then(|| "optional since a retry".to_owned());
    // A superseded wait is repeated as another step.
    let is_current = kind != Kind::Signal && !(kind == Kind::Wait && step.superseded == Some(true));
    Row {
        number: is_current.then_some(step.number),
        remark,
        is_work: kind == Kind::Step,
        note: step.deadline.filter(|_| is_pending).map(|at| format!("{deadline} {}", time::render(at.0))),
        facts: tries.into_iter().chain(optional).collect(),
        error: step.error.as_ref().map(error_text),
        result: step.result.as_ref().map(result_text),
        ..Row::new(kind, name, state, step.start_time, end)
    }
}

/// Returns a step's state, and what later runs do about it.
fn state(step: &JobStep, job_has_ended: bool) -> (&'static str, Option<&'static str>) {
    let is_superseded = step.superseded == Some(true);
    match (step.state, step.kind) {
        (StepState::Pending, StepKind::Run) if job_has_ended => ("failed", Some("Not retried")),
        (StepState::Pending, StepKind::Run) => ("retrying", None),
        (StepState::Pending, StepKind::Signal) if step.refused == Some(true) => {
            ("not_received", Some("Refused"))
        }
        (StepState::Pending, StepKind::Signal) => ("not_received", None),
        (StepState::Pending, _) if job_has_ended => ("unfinished", None),
        (StepState::Pending, StepKind::Sleep) => ("sleeping", None),
        (StepState::Pending, _) => ("waiting", None),
        (StepState::Failed, _) if step.is_final == Some(true) => ("failed", Some("Final")),
        (StepState::Failed, _) if is_superseded => ("failed", Some("Retryable")),
        (StepState::Failed, StepKind::Run) => ("failed", Some("Caught")),
        (state, _) => {
            (state.word(), (is_superseded && state != StepState::Cancelled).then_some("Superseded"))
        }
    }
}

/// Replaces the middle of each long series of completed steps with a row that links to the whole `page`.
pub(super) fn fold(rows: Vec<Row>, page: &str) -> Vec<Row> {
    // A step with several tries stays, because a new attempt can begin with it.
    let is_plain = |row: &Row| row.state == "completed" && row.facts.is_empty();
    let mut kept = Vec::new();
    let mut rows = rows.into_iter().peekable();
    while rows.peek().is_some() {
        let mut series: Vec<_> = std::iter::from_fn(|| rows.next_if(is_plain)).collect();
        if series.len() > SERIES_MAX {
            let middle: Vec<_> = series.drain(SERIES_EDGE..series.len() - SERIES_EDGE).collect();
            let end = middle.iter().filter_map(|row| row.end).max();
            let name = counted(middle.len() as u64, "more step");
            let mut folded = Row::new(Kind::Folded, name, "completed", middle[0].start, end);
            folded.page = Some(page.to_owned());
            folded.is_work = middle.iter().all(|row| row.is_work);
            series.insert(SERIES_EDGE, folded);
        }
        kept.extend(series.into_iter().chain(rows.next()));
    }
    kept
}
