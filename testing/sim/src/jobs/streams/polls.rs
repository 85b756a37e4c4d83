//! The viewers' long polls, and the job to which each viewer's ID leads.

use millpond_rules::job::{JobId, JobState, JobValue, Span};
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

/// Returns a job, or its last heir.
fn heir(stored: &Stored, id: JobId) -> Option<&Job> {
    let next = |job: &&Job| stored.find(QUEUE, job.row.redriven_as()?.id);
    let linked = std::iter::successors(stored.find(QUEUE, id), next).last();
    if linked.is_some_and(|job| job.row.redriven_as().is_none()) {
        return linked;
    }
    let is_heir = |job: &&Job| {
        *job.queue == *QUEUE
            && job.row.sent_as.as_ref().is_some_and(|first| first.id == id)
            && job.row.redriven_as().is_none()
            && Some(job.order()) > linked.map(Job::order)
    };
    stored.jobs.values().rfind(is_heir).or(linked)
}

/// Returns the hour in which another job last took the payload of a debounced send, and that job.
fn merge(stored: &Stored, id: JobId) -> Option<(i64, JobId)> {
    let prefix = format!("{:08x}/merged/", stored.queues.get(QUEUE)?.queue.0);
    stored.entries.iter().rev().find_map(|(key, value)| {
        let JobValue::Edge(_, job) = value else { return None };
        let hour = key.strip_prefix(&prefix)?.strip_suffix(&format!("/{id}"))?;
        Some((i64::from_str_radix(hour, 16).ok()?, *job))
    })
}

fn superseding<'a>(stored: &'a Stored, job: &Job) -> Option<&'a Job> {
    let key = format!("{:08x}/output/{:012x}", job.delivery.queue.0, job.order().0);
    let JobValue::Text(output) = stored.entries.get(&*key)? else { return None };
    let ids = (1..=IDS).map(|id| JobId(id.into()));
    let id =
        ids.chain(stored.jobs.values().map(|job| job.row.id)).find(|id| output.contains(&id.to_string()))?;
    let is_reused = stored.find(QUEUE, id).is_some_and(|other| other.delivery.sent_at > job.delivery.due_at);
    heir(stored, id).filter(|next| !is_reused && next.order() > job.order())
}

fn followed(stored: &Stored, id: JobId) -> Option<&Job> {
    let mut job = heir(stored, id).or_else(|| heir(stored, merge(stored, id)?.1))?;
    while job.state() == JobState::Cancelled && job.row.gave_way {
        job = superseding(stored, job)?;
    }
    job.row.redriven_as().is_none().then_some(job)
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
            let ticket = self.driver.submit(Command::Job(JobCommand::Follow(jobs, Span::seconds(20))));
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
            let awaited = followed(before, viewer.id).and_then(|job| self.stored.jobs.get(&job.order()));
            if awaited.is_some_and(|job| job.state() <= JobState::Active)
                && awaited != followed(&self.stored, viewer.id)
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
            // A merge is remembered until the end of the next hour.
            let is_old = |(hour, _)| hour + 1 < now.as_millis() / HOUR_MILLIS;
            if heir(&self.stored, viewer.id).is_none() && merge(&self.stored, viewer.id).is_some_and(is_old) {
                continue;
            }
            let job = followed(&self.stored, viewer.id);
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
