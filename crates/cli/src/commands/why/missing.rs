//! Advice on the jobs that missing workers hold. Only the user can tell whether such a worker has exited.

use millpond_client::Client;
use millpond_client::jobs::WorkerState;

/// The maximum number of job IDs in one command.
const JOBS_NAMED_MAX: usize = 50;

/// Returns the advice for `worker_missing`, or `None` if the workers cannot be listed.
pub(super) async fn on_queue(client: &Client, queue: &str) -> Option<String> {
    let workers = client.jobs().list_workers(Some(queue)).await.ok()?;
    let (mut names, mut ids, mut held) = (Vec::new(), Vec::new(), 0_u64);
    for worker in workers.iter().filter(|worker| worker.state == WorkerState::Missing) {
        held += worker.queues.iter().map(|own| own.active_count).sum::<u64>();
        let before = ids.len();
        let jobs = worker.queues.iter().flat_map(|own| &own.jobs);
        ids.extend(jobs.take(JOBS_NAMED_MAX - before).map(|job| job.id.as_str()));
        if ids.len() > before {
            names.push(worker.name.as_str());
        }
    }
    if ids.is_empty() {
        return Some(format!("restart it, or start another, such as `millpond job work {queue} -- COMMAND`"));
    }
    let advice = release(queue, &names, &ids);
    Some(match held.saturating_sub(ids.len() as u64) {
        0 => advice,
        rest => format!("{advice}, then ask again for the other {rest}"),
    })
}

/// Returns the advice for an active job if its worker is missing. Only the server's sentence says so.
pub(super) fn on_job(queue: &str, id: &str, sentence: &str) -> Option<String> {
    let (name, _) = sentence.rsplit_once("; its worker ")?.1.split_once(" has not been seen since ")?;
    Some(release(queue, &[name], &[id]))
}

fn release(queue: &str, names: &[&str], ids: &[&str]) -> String {
    let condition = match names {
        [name] => format!("worker {name} has exited"),
        _ => format!("workers {} have exited", names.join(", ")),
    };
    let jobs = if ids.len() == 1 { "the job" } else { "the jobs" };
    format!(
        "if {condition}, return {jobs} to the queue with `millpond job release {queue} {}`",
        ids.join(" ")
    )
}
