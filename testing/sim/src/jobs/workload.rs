//! Chooses the next request of a client or worker.

use std::collections::BTreeMap;

use millpond_rules::command::WaiterId;
use millpond_rules::job::{
    AddMembers, JobAction, JobId, JobQueueChange, JobState, JobTarget, JobValue, JobView, NewReport, Policy,
    RateLimit, Redrive, Relation, SettleJobs, StartTime, Supervise,
};
use millpond_rules::queue::spec::{AtLimit, AttemptLimit, Counted, Gone, QueueSpec};
use millpond_rules::queue::{CreateQueue, DeleteQueue, Lease, LeaseRef, Send};
use millpond_rules::time::Timestamp;
use millpond_rules::topic::Reading;
use millpond_rules::{Command, JobCommand};

use super::blocked_flows::{overview, waiting_children};
use super::commands::{EVENTS, FIRST_FRESH_ID, GROUPS, SCHEDULES, TIER, is_reused};
use super::debounces::order::Repeats;
use super::stored::{Job, Stored};
use crate::auditor::{Verdict, demand};
use crate::random::Random;

pub(super) const QUEUES: [&str; 3] = ["q", "q-1", "q2"];
/// A plain queue whose dead letters move to the first job queue.
pub(super) const PLAIN: &str = "plain";

/// A lease that a worker believes it holds.
#[derive(Clone, Debug)]
pub(super) struct Held {
    pub(super) queue: Box<str>,
    pub(super) id: JobId,
    pub(super) retry_count: u32,
    pub(super) lease: LeaseRef,
}

pub(super) struct Workload {
    pub(super) random: Random,
    /// The number of unique values drawn so far.
    pub(super) drawn: u128,
    /// The limit that every fetch states, so that it must hold at all times.
    pub(super) group_limit: Option<u32>,
    pub(super) held: Vec<Held>,
    /// Whether the run has fair queues and debounced sends.
    pub(super) has_tenants: bool,
    pub(super) repeats: Repeats,
    has_batches: bool,
    /// The last jobs that a member added, and their batch.
    pub(super) last_addition: Option<(JobId, Box<AddMembers>)>,
}

pub(super) fn settlement(action: JobAction, jobs: Vec<JobTarget>) -> SettleJobs {
    let mut settle = SettleJobs::default();
    (settle.action, settle.jobs) = (action, jobs);
    settle
}

pub(super) fn target(id: JobId) -> JobTarget {
    let mut target = JobTarget::default();
    target.id = id;
    target
}

pub(super) fn delete_queue(name: &str, force: bool) -> Command {
    let delete =
        DeleteQueue { name: name.into(), etag: None, allow_missing: true, force, validate_only: false };
    Command::DeleteQueue(delete)
}

impl Workload {
    pub(super) fn new(mut random: Random) -> Self {
        let group_limit = random.chance(700).then(|| random.count(1, 2));
        let (has_tenants, has_batches) = (random.chance(500), random.chance(500));
        Self {
            random,
            drawn: FIRST_FRESH_ID,
            group_limit,
            held: Vec::new(),
            has_tenants,
            has_batches,
            repeats: Repeats::default(),
            last_addition: None,
        }
    }

    pub(super) fn set_up(&mut self) -> Vec<Command> {
        QUEUES.iter().map(|name| Command::Job(self.create(name))).collect()
    }

    fn create(&mut self, name: &str) -> JobCommand {
        let is_fair = self.has_tenants && name == QUEUES[0];
        let policy = if is_fair { Policy::Standard } else { self.one_of(&Policy::ALL) };
        JobCommand::CreateQueue { queue: name.into(), policy, settings: self.queue_change(is_fair) }
    }

    fn queue_change(&mut self, is_fair: bool) -> Box<JobQueueChange> {
        let mut change = Box::<JobQueueChange>::default();
        change.options = self.options(800);
        change.rate_limit = self.maybe(300, |own| own.rate_limit(5));
        change.group_rate_limit = self.maybe(500, |own| own.rate_limit(2));
        if is_fair {
            change.fair = Some(true);
            change.tier_weights = self.maybe(800, |own| [(TIER.into(), own.random.count(2, 3))].into());
        }
        change
    }

    fn rate_limit(&mut self, most: u32) -> Option<RateLimit> {
        self.maybe(800, |own| RateLimit { max: own.random.count(1, most), per: own.span(20) })
    }

    pub(super) fn hold(&mut self, request: &Command, jobs: &[JobView]) {
        let Command::Job(JobCommand::Fetch(queue, _)) = request else { return };
        self.held.extend(jobs.iter().map(|job| Held {
            queue: queue.clone(),
            id: job.row.id,
            retry_count: job.retry_count(),
            lease: job.lease(),
        }));
    }

    /// Picks a lease, usually a recent one. Sometimes the worker keeps it, and later uses a stale fence.
    pub(super) fn pick_held(&mut self) -> Option<Held> {
        let last = self.held.len().checked_sub(1)?;
        let first = if self.random.chance(850) { last.saturating_sub(2) } else { 0 };
        let index = self.random.size(first, last);
        Some(if self.random.chance(200) { self.held[index].clone() } else { self.held.remove(index) })
    }

    /// Picks a few jobs of a queue.
    pub(super) fn pick_ids(
        &mut self,
        stored: &Stored,
        queue: &str,
        wanted: impl Fn(&Job) -> bool,
    ) -> Vec<JobId> {
        let jobs = stored.jobs.values().filter(|job| *job.queue == *queue && wanted(job));
        let ids: Vec<JobId> = jobs.map(|job| job.row.id).collect();
        (0..self.random.size(1, 3)).map(|_| self.random.pick(&ids).copied().unwrap_or_default()).collect()
    }

    pub(super) fn request(&mut self, stored: &Stored, now: Timestamp) -> Command {
        let queue = self.queue();
        if !stored.queues.contains_key(&*queue) && self.random.chance(500) {
            return Command::Job(self.create(&queue));
        }
        // The dead letter of a parent rarely waits for long.
        let is_of_parent = |copy: &Job| stored.source_of(copy).is_some_and(|source| source.row.blocking);
        if stored.jobs.values().any(|copy| copy.state().is_queued() && is_of_parent(copy))
            && self.random.chance(300)
            && let Some(command) = self.pursue_failure(stored)
        {
            return Command::Job(command);
        }
        // Nor does a flow stay blocked for long.
        let has_blocked_flow = stored.jobs.values().any(|job| waiting_children(stored, job).next().is_some());
        if self.random.chance(if has_blocked_flow { 100 } else { 20 }) {
            return overview();
        }
        Command::Job(match self.random.below(108) {
            0..15 => JobCommand::Send(queue, self.jobs(now)),
            15..17 => {
                let known = self.pick_ids(stored, &queue, |_| true).pop().filter(|_| self.random.chance(800));
                JobCommand::SendAfter {
                    queue,
                    jobs: self.jobs(now),
                    after: known.unwrap_or(JobId(u128::MAX)),
                }
            }
            17..21 => JobCommand::Flow(self.flow(now)),
            21..43 => JobCommand::Fetch(queue, self.fetch()),
            43..65 => self.settle_held().unwrap_or_else(|| JobCommand::Fetch(queue, self.fetch())),
            65..75 => self.settle_by_id(stored, queue),
            75..80 => {
                let id = self.pick_ids(stored, &queue, |job| job.state().is_queued()).pop();
                JobCommand::Update(queue, Box::new(self.update(id, now)))
            }
            80..82 => self.redrive(stored, queue),
            82..84 => self.pursue_failure(stored).unwrap_or_else(|| self.read(stored, queue, now)),
            84..88 => self.read(stored, queue, now),
            88..94 => self.administer(stored, queue, now),
            94..99 => self.control(stored, queue),
            99..102 => {
                let ids = self.pick_ids(stored, &queue, |_| true);
                JobCommand::Search(Box::new(self.search(stored, queue, ids)))
            }
            _ => return self.plain(stored, queue),
        })
    }

    /// Draws a request for a feature that only some runs use, so that it does not crowd out the others in every run.
    pub(super) fn themed_request(&mut self, stored: &Stored, now: Timestamp) -> Option<JobCommand> {
        if self.random.chance(600) {
            self.has_tenants.then(|| self.tenant_request(stored, now))
        } else {
            self.has_batches.then(|| self.batch_request(stored, now))
        }
    }

    /// Holds a queue, pauses a schedule, reports on a job or waits for one.
    fn control(&mut self, stored: &Stored, queue: Box<str>) -> JobCommand {
        match (self.random.below(8), self.held.last().cloned()) {
            (0, _) => {
                JobCommand::Hold { queue, until: self.maybe(700, |own| StartTime::After(own.span(10))) }
            }
            (1, _) => JobCommand::PauseSchedule {
                queue,
                key: self.one_of(&SCHEDULES).0.into(),
                is_paused: self.random.chance(400),
            },
            (2..5, Some(Held { queue, id, lease, .. })) => {
                let (generation, lines) = (lease.generation, vec![self.text("line")]);
                JobCommand::Report(
                    queue,
                    Box::new(NewReport { id, generation, lines, ..NewReport::default() }),
                )
            }
            _ => {
                let ids = self.pick_ids(stored, &queue, |job| job.state() <= JobState::Active);
                JobCommand::Wait { queue, job: ids[0], wait: self.span(20) }
            }
        }
    }

    fn settle_held(&mut self) -> Option<JobCommand> {
        use JobAction::{Cancel, Complete, Delete, Fail, FailTerminal, Release, Touch};
        let held = self.pick_held()?;
        let mut target = target(held.id);
        match self.random.below(8) {
            0 => {}
            1 => target.retry_count = Some(held.retry_count),
            _ => target.generation = Some(held.lease.generation),
        }
        let actions =
            [Complete, Complete, Complete, Complete, Fail, Fail, Fail, FailTerminal, Cancel, Delete];
        let action =
            self.maybe(200, |own| own.one_of(&[Release, Touch])).unwrap_or_else(|| self.one_of(&actions));
        target.delay = self.maybe(300, |own| own.span(10)).filter(|_| matches!(action, Fail | Release));
        if let Some(generation) = target.generation.filter(|generation| generation.0.is_multiple_of(3)) {
            let lines = vec!["last".into()];
            target.report =
                Some(Box::new(NewReport { id: held.id, generation, lines, ..NewReport::default() }));
        }
        if action == Touch {
            self.held.push(held.clone());
        }
        let mut settle = settlement(action, vec![target]);
        settle.output = self.maybe(600, |own| own.text("\"output"));
        Some(JobCommand::Settle(held.queue, settle))
    }

    fn settle_by_id(&mut self, stored: &Stored, queue: Box<str>) -> JobCommand {
        use JobAction::{Cancel, CompleteQueued, Delete, Fail, FailTerminal, Resume, Retry};
        use JobState::{Cancelled, Failed};
        let action =
            self.one_of(&[Cancel, CompleteQueued, Delete, Delete, Fail, FailTerminal, Resume, Retry]);
        let is_reused = self.random.chance(400);
        let ids = self.pick_ids(stored, &queue, |job| match action {
            Resume => job.state() == Cancelled,
            Retry => job.state() == Failed,
            Delete if is_reused => super::commands::is_reused(job.row.id),
            Delete => job.holds_key() || job.row.in_flow || !job.state().is_queued(),
            _ => true,
        });
        let mut settle = settlement(action, ids.into_iter().map(target).collect());
        settle.output = self.maybe(500, |own| own.text("\"output"));
        JobCommand::Settle(queue, settle)
    }

    fn redrive(&mut self, stored: &Stored, queue: Box<str>) -> JobCommand {
        let mut redrive = Redrive::default();
        redrive.destination = self.maybe(400, Self::queue);
        let is_any = redrive.destination.is_some();
        redrive.ids = self.pick_ids(stored, &queue, |job| is_any || job.row.source.is_some());
        redrive.validate_only = self.random.chance(150);
        JobCommand::Redrive(queue, redrive)
    }

    /// Redrives a dead letter or retries its source, preferably a parent's, or else fails a parent.
    fn pursue_failure(&mut self, stored: &Stored) -> Option<JobCommand> {
        let settle = |action, job: &Job| {
            JobCommand::Settle((*job.queue).into(), settlement(action, vec![target(job.row.id)]))
        };
        let copies = stored.jobs.values().filter_map(|copy| Some((copy, stored.source_of(copy)?)));
        let best = copies.max_by_key(|(copy, source)| (copy.state().is_queued(), source.row.blocking));
        let Some((copy, source)) = best.filter(|(_, source)| source.row.blocking || self.random.chance(500))
        else {
            let is_parent = |job: &&Job| {
                job.row.blocking && job.state() <= JobState::Active && job.row.settings.dead_letter.is_some()
            };
            return Some(settle(JobAction::FailTerminal, stored.jobs.values().rfind(is_parent)?));
        };
        let mut redrive = Redrive::default();
        redrive.ids = vec![copy.row.id];
        Some(match self.random.below(if source.row.blocking { 6 } else { 3 }) {
            0 => settle(JobAction::Delete, source),
            1 | 2 => settle(JobAction::Retry, source),
            _ => JobCommand::Redrive((*copy.queue).into(), redrive),
        })
    }

    fn read(&mut self, stored: &Stored, queue: Box<str>, now: Timestamp) -> JobCommand {
        let ids = self.pick_ids(stored, &queue, |_| true);
        match self.random.below(9) {
            0 => JobCommand::BlockedKeys { queue, after: None, limit: self.random.size(1, 3) },
            1 => JobCommand::GetQueue(queue),
            2 => JobCommand::ListQueues { after: None, limit: 10 },
            3 => JobCommand::ListSchedules { queue: None, after: None, limit: 10 },
            4 => match stored.find(&queue, ids[0]).and_then(|job| job.row.flow.as_ref()) {
                Some(flow) if self.random.chance(500) => JobCommand::GetFlow(flow.id),
                _ => {
                    let page = self.maybe(500, |_| Default::default());
                    JobCommand::Related {
                        queue,
                        job: ids[0],
                        relation: self.one_of(&[Relation::Children, Relation::Parents]),
                        page,
                    }
                }
            },
            5 | 6 => {
                let time =
                    |value: &JobValue| if let JobValue::Sample(own) = value { Some(own.at) } else { None };
                let times: Vec<_> =
                    stored.entries.values().filter_map(time).chain([Timestamp::ZERO]).collect();
                let from = self.one_of(&times);
                JobCommand::Samples {
                    queue,
                    from,
                    to: self.one_of(&[from, now, now]),
                    limit: self.one_of(&[1, 1_000]),
                }
            }
            _ => JobCommand::Find(queue, self.find(ids)),
        }
    }

    fn administer(&mut self, stored: &Stored, queue: Box<str>, now: Timestamp) -> JobCommand {
        match self.random.below(12) {
            0 => {
                let ids = self.pick_ids(stored, &queue, |_| true);
                JobCommand::Purge(queue, self.find(ids))
            }
            1 => JobCommand::PutSchedule(queue.clone(), Box::new(self.schedule(&queue))),
            2 | 3 => JobCommand::DeleteSchedule { queue, key: self.one_of(&SCHEDULES).0.into() },
            4 | 5 => JobCommand::Subscribe {
                queue,
                event: self.one_of(&EVENTS).into(),
                is_subscribed: self.random.chance(800),
            },
            6 | 7 => {
                let event = self.one_of(&EVENTS).into();
                let mut job = self.job(now);
                let seed = job.id.take().filter(|id| !is_reused(*id));
                JobCommand::Publish { event, job: Box::new(job), id_seed: seed }
            }
            8 | 9 => {
                let is_fair = stored.queues.get(&*queue).is_some_and(|row| row.fair);
                JobCommand::UpdateQueue(queue, self.queue_change(is_fair))
            }
            _ => {
                let mut supervise = Supervise::default();
                (supervise.sample, supervise.queue) = (self.random.chance(700), self.maybe(500, |_| queue));
                JobCommand::Supervise(supervise)
            }
        }
    }

    /// Draws a job without an ID, which would be shared by the jobs of several queues.
    pub(super) fn published(&mut self, now: Timestamp) -> millpond_rules::job::NewJob {
        let mut job = self.job(now);
        job.id = None;
        job
    }

    fn plain(&mut self, stored: &Stored, queue: Box<str>) -> Command {
        match self.random.below(24) {
            0 => delete_queue(&queue, self.random.chance(700)),
            1 => Command::PauseQueue { queue },
            2..8 => Command::ResumeQueue { queue },
            8..16 => Command::Send(Send { queue, messages: vec![self.message()], idempotency: None }),
            _ if stored.dump.queues.iter().all(|row| *row.name != *PLAIN) => {
                let spec = QueueSpec {
                    attempt_limit: Some(AttemptLimit { max: 1, counts: Counted::Deliveries }),
                    at_limit: AtLimit::MoveTo { queue: QUEUES[0].into(), otherwise: Gone::Drop },
                    ..QueueSpec::default()
                };
                let (name, annotations) = (PLAIN.into(), "{}".into());
                let start = Default::default();
                Command::CreateQueue(CreateQueue { name, start, spec, annotations, validate_only: false })
            }
            16..20 => {
                Command::Send(Send { queue: PLAIN.into(), messages: vec![self.message()], idempotency: None })
            }
            // These leases are left to expire. One that names a job queue must be rejected.
            _ => Command::Lease(Lease {
                queue: if self.random.chance(800) { PLAIN.into() } else { queue },
                max_messages: 2,
                min_messages: 1,
                visibility_timeout: Some(self.random.millis(1_000, 5_000)),
                wait: std::time::Duration::ZERO,
                max_wait: None,
                waiter: WaiterId(0),
                reading: Reading::default(),
            }),
        }
    }

    pub(super) fn check_group_limits(&self, stored: &Stored) -> Verdict {
        let Some(limit) = self.group_limit else { return Ok(()) };
        let mut active = BTreeMap::new();
        for job in stored.jobs.values().filter(|job| job.lease().is_some()) {
            let Some(group) = &job.row.group else { continue };
            let count = active.entry((&job.queue, &group.id)).or_insert(0);
            *count += 1;
            let most = limit + u32::from(*group.id == *GROUPS[1]);
            demand!(*count <= most, "group {} of {} has more than {most} active jobs", group.id, job.queue);
        }
        Ok(())
    }
}
