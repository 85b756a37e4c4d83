//! The ways in which workers ask for jobs. They have free slots, unless they are made busy.

use millpond_rules::job::worker::{Watch, WatchedQueue, Worker, WorkerCommand, WorkerId, WorkerOutcome};
use millpond_rules::job::{Fetch, Span};
use millpond_rules::{Command, JobCommand, JobOutcome, Outcome};
use millpond_runtime::environment::Ticket;

use super::{QUEUES, World};
use crate::auditor::{Breach, Verdict};
use crate::driver::{Driver, Simulation};
use crate::random::Random;

const WAIT: Span = Span::seconds(20);
/// The number of requests within which a worker must find nothing more, while the clock is stopped.
const REQUESTS_MAX: usize = 200;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Style {
    LongPoll,
    ShortPoll,
    Watch,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Free,
    /// A watch has told it to fetch.
    Woken,
    Waiting(Ticket),
    /// A short poll has found nothing.
    Sleeping,
}

#[derive(Debug)]
pub(super) struct Process {
    queue: &'static str,
    worker: Worker,
    style: Style,
    max_jobs: usize,
    last_number: u64,
    phase: Phase,
    is_stopped: bool,
    /// Whether other work fills its slots, so that it only stays on the server's list.
    is_busy: bool,
}

/// Draws a worker for each queue, and a second for one of them.
pub(super) fn draw(random: &mut Random) -> Vec<Process> {
    let queues = QUEUES.into_iter().chain([random.one_of(&QUEUES)]);
    let draw_one = |(queue, id)| {
        let mut worker = Worker::default();
        worker.id = WorkerId(id);
        worker.host = "host".into();
        let style =
            random.one_of(&[Style::LongPoll, Style::LongPoll, Style::ShortPoll, Style::Watch, Style::Watch]);
        let max_jobs = random.one_of(&[1, 2, 50]);
        Process {
            queue,
            worker,
            style,
            max_jobs,
            last_number: 0,
            phase: Phase::Free,
            is_stopped: false,
            is_busy: false,
        }
    };
    queues.zip(1..).map(draw_one).collect()
}

impl Process {
    fn has_request(&self) -> bool {
        !self.is_stopped && matches!(self.phase, Phase::Free | Phase::Woken)
    }

    fn next_request(&mut self) -> Command {
        self.last_number += 1;
        let mut fetch = Fetch::default();
        fetch.max_jobs = self.max_jobs;
        fetch.replays_failures = true;
        if self.is_busy {
            fetch.max_jobs = 0;
            return self.watch(fetch);
        }
        match (self.style, self.phase) {
            (Style::LongPoll, _) => fetch.wait = WAIT,
            (Style::ShortPoll, _) => {}
            (Style::Watch, Phase::Woken) => fetch.worker = Some((self.worker.clone(), self.last_number)),
            (Style::Watch, _) => return self.watch(fetch),
        }
        Command::Job(JobCommand::Fetch(self.queue.into(), fetch))
    }

    fn watch(&self, fetch: Fetch) -> Command {
        let mut watched = WatchedQueue::default();
        watched.queue = self.queue.into();
        watched.fetch = fetch;
        let mut watch = Watch::default();
        watch.worker = self.worker.clone();
        watch.number = self.last_number;
        watch.wait = WAIT;
        watch.queues = vec![watched];
        Command::Worker(WorkerCommand::Watch(watch))
    }

    pub(super) fn receive(&mut self, ticket: Ticket, outcome: &Outcome) -> Verdict {
        self.phase = match outcome {
            _ if self.phase != Phase::Waiting(ticket) => return Ok(()),
            Outcome::Job(JobOutcome::Fetched(jobs)) if jobs.is_empty() && self.style == Style::ShortPoll => {
                Phase::Sleeping
            }
            Outcome::Worker(WorkerOutcome::Ready(queues)) if !queues.is_empty() => Phase::Woken,
            Outcome::Job(JobOutcome::Fetched(_)) | Outcome::Worker(WorkerOutcome::Ready(_)) => Phase::Free,
            other => return Err(Breach(format!("{self:?} gets {other:?}"))),
        };
        Ok(())
    }

    pub(super) fn forget_if_lost(&mut self, is_lost: impl Fn(Ticket) -> bool) {
        if matches!(self.phase, Phase::Waiting(ticket) if is_lost(ticket)) {
            self.phase = Phase::Free;
        }
    }

    pub(super) fn disconnect(&mut self, driver: &mut Driver) {
        if let Phase::Waiting(ticket) = std::mem::replace(&mut self.phase, Phase::Free) {
            driver.trace.note(|| format!("#{ticket} is abandoned"));
            driver.open.environment.abandon(ticket);
        }
    }
}

impl World {
    /// Stops the workers of some queues, and runs the others.
    pub(super) fn stop_workers(&mut self, queues: &[&str]) {
        for worker in &mut self.workers {
            worker.is_stopped = queues.contains(&worker.queue);
            if worker.is_stopped {
                worker.disconnect(&mut self.driver);
            }
        }
    }

    pub(super) fn set_busy(&mut self, queue: &str, is_busy: bool) {
        for worker in self.workers.iter_mut().filter(|worker| worker.queue == queue) {
            worker.is_busy = is_busy;
            worker.disconnect(&mut self.driver);
        }
    }

    pub(super) fn has_worker(&self, queue: &str) -> bool {
        self.workers.iter().any(|worker| worker.queue == queue && !worker.is_stopped)
    }

    /// Lets each worker that has no request in flight send one, with a probability in permille.
    pub(super) fn poll(&mut self, permille: u64) {
        for worker in self.workers.iter_mut().filter(|worker| !worker.is_stopped) {
            if !matches!(worker.phase, Phase::Waiting(_)) && self.random.chance(permille) {
                worker.phase = Phase::Waiting(self.driver.submit(worker.next_request()));
            }
        }
    }

    pub(super) fn fetch_all(&mut self) -> Verdict {
        for _ in 0..REQUESTS_MAX {
            self.poll(1_000);
            self.run_until_idle()?;
            if !self.workers.iter().any(Process::has_request) {
                return Ok(());
            }
        }
        Err(Breach(format!("workers are in a busy loop: {:?}", self.workers)))
    }
}
