//! The requests of workers. Every run of a job makes the same calls, and uploads their children in pages of any size.

use millpond_rules::job::{
    CallProgress, ChildQuery, ChildState, Fetch, JobAction, JobGroup, JobId, JobState, NewCall, NewJob,
    NewStep, Policy, Span, StartTime, StepAction, StepKind, StepState, StepStored, StepView,
};
use millpond_rules::{Command, JobCommand, JobOutcome, Outcome, Rejection};

use super::{QUEUES, World};
use crate::auditor::{Breach, Verdict, demand};
use crate::jobs::stored::Job;
use crate::jobs::workload::{settlement, target};
use crate::random::Random;

/// The names of calls.
pub(super) const NAMES: [&str; 2] = ["a", "b"];
const REUSED_ID: JobId = JobId(1);

impl Job {
    pub(super) fn depth(&self) -> u32 {
        self.row.caller.as_ref().map_or(0, |caller| caller.depth)
    }

    /// Returns whether it, or a job that it continues, can refuse another or keep it waiting while it is suspended.
    pub(super) fn can_conflict(&self) -> bool {
        let row = &self.row;
        row.key.is_some()
            || row.dedup.is_some()
            || row.sent_as.is_some()
            || row.id == REUSED_ID
            || !matches!(self.policy, Policy::Singleton | Policy::Standard)
    }
}

pub(super) fn draw_job(random: &mut Random) -> (Box<str>, NewJob) {
    let queue = random.one_of(&QUEUES);
    let mut job = NewJob::default();
    job.data = Some(format!(r#"{{"task":"do","n":{}}}"#, random.below(1_000_000)).into());
    match random.below(20) {
        0 => job.id = Some(REUSED_ID),
        1 => job.dedup_key = Some("d".into()),
        2 => job.throttle = Some(Span::seconds(60)),
        3..9 if queue == QUEUES[0] => job.debounce_delay = Some(Span::ZERO),
        _ => {}
    }
    let needs_key = queue == QUEUES[1] && random.chance(750) || job.throttle.or(job.debounce_delay).is_some();
    job.key = needs_key.then(|| random.one_of(&["k", "k", "k", "l", "m"]).into());
    job.group = random.chance(200).then(JobGroup::default);
    job.group.iter_mut().for_each(|group| group.id = random.one_of(&["g", "h"]).into());
    job.options.retention = random.chance(200).then_some(Span::seconds(10));
    job.options.delete_after = random.chance(200).then_some(Span::seconds(10));
    if random.chance(150) {
        job.options.on_failure = Some(Some(queue.into()));
        job.options.on_failure_task = Some(Some("undo".into()));
    }
    (queue.into(), job)
}

/// Returns the calls that a job's handler makes, each with all its children.
fn plan(job: &Job) -> Vec<NewCall> {
    let mut random = Random::new(0, &String::from_utf8_lossy(job.data()));
    let count = match job.depth() {
        _ if job.row.source.is_some() => 0,
        0 => random.one_of(&[1, 1, 2]),
        1 | 2 => random.one_of(&[0, 0, 1]),
        _ => 0,
    };
    let draw = |name: &&str| {
        let total = random.one_of(&[0, 1, 1, 1, 2, 2, 3, 5]);
        NewCall {
            id: job.row.id,
            generation: job.delivery.lease_generation,
            name: Box::from(*name),
            occurrence: 1,
            total,
            offset: 0,
            jobs: (0..total).map(|_| draw_job(&mut random)).collect(),
            timeout: random.chance(300).then(|| Span::seconds(random.one_of(&[0, 5, 20, 60]))),
            detached: random.chance(150),
            // The longer ones have an entry of their own.
            replay: (total > 1).then(|| "1".repeat(50 * total as usize).into()),
            ..NewCall::default()
        }
    };
    NAMES[..count].iter().map(draw).collect()
}

impl World {
    /// Makes the next request of an active job's handler, or fetches.
    pub(super) fn work(&mut self) -> Verdict {
        let active: Vec<_> = self.stored.jobs.values().filter(|job| job.lease().is_some()).cloned().collect();
        let Some(job) = self.random.pick(&active).filter(|_| self.random.chance(900)) else {
            return self.fetch();
        };
        if job.row.debounced && !job.row.has_calls() && self.random.chance(400) {
            return self.supersede(job);
        }
        if self.random.chance(100) {
            let action = self.random.one_of(&[JobAction::Complete, JobAction::Fail, JobAction::Release]);
            return self.settle(job, action, Vec::new());
        }
        let calls: Vec<_> = self.stored.calls_of(job).filter(|(step, _)| !step.row.superseded).collect();
        for new in plan(job) {
            match calls.iter().find(|(step, _)| step.row.name == new.name) {
                None => return self.upload(job, new, 0),
                Some((step, call)) if step.row.state == StepState::Pending && call.started < call.total => {
                    return self.upload(job, new, call.started);
                }
                Some((step, _)) => {
                    let short = step.row.short_replay.as_deref().map_or(0, str::len);
                    let bytes = short + step.row.long_replay_bytes as usize;
                    demand!(
                        bytes == new.replay.as_deref().map_or(0, str::len),
                        "{step:?} lost its replay data"
                    );
                }
            }
        }
        let unreceived: Vec<_> = calls.iter().filter(|(step, _)| step.row.order == Some(0)).collect();
        if let Some((step, call)) = self.random.pick(&unreceived) {
            return self.await_call(job, step, call);
        }
        let action = self.random.one_of(&[JobAction::Complete, JobAction::Fail]);
        self.settle(job, action, Vec::new())
    }

    /// Releases a debounced job after its key has been sent again.
    fn supersede(&mut self, job: &Job) -> Verdict {
        let mut newer = NewJob::default();
        newer.data = draw_job(&mut self.random).1.data;
        newer.key.clone_from(&job.row.key);
        newer.debounce_delay = Some(Span::ZERO);
        self.perform(JobCommand::Send(job.name().0, vec![newer]))?;
        self.settle(job, JobAction::Release, Vec::new())
    }

    fn fetch(&mut self) -> Verdict {
        let ready = self.stored.originals().filter(|job| job.is_ready());
        let queues: Vec<Box<str>> = ready.map(|job| job.name().0).collect();
        let Some(queue) = self.random.pick(&queues) else { return self.send_root() };
        if self.fetch_from(queue)? { Ok(()) } else { self.operate() }
    }

    /// Returns whether it got a job.
    pub(super) fn fetch_from(&mut self, queue: &str) -> Result<bool, Breach> {
        let replays_failures = self.random.chance(900);
        let mut fetch = Fetch::default();
        fetch.max_jobs = self.random.size(1, 3);
        fetch.replays_failures = replays_failures;
        fetch.worker = Some(self.process.next_request());
        let outcome = self.send(Command::Job(JobCommand::Fetch(queue.into(), fetch)))?;
        let misread = outcome.jobs().iter().find(|job| job.row.step_count() > 0 && !replays_failures);
        demand!(misread.is_none(), "an older worker got {misread:?}");
        Ok(!outcome.jobs().is_empty())
    }

    fn upload(&mut self, job: &Job, mut new: NewCall, started: u32) -> Verdict {
        let end = self.random.count(started + 1, new.total + 2).min(new.total);
        new.offset = self.random.count(started.saturating_sub(1), started);
        new.jobs = new.jobs[new.offset as usize..end as usize].to_vec();
        for (queue, child) in &mut new.jobs {
            if self.stored.queues[&**queue].policy == Policy::KeyStrictFifo {
                child.key.get_or_insert_with(|| "k".into());
            }
        }
        let keyless = new.jobs.iter().find(|(queue, child)| {
            child.key.is_none()
                && !matches!(self.stored.queues[&**queue].policy, Policy::Singleton | Policy::Standard)
        });
        let shares_empty_key = keyless.is_some();
        let is_key_free = |queue: &str| {
            let mut created = self.stored.originals().filter(|job| job.state() == JobState::Created);
            !created.any(|job| *job.name().0 == *queue && job.row.key.is_none())
        };
        let free = keyless.map(|(queue, _)| queue.clone()).filter(|queue| is_key_free(queue));
        if let Some(queue) = free.filter(|_| self.random.chance(800)) {
            let mut rival = NewJob::default();
            rival.start = Some(StartTime::After(Span::seconds(5)));
            return self.send_job(queue, rival);
        }
        let may_deadlock = self.model.ancestors(job, &self.stored).into_iter().any(Job::can_conflict);
        let command = JobCommand::Call(job.name().0, new.into());
        self.uploads.push(command.clone());
        match self.send(Command::Job(command))? {
            Outcome::Job(JobOutcome::Called(StepStored::Refused(reason))) => {
                demand!(may_deadlock || shares_empty_key, "a call of {job:?} is refused: {reason}");
                self.driver.note("refused calls");
                self.settle(job, JobAction::FailTerminal, Vec::new())
            }
            Outcome::Job(JobOutcome::Called(_)) => Ok(()),
            Outcome::Rejected(Rejection::MessageLimit { .. }) => self.operate(),
            other => Err(Breach(format!("a call returns {other:?}"))),
        }
    }

    /// Delivers a recent request again, often after its lease has ended.
    pub(super) fn repeat_upload(&mut self) -> Verdict {
        let late = self.uploads.iter().nth_back(self.random.size(0, 2)).cloned();
        late.map_or(Ok(()), |command| self.perform(command))
    }

    fn await_call(&mut self, job: &Job, step: &StepView, call: &CallProgress) -> Verdict {
        let action = match (step.row.state, self.random.below(10)) {
            (_, 0) => {
                self.driver.note("lost races");
                StepAction::Cancel(step.number)
            }
            // The call may have ended since the worker read it.
            (StepState::Pending, _) | (_, 1) => {
                return self.settle(job, JobAction::Release, vec![step.number]);
            }
            (StepState::Completed, _) | (_, 2 | 3) => {
                self.read_outcomes(job, step, call)?;
                StepAction::Receive(step.number)
            }
            (_, 4..7) => return self.settle(job, JobAction::Fail, vec![step.number]),
            _ => return self.settle(job, JobAction::FailTerminal, Vec::new()),
        };
        let new = NewStep {
            id: job.row.id,
            generation: job.delivery.lease_generation,
            kind: StepKind::Call,
            name: step.row.name.clone(),
            order: Some(step.number + 1),
            action,
            ..NewStep::default()
        };
        self.perform(JobCommand::StoreSteps(job.name().0, vec![new]))
    }

    /// Checks that the pages of a call whose children have ended list its stored outcomes.
    fn read_outcomes(&mut self, job: &Job, step: &StepView, call: &CallProgress) -> Verdict {
        let states = if self.random.chance(500) { ChildState::UNSUCCESSFUL.to_vec() } else { Vec::new() };
        let mut expected: Vec<_> = (0..).zip(self.stored.outcomes(call.id).into_iter().cloned()).collect();
        if expected.iter().any(|(_, outcome)| outcome.state == ChildState::Pending) {
            return Ok(());
        }
        expected.retain(|(_, outcome)| states.is_empty() || states.contains(&outcome.state));
        let (mut listed, mut next) = (Vec::new(), Some(0));
        while let Some(from) = next {
            let query =
                ChildQuery { id: job.row.id, number: step.number, from, limit: 2, states: states.clone() };
            let outcome = self.send(Command::Job(JobCommand::Children(job.name().0, query)))?;
            let Outcome::Job(JobOutcome::Children(Some(page))) = outcome else {
                let lease = self.stored.jobs.get(&job.order()).and_then(Job::lease);
                demand!(lease.is_none(), "the outcomes of {job:?} are {outcome:?}");
                return Ok(());
            };
            listed.extend(page.children.into_iter().map(|(index, outcome)| (index, (*outcome).clone())));
            next = page.next;
        }
        demand!(listed == expected, "a call lists {listed:?} instead of {expected:?}");
        self.driver.note("listed calls");
        Ok(())
    }

    /// Ends a run. A release waits for `steps`, and a failure supersedes them.
    fn settle(&mut self, job: &Job, action: JobAction, steps: Vec<u32>) -> Verdict {
        let mut fenced = target(job.row.id);
        fenced.generation = Some(job.delivery.lease_generation);
        if action == JobAction::Release {
            fenced.wait_for = steps;
        } else {
            fenced.failed_steps = steps;
            fenced.output = self.random.chance(900).then(|| self.random.bits().to_string().into());
        }
        self.perform(JobCommand::Settle(job.name().0, settlement(action, vec![fenced])))
    }
}
