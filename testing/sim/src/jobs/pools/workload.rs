//! Chooses the next command of a pool's client or worker.

use millpond_rules::JobCommand;
use millpond_rules::job::{
    Fetch, JobAction, JobId, JobState, JobStep, JobTarget, JobView, NewJob, Span, StartTime,
};

use super::{DONE, POOLS};
use crate::jobs::stored::Stored;
use crate::jobs::workload::{settlement, target};
use crate::random::Random;

pub(super) struct Workload {
    random: Random,
    /// The number of unique values drawn so far.
    drawn: u128,
    /// The leases that workers believe they hold, with their pools.
    held: Vec<(Box<str>, JobTarget)>,
}

impl Workload {
    pub(super) fn new(random: Random) -> Self {
        Self { random, drawn: 0, held: Vec::new() }
    }

    /// Gives jobs to workers. Some workers vanish at once.
    pub(super) fn hold(&mut self, pool: &str, jobs: &[JobView]) {
        for job in jobs.iter().filter(|_| self.random.chance(800)) {
            let mut fenced = target(job.row.id);
            fenced.generation = Some(job.lease().generation);
            self.held.push((pool.into(), fenced));
        }
    }

    /// Picks the newest lease, with a unique output. Sometimes the worker keeps it, and later uses a stale fence.
    fn pick_held(&mut self) -> Option<(Box<str>, JobTarget)> {
        let (pool, mut fenced) =
            if self.random.chance(150) { self.held.last().cloned() } else { self.held.pop() }?;
        self.drawn += 1;
        fenced.output = Some(self.drawn.to_string().into());
        Some((pool, fenced))
    }

    pub(super) fn command(&mut self, stored: &Stored) -> JobCommand {
        use JobAction::{Fail, FailTerminal, Release};
        let kind = self.random.below(10);
        if kind < 3 {
            return JobCommand::Commit(self.steps(stored));
        }
        if kind < 5
            && let Some((pool, fenced)) = self.pick_held()
        {
            let action = self.random.one_of(&[Fail, Fail, Fail, FailTerminal, Release]);
            return JobCommand::Settle(pool, settlement(action, vec![fenced]));
        }
        let mut fetch = Fetch::default();
        fetch.max_jobs = self.random.one_of(&[1, 2, 10]);
        fetch.wait = Span(self.random.one_of(&[0, 0, 0, 2_000]));
        JobCommand::Fetch(self.random.one_of(&POOLS).into(), fetch)
    }

    /// Draws steps that start with a send, which shows the model whether and when they were applied.
    fn steps(&mut self, stored: &Stored) -> Vec<JobStep> {
        let mut steps = vec![self.send()];
        for _ in 0..self.random.below(4) {
            let step = match self.random.below(20) {
                0..6 => Some(self.send()),
                6..14 => self.pick_held().map(|(pool, own)| JobStep::Settle(pool, JobAction::Complete, own)),
                14..18 => self.stop(stored),
                _ => Some(JobStep::CancelAll(self.random.one_of(&POOLS).into())),
            };
            steps.extend(step);
        }
        steps
    }

    fn stop(&mut self, stored: &Stored) -> Option<JobStep> {
        let state =
            self.random.one_of(&[JobState::Active, JobState::Active, JobState::Created, JobState::Retry]);
        let jobs: Vec<_> =
            stored.jobs.values().filter(|job| *job.queue != *DONE && job.state() == state).collect();
        let job = self.random.pick(&jobs)?;
        Some(JobStep::Settle((*job.queue).into(), JobAction::Stop, target(job.row.id)))
    }

    fn send(&mut self) -> JobStep {
        self.drawn += 1;
        let (random, mut job) = (&mut self.random, NewJob::default());
        (job.id, job.data) = (Some(JobId(self.drawn)), Some(self.drawn.to_string().into()));
        job.priority = random.one_of(&[0, 0, 0, 1, -1]);
        job.start = random.chance(200).then(|| StartTime::After(Span(random.between(1_000, 30_000))));
        let options = &mut job.options;
        options.on_complete = Some(random.chance(800).then(|| DONE.into()));
        options.rerun_lost = Some(random.chance(500));
        options.heartbeat = Some(Some(Span(random.between(1_000, 8_000))));
        options.retry_limit = Some(random.count(0, 3));
        options.retry_delay = Some(Span(random.between(500, 4_000)));
        options.retry_factor_permille = Some(Some(random.count(1_000, 4_000)));
        options.retry_delay_max = Some(random.chance(300).then(|| Span(random.between(4_000, 8_000))));
        JobStep::Send(random.one_of(&POOLS).into(), Box::new(job))
    }
}
