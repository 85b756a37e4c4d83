//! The viewers' long polls, and the job to which each viewer's ID leads.

use millpond_rules::id::Sequence;
use millpond_rules::job::{JobId, JobIdentity, JobState, JobValue, Span};
use millpond_rules::time::Timestamp;
use millpond_rules::{Command, JobCommand, JobOutcome, Outcome};
use millpond_runtime::environment::Ticket;

use super::operators::IDS;
use super::viewer::Viewer;
use super::{QUEUE, World};
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::Simulation;
use crate::jobs::stored::{Job, Stored};

/// The number of viewers, which is the lowest limit on waiting callers.
pub(super) const VIEWERS: u128 = 3;
/// The number of polls within which a viewer must catch up.
const POLLS_MAX: usize = 10;
const HOUR_MILLIS: i64 = 3_600_000;

/// Returns the newest job that continues any job with this ID.
fn newest_heir(stored: &Stored, id: JobId) -> Option<&Job> {
    stored.jobs.values().rfind(|job| {
        *job.queue == *QUEUE
            && job.row.sent_as.as_ref().is_some_and(|first| first.id == id)
            && job.row.redriven_as().is_none()
    })
}

fn first_order(job: &Job) -> Sequence {
    job.row.sent_order.unwrap_or(job.order())
}

/// Returns a job, or its last heir.
fn after_redrives<'a>(stored: &'a Stored, job: &'a Job, now: Timestamp) -> Option<&'a Job> {
    let next = |job: &&Job| stored.find(QUEUE, job.row.redriven_as()?.id);
    let first_id = job.row.sent_as.as_ref().map_or(job.row.id, |first| first.id);
    let linked = std::iter::successors(Some(job), next).find(|job| job.row.redriven_as().is_none());
    linked
        .or_else(|| newest_heir(stored, first_id).filter(|heir| first_order(heir) == first_order(job)))
        .or_else(|| {
            let from = format!("{first_id}/{:012x}", first_order(job).0);
            successor(stored, forward(stored, "replaced", &from, now)?, now)
        })
}

/// Returns the target of a forward, which lasts until the end of the next hour.
fn forward(stored: &Stored, kind: &str, from: &str, now: Timestamp) -> Option<JobIdentity> {
    let queue = stored.queues.get(QUEUE)?.queue.0;
    let hour = now.as_millis() / HOUR_MILLIS;
    [hour, hour - 1].into_iter().find_map(|hour| {
        match stored.entries.get(&*format!("{queue:08x}/{kind}/{hour:012x}/{from}"))? {
            JobValue::Forward(job) => Some(*job),
            _ => None,
        }
    })
}

/// Finds a successor by its order, which no other job can have.
fn successor(stored: &Stored, JobIdentity { id, order }: JobIdentity, now: Timestamp) -> Option<&Job> {
    if let Some(job) = stored.jobs.get(&order) {
        return after_redrives(stored, job, now);
    }
    match forward(stored, "replaced", &format!("{id}/{:012x}", order.0), now) {
        Some(next) => successor(stored, next, now),
        None => newest_heir(stored, id).filter(|heir| first_order(heir) == order),
    }
}

fn replacement(job: &Job) -> Option<JobIdentity> {
    job.row.gave_way_to.as_deref().copied().filter(|_| job.state() == JobState::Cancelled)
}

fn followed(stored: &Stored, id: JobId, now: Timestamp) -> Option<&Job> {
    let mut job = if let Some(job) = stored.find(QUEUE, id) {
        after_redrives(stored, job, now)?
    } else {
        let forwards = ["merged", "replaced"].map(|kind| forward(stored, kind, &id.to_string(), now));
        let heir = newest_heir(stored, id);
        match forwards.into_iter().flatten().max_by_key(|next| next.order) {
            Some(next) if Some(next.order) > heir.map(first_order) => successor(stored, next, now)?,
            _ => heir?,
        }
    };
    while let Some(next) = replacement(job) {
        job = successor(stored, next, now)?;
    }
    Some(job)
}

/// Checks that a job gives way only to one of its key, and still leads to an unfinished one once it is deleted.
pub(super) fn check_replacements(before: &Stored, after: &Stored) -> Verdict {
    for job in before.jobs.values() {
        let Some(next) = replacement(job) else { continue };
        let Some(other) = after.jobs.get(&next.order) else { continue };
        demand!((other.row.id, &other.row.key) == (next.id, &job.row.key), "{job:?} gave way to {other:?}");
        let own = JobIdentity { id: job.row.id, order: job.order() };
        let was_unfinished = before.jobs.get(&next.order).is_some_and(|was| was.state() <= JobState::Active);
        if was_unfinished && other.delivery.expires_at > after.now() {
            demand!(successor(after, own, after.now()).is_some(), "{job:?} no longer leads to {other:?}");
        }
    }
    Ok(())
}

impl World {
    pub(super) fn vary_viewers(&mut self) {
        for viewer in &mut self.viewers {
            let random = &mut self.driver.streams.workload;
            if random.chance(if viewer.has_ended() { 100 } else { 20 }) {
                *viewer = Viewer::new(JobId(random.between(1, IDS).into()));
            } else if random.chance(100) {
                viewer.rewind(random);
                self.driver.note("reconnections");
            }
        }
    }

    pub(super) fn poll(&mut self, is_chosen: impl Fn(&Viewer) -> bool) {
        let mut viewers: Vec<_> = self.viewers.extract_if(.., |viewer| is_chosen(viewer)).collect();
        if !viewers.is_empty() {
            let jobs = viewers.iter_mut().map(Viewer::follow).collect();
            let ticket =
                self.driver.submit(Command::Job(JobCommand::Follow { jobs, wait: Span::seconds(20) }));
            self.polls.insert(ticket, viewers);
        }
    }

    pub(super) fn polled(&mut self, ticket: Ticket, outcome: Outcome) -> Verdict {
        let mut viewers = self.driver.end_call(&mut self.polls, ticket, &outcome)?;
        let Outcome::Job(JobOutcome::Followed(news)) = outcome else {
            return Err(Breach(format!("a poll returned {outcome:?}")));
        };
        for (index, news) in news {
            viewers[index].receive(news, &mut self.driver)?;
        }
        self.viewers.append(&mut viewers);
        Ok(())
    }

    pub(super) fn redirect_viewers(&mut self, before: &Stored) {
        for viewer in self.polls.values_mut().flatten() {
            let awaited =
                followed(before, viewer.id, before.now()).and_then(|job| self.stored.jobs.get(&job.order()));
            if awaited.is_some_and(|job| job.state() <= JobState::Active)
                && awaited != followed(&self.stored, viewer.id, self.stored.now())
            {
                viewer.redirect();
            }
        }
    }

    /// Checks every viewer once it waits or has ended. The clock stands still, so no timeout hides a missed wake-up.
    pub(super) fn check_viewers(&mut self) -> Verdict {
        self.stop_faults()?;
        let now = self.run_until_idle()?;
        self.poll(|_| true);
        for count in 0.. {
            self.run_until_idle()?;
            if self.viewers.iter().all(Viewer::has_ended) {
                break;
            }
            demand!(count < POLLS_MAX, "the viewers never catch up");
            self.poll(|viewer| !viewer.has_ended());
        }
        // Until an expired job is swept, new polls miss it while earlier ones still wait on it.
        if self.stored.jobs.values().any(|job| job.lease().is_none() && job.delivery.expires_at <= now) {
            return Ok(());
        }
        for viewer in self.polls.values().flatten().chain(&self.viewers) {
            let job = followed(&self.stored, viewer.id, now);
            // The end of a forward wakes no viewer.
            if job != followed(&self.stored, viewer.id, self.stored.now()) {
                continue;
            }
            viewer.check(job, &self.stored, &self.model)?;
            if let Some(other) = job.filter(|job| job.row.id != viewer.id) {
                self.driver.note(if other.row.sent_as.is_some() {
                    "followed redrives"
                } else {
                    "followed debounces"
                });
            }
        }
        Ok(())
    }
}
