//! Draws debounced sends, and checks that the last one's payload reaches a job that has never started. That job then
//! runs as any other must.

pub(super) mod order;

use std::collections::BTreeSet;

use millpond_rules::id::LeaseGeneration;
use millpond_rules::job::{ExternalJob, JobState, NewJob, SentJob, Span};
use millpond_rules::queue::DeadReason;
use millpond_rules::time::Timestamp;
use millpond_rules::{Command, JobCommand};

use super::history::Commit;
use super::requests::{Call, Causes};
use super::stored::Job;
use super::workload::Workload;
use crate::auditor::{Verdict, demand};
use crate::driver::EventCounts;

impl Workload {
    /// Draws sends that share a key.
    pub(super) fn debounced_jobs(&mut self, now: Timestamp) -> Vec<NewJob> {
        let (key, count) =
            (self.maybe(400, Self::key).unwrap_or_else(|| "debounced".into()), self.one_of(&[1, 1, 3]));
        let draw = |_| {
            let (mut job, other, delay) =
                (NewJob::default(), self.job(now), self.one_of(&[0, 500, 10_000, 30_000]));
            (job.priority, job.group, job.options) = (other.priority, other.group, other.options);
            (job.key, job.data) = (Some(key.clone()), Some(self.text("\"debounced")));
            job.debounce_delay = Some(Span(delay));
            job.debounce_delay_max = self.maybe(400, |own| Span(delay + own.span(10).0));
            job
        };
        (0..count).map(draw).collect()
    }
}

fn last_debounced<'a>(queue: &'a str, jobs: &'a [NewJob]) -> Option<(&'a str, &'a NewJob)> {
    Some((queue, jobs.last().filter(|job| job.debounce_delay.is_some())?))
}

impl<'a> Causes<'a> {
    fn debounces_from_sql(&self) -> impl Iterator<Item = (&'a str, &'a NewJob)> {
        self.sql_commands().filter_map(|command| match command {
            ExternalJob::Send(queue, jobs) => last_debounced(queue, jobs),
            _ => None,
        })
    }

    /// Iterates over the last send of each debounced request, with its queue.
    fn debounces(&self) -> impl Iterator<Item = (&'a str, &'a NewJob)> {
        let by_api = self.commands().filter_map(|command| match command {
            JobCommand::Send(queue, jobs) => last_debounced(queue, jobs),
            _ => None,
        });
        by_api.chain(self.debounces_from_sql())
    }

    fn debounces_of(&self, queue: &str, key: Option<&str>) -> impl Iterator<Item = &'a NewJob> {
        self.debounces()
            .filter(move |(own, send)| *own == queue && send.key.as_deref() == key)
            .map(|(_, send)| send)
    }

    /// Returns whether an update or a debounced send may have changed a job. No send may replace one that has started.
    pub(super) fn updates(&self, old: &Job) -> bool {
        self.has_update()
            || old.is_replaceable() && self.debounces_of(&old.queue, old.row.key.as_deref()).next().is_some()
    }
}

impl Job {
    fn is_replaceable(&self) -> bool {
        self.delivery.lease_generation == LeaseGeneration::default()
            && self.row.debounced
            && self.row.root.is_none()
    }

    fn has_payload_of(&self, send: &NewJob) -> bool {
        Some(self.data()) == send.data.as_deref().map(str::as_bytes)
    }

    pub(super) fn is_refused(&self) -> bool {
        self.delivery.dead_letter.as_ref().is_some_and(|own| own.reason == DeadReason::Refused)
    }
}

/// The debounced payloads that have reached a job, or that another request may have replaced or deleted at once.
#[derive(Clone, Default)]
pub(super) struct Payloads(BTreeSet<Option<Box<str>>>);

impl Payloads {
    pub(super) fn committed(&mut self, commit: &Commit<'_>, coverage: &mut EventCounts) -> Verdict {
        let Commit { before, after, causes } = commit;
        for (queue, send) in causes.debounces() {
            let mut of_key = before
                .jobs
                .values()
                .filter(|job| *job.queue == *queue && job.row.key == send.key && job.is_replaceable());
            let is_contested = causes.wipes()
                || causes.commands().any(|own| matches!(own, JobCommand::Update(own, _) if **own == *queue))
                || causes.debounces_of(queue, send.key.as_deref()).count() > 1
                || of_key.any(|job| {
                    causes.redrives(job)
                        || causes.edits(job).next().is_some()
                        || causes.settlements(job).next().is_some()
                });
            let holder = after.jobs.values().find(|job| job.has_payload_of(send) && !job.is_refused());
            let is_new = (is_contested || holder.is_some()) && self.0.insert(send.data.clone());
            if let Some(job) = holder.filter(|_| is_new && !is_contested) {
                commit.check_debounce(send, job)?;
                *coverage.entry("debounced sends").or_default() +=
                    u64::from(before.jobs.contains_key(&job.order()));
            }
        }
        for (_, send) in causes.debounces_from_sql() {
            let is_payload = |data: &[u8]| Some(data) == send.data.as_deref().map(str::as_bytes);
            let is_job = after.jobs.values().any(|job| job.has_payload_of(send));
            // A send that its queue cannot take is kept as a refused message.
            let is_refused =
                !is_job && after.dump.messages.iter().any(|row| is_payload(row.content.data.held()));
            demand!(
                is_refused || self.0.contains(&send.data),
                "the last debounced payload from SQL is lost: {send:?}"
            );
            *coverage.entry("SQL debounces").or_default() += u64::from(is_job);
        }
        Ok(())
    }

    pub(super) fn check_response(&self, call: &Call, sent: &[SentJob]) -> Verdict {
        let Command::Job(JobCommand::Send(queue, jobs)) = &call.request else { return Ok(()) };
        let lost = last_debounced(queue, jobs).filter(|(_, send)| !self.0.contains(&send.data));
        demand!(lost.is_none(), "the last debounced payload is lost: {lost:?} returned {sent:?}");
        Ok(())
    }
}

impl Commit<'_> {
    /// Checks the job that has just received the payload of a send.
    fn check_debounce(&self, send: &NewJob, job: &Job) -> Verdict {
        let latest = send
            .debounce_delay_max
            .map_or(Timestamp::NEVER, |most| job.delivery.sent_at.plus(most.duration()));
        let start_at = self.after.now().plus(send.debounce_delay.unwrap_or_default().duration()).min(latest);
        let is_applied = job.row.debounced
            && job.row.start_at >= start_at
            && (job.delivery.priority, &job.row.group) == (send.priority, &send.group);
        demand!(is_applied, "a debounced send was applied in part: {send:?} left {job:?}");
        if self.before.jobs.contains_key(&job.order()) {
            demand!(job.row.start_at <= latest, "{send:?} deferred {job:?} beyond the longest delay");
            let [old, new] = [self.before, self.after].map(|own| own.queues[&job.queue].cancel_before);
            demand!(
                Some(job.order()) >= old.min(new),
                "an earlier cancel_all takes a debounced payload: {job:?}"
            );
        } else if self.before.sharing_key(job).eq(self.after.sharing_key(job)) {
            let waiting =
                self.after.sharing_key(job).filter(|own| own.state().is_queued()).last().filter(|own| {
                    own.state() == JobState::Created
                        && own.is_replaceable()
                        && !self.expires(own)
                        && !self.cancels_backlog(own)
                });
            demand!(waiting.is_none(), "a debounced send created {job:?} instead of replacing {waiting:?}");
        }
        Ok(())
    }
}
