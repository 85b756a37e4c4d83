//! A worker process that follows the protocol: it watches, fetches without waiting, abandons fetches whose outcome it
//! does not know, and repeats heartbeats and completions until they get a response.

use std::collections::BTreeMap;
use std::time::Duration;

use millpond_rules::id::LeaseGeneration;
use millpond_rules::job::worker::{Watch, WatchedQueue, Worker, WorkerCommand, WorkerId, WorkerOutcome};
use millpond_rules::job::{Fetch, JobAction, JobId, JobState, Span};
use millpond_rules::time::Timestamp;
use millpond_rules::{Command, JobCommand, JobOutcome, Outcome};

use super::QUEUES;
use crate::auditor::{Breach, Verdict, demand};
use crate::jobs::stored::Stored;
use crate::jobs::workload::{settlement, target};
use crate::random::Random;

const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
/// The longest handler of each queue, in milliseconds.
const HANDLER_MILLIS_MAX: [u64; 2] = [8_000, 1_500];

/// A request of a process.
#[derive(Debug)]
pub(super) enum Call {
    Abandon(Vec<u64>),
    /// The position of the queue, and the number of the fetch.
    Fetch(usize, u64),
    Settle(JobId, JobAction),
    Watch(u64),
}

struct Run {
    queue: usize,
    generation: LeaseGeneration,
    done_at: Timestamp,
    touch_at: Option<Timestamp>,
    is_reporting: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Watching,
    Woken,
    Fetching,
}

#[derive(Default)]
pub(super) struct Process {
    pub(super) worker: Worker,
    /// The number of slots per queue.
    slots: usize,
    last_number: u64,
    /// The number of the open watch, and its `max_jobs` for each queue.
    watch: Option<(u64, [usize; 2])>,
    phases: [Phase; 2],
    runs: BTreeMap<JobId, Run>,
    to_abandon: Vec<u64>,
    is_abandoning: bool,
    frozen_until: Timestamp,
}

impl Process {
    pub(super) fn new(number: u32, slots: usize) -> Self {
        let mut worker = Worker::default();
        (worker.id, worker.host, worker.process_id) = (WorkerId(number.into()), "host".into(), number);
        Self { worker, slots, ..Self::default() }
    }

    /// Freezes the process if it holds no job and cannot be about to get one.
    pub(super) fn freeze(&mut self, until: Timestamp) {
        let is_fetching =
            self.phases.contains(&Phase::Fetching) || self.is_abandoning || !self.to_abandon.is_empty();
        if self.runs.is_empty() && !is_fetching {
            self.frozen_until = until;
        }
    }

    fn free_slots(&self, queue: usize) -> usize {
        self.slots - self.runs.values().filter(|run| run.queue == queue).count()
    }

    pub(super) fn can_fetch(&self, queue: usize, now: Timestamp) -> bool {
        now >= self.frozen_until && self.free_slots(queue) > 0
    }

    fn fetch(max_jobs: usize) -> Fetch {
        let mut fetch = Fetch::default();
        fetch.max_jobs = max_jobs;
        fetch
    }

    /// Returns the requests that the process sends now.
    pub(super) fn requests(&mut self, now: Timestamp) -> Vec<(Command, Call)> {
        let mut requests = Vec::new();
        if now < self.frozen_until {
            return requests;
        }
        for (queue, name) in QUEUES.into_iter().enumerate() {
            if self.phases[queue] == Phase::Woken {
                (self.phases[queue], self.last_number) = (Phase::Fetching, self.last_number + 1);
                let mut fetch = Self::fetch(self.free_slots(queue));
                fetch.worker = Some((self.worker.clone(), self.last_number));
                requests.push((
                    Command::Job(JobCommand::Fetch(name.into(), fetch)),
                    Call::Fetch(queue, self.last_number),
                ));
            }
        }
        if !self.to_abandon.is_empty() && !std::mem::replace(&mut self.is_abandoning, true) {
            let numbers = std::mem::take(&mut self.to_abandon);
            let command = WorkerCommand::Abandon(self.worker.id, numbers.clone());
            requests.push((Command::Worker(command), Call::Abandon(numbers)));
        }
        requests.extend(self.runs.iter_mut().filter_map(|(id, run)| run.report(*id, now)));
        requests.extend(self.renew_watch());
        requests
    }

    fn renew_watch(&mut self) -> Option<(Command, Call)> {
        let wanted = [0, 1]
            .map(|queue| if self.phases[queue] == Phase::Watching { self.free_slots(queue) } else { 0 });
        if self
            .watch
            .is_some_and(|(_, sent)| sent.iter().zip(wanted).all(|(sent, wanted)| *sent > 0 || wanted == 0))
        {
            return None;
        }
        self.last_number += 1;
        self.watch = Some((self.last_number, wanted));
        let mut watch = Watch::default();
        (watch.worker, watch.number, watch.wait) = (self.worker.clone(), self.last_number, Span::seconds(20));
        for (queue, max_jobs) in QUEUES.into_iter().zip(wanted) {
            let mut watched = WatchedQueue::default();
            (watched.queue, watched.fetch) = (queue.into(), Self::fetch(max_jobs));
            watch.queues.push(watched);
        }
        Some((Command::Worker(WorkerCommand::Watch(watch)), Call::Watch(self.last_number)))
    }

    /// Handles a request that will get no response.
    pub(super) fn failed(&mut self, call: Call) {
        match call {
            Call::Abandon(numbers) => {
                self.is_abandoning = false;
                self.to_abandon.extend(numbers);
            }
            Call::Fetch(queue, number) => {
                self.phases[queue] = Phase::Watching;
                self.to_abandon.push(number);
            }
            Call::Settle(id, _) => {
                self.runs.get_mut(&id).into_iter().for_each(|run| run.is_reporting = false)
            }
            Call::Watch(number) => _ = self.watch.take_if(|(open, _)| *open == number),
        }
    }

    pub(super) fn answered(
        &mut self,
        call: Call,
        outcome: &Outcome,
        stored: &Stored,
        now: Timestamp,
        random: &mut Random,
    ) -> Verdict {
        match (call, outcome) {
            (Call::Abandon(_), Outcome::Worker(WorkerOutcome::Abandoned(_))) => self.is_abandoning = false,
            (Call::Fetch(queue, _), Outcome::Job(JobOutcome::Fetched(jobs))) => {
                self.phases[queue] = Phase::Watching;
                for job in jobs {
                    let run = Run {
                        queue,
                        generation: job.delivery.lease_generation,
                        done_at: now.plus(random.millis(0, HANDLER_MILLIS_MAX[queue])),
                        touch_at: job.row.settings.heartbeat.map(|_| now.plus(HEARTBEAT_EVERY)),
                        is_reporting: false,
                    };
                    self.runs.insert(job.row.id, run);
                }
            }
            (Call::Settle(id, JobAction::Touch), Outcome::Job(JobOutcome::Affected(ids, _))) => {
                demand!(*ids == [id], "a healthy worker has lost the lease of {id}");
                if let Some(run) = self.runs.get_mut(&id) {
                    (run.is_reporting, run.touch_at) = (false, Some(now.plus(HEARTBEAT_EVERY)));
                }
            }
            (Call::Settle(id, _), Outcome::Job(JobOutcome::Affected(..))) => {
                let job = self.runs.remove(&id).and_then(|run| stored.find(QUEUES[run.queue], id));
                demand!(
                    job.is_some_and(|job| job.state() == JobState::Completed),
                    "a completion left {job:?}"
                );
            }
            (Call::Watch(number), Outcome::Worker(WorkerOutcome::Ready(ready))) => {
                self.watch.take_if(|(open, _)| *open == number);
                for &queue in ready {
                    if self.phases[queue] == Phase::Watching && self.free_slots(queue) > 0 {
                        self.phases[queue] = Phase::Woken;
                    }
                }
            }
            (call, outcome) => return Err(Breach(format!("{call:?} returned {outcome:?}"))),
        }
        Ok(())
    }
}

impl Run {
    /// Returns the completion or heartbeat that is due.
    fn report(&mut self, id: JobId, now: Timestamp) -> Option<(Command, Call)> {
        let action = if now >= self.done_at { JobAction::Complete } else { JobAction::Touch };
        let is_due = now >= self.done_at || self.touch_at.is_some_and(|at| now >= at);
        if !is_due || std::mem::replace(&mut self.is_reporting, true) {
            return None;
        }
        let mut target = target(id);
        target.generation = Some(self.generation);
        Some((
            Command::Job(JobCommand::Settle(QUEUES[self.queue].into(), settlement(action, vec![target]))),
            Call::Settle(id, action),
        ))
    }
}
