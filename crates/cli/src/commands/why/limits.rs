//! Advice on named limits, holds and circuit breakers.

use millpond_client::diagnosis::{Diagnosis, MessageDiagnosis, MessageReason};
use millpond_client::jobs::{BreakerState, JobQueue, Jobs};

/// The names for the advised commands. An unknown one appears as a placeholder.
#[derive(Default)]
pub(super) struct Names<'a> {
    limit: Option<String>,
    held_group: Option<&'a str>,
    /// The group whose breaker to close. Without it, the command closes all.
    failing_group: Option<&'a str>,
    job: Option<&'a str>,
}

impl<'a> Names<'a> {
    /// Returns the names in a queue, which the user has given as `queue`.
    pub(super) fn of(queue: &str, found: &'a JobQueue) -> Self {
        // A queue's full name can be in another environment than the command's.
        let environment =
            queue.rsplitn(3, '/').nth(2).map(|name| format!("{name}/limits/")).unwrap_or_default();
        let status = &found.status;
        // Only the detail says which of several groups the reason is about.
        let held_group = status.held_groups.iter().map(|held| held.id.as_str()).find(|id| {
            status.why.reason != "group_held" || status.why.detail.contains(&format!("group {id} is held"))
        });
        let mut open = status.breakers.iter().filter(|own| own.state == BreakerState::Open);
        let is_meant = |id: &str| {
            status.why.reason != "breaker_open"
                || status.why.detail.contains(&format!("group {id} has been open"))
        };
        let breaker = open.find(|own| own.group_id.as_deref().is_none_or(is_meant));
        Self {
            failing_group: breaker.and_then(|own| own.group_id.as_deref()),
            limit: found.spec.limit.as_ref().map(|name| environment + name),
            held_group,
            ..Self::default()
        }
    }
}

/// Returns the advice for a reason, if it is one of this module's.
pub(super) fn advice(queue: &str, reason: &str, names: &Names<'_>) -> Option<String> {
    let limit = names.limit.as_deref().unwrap_or("LIMIT");
    let raise = format!("raise the limit with `millpond limit set {limit} COUNT/DURATION`");
    let close = format!(
        "`millpond job-queue close-breaker {queue}{}`",
        names.failing_group.map(group_flag).unwrap_or_default()
    );
    Some(match reason {
        "breaker_open" => {
            format!("jobs resume after a probe succeeds; if the cause is fixed, resume them now with {close}")
        }
        "breaker_recovering" => "wait: the queue returns to full speed by itself".to_owned(),
        "cost_too_high" => format!(
            "lower the job's cost with `millpond job update {queue} {} --cost N`, or {raise}",
            names.job.unwrap_or("JOB")
        ),
        "group_held" => format!(
            "wait, or end the hold with `millpond job-queue hold {queue}{} --clear`",
            group_flag(names.held_group.unwrap_or("GROUP"))
        ),
        "limit_full" => format!(
            "wait, or raise the limit with `millpond limit set {limit} --concurrency COUNT` or --group-concurrency; \
             `millpond limit show {limit}` lists the queues that share it"
        ),
        "limit_held" => {
            format!("wait, or end the hold with `millpond job-queue hold {queue} --limit --clear`")
        }
        "limit_reached" => {
            format!("wait, or {raise}; `millpond limit show {limit}` lists the queues that share it")
        }
        _ => return None,
    })
}

/// Returns ` --group ID` for a shell. Senders choose the ID, so it can have any character.
fn group_flag(id: &str) -> String {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || "-_.:@/".contains(character);
    match id.chars().all(is_plain) && !id.starts_with('-') {
        true => format!(" --group {id}"),
        false => format!(" --group='{}'", id.replace('\'', r"'\''")),
    }
}

/// Returns advice on what the queue's reason omits, such as one group's hold while the others run.
pub(super) fn pointers(queue: &str, found: &JobQueue, diagnosis: &Diagnosis) -> Vec<String> {
    let status = &found.status;
    let names = Names::of(queue, found);
    let conditions = [
        ("limit_held", "its limit is held", status.limit_held_until.is_some()),
        ("group_held", "a group is held", !status.held_groups.is_empty()),
        (
            "breaker_open",
            "a breaker is open",
            status.breakers.iter().any(|own| own.state == BreakerState::Open),
        ),
    ];
    let mut pointers = Vec::new();
    for (reason, fact, applies) in conditions {
        if applies && reason != status.why.reason {
            pointers.extend(advice(queue, reason, &names).map(|advice| format!("{fact}: {advice}")));
        }
    }
    // Only a note says that the failures look like an outage.
    if found.spec.circuit_breaker.is_none()
        && diagnosis.notes.iter().any(|note| note.starts_with("A circuit breaker"))
    {
        pointers.push(format!(
            "turn the breaker on with `millpond job-queue update {queue} --circuit-breaker true`"
        ));
    }
    pointers
}

/// Returns the advice for a job that its cost, a hold or a breaker keeps from starting, if the key may read them.
pub(super) async fn on_job(jobs: &Jobs, queue: &str, diagnosis: &MessageDiagnosis) -> Option<String> {
    let id = diagnosis.job_id.as_deref().filter(|_| diagnosis.reason == MessageReason::Ready)?;
    let found = jobs.get_queue(queue).await.ok()?;
    let job = jobs.get(queue, id).await.ok()?;
    let group = job.group.as_ref().map(|group| group.id.as_str());
    let mut names = Names { held_group: group, job: Some(id), ..Names::of(queue, &found) };
    let status = &found.status;
    let reason = if let (Some(limit), Some(cost)) = (&names.limit, job.settings.cost)
        && jobs.get_limit(limit).await.is_ok_and(|limit| cost > limit.settings.max)
    {
        "cost_too_high"
    } else if status.limit_held_until.is_some() {
        "limit_held"
    } else if status.held_groups.iter().any(|held| Some(held.id.as_str()) == group) {
        "group_held"
    } else {
        let mut open = status.breakers.iter().filter(|own| own.state == BreakerState::Open);
        let breaker = open.find(|own| own.group_id.is_none() || own.group_id.as_deref() == group)?;
        names.failing_group = breaker.group_id.as_deref();
        "breaker_open"
    };
    advice(queue, reason, &names)
}
