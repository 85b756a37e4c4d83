//! The timer thread. It wakes slots when their work is due. Once a second it also checks free space, closes
//! idle environments and opens closed ones that are due.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::{Arc, Condvar, Mutex, Weak};
use std::thread;
use std::time::{Duration, Instant};

use millpond_rules::Command;
use millpond_store::Outage;

use crate::LOG_TARGET;
use crate::clock::Reading;
use crate::driver::pools::{WriteJob, WriteWork};
use crate::driver::slot::Phase;
use crate::driver::{Shared, Slot, lock};

/// The interval between maintenance passes.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of due environments opened per pass.
const DUE_ENVIRONMENTS: usize = 64;

struct Alarm {
    at: Instant,
    slot: Weak<Slot>,
}

impl PartialEq for Alarm {
    fn eq(&self, other: &Self) -> bool {
        self.at == other.at
    }
}
impl Eq for Alarm {}
impl PartialOrd for Alarm {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for Alarm {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.at.cmp(&other.at)
    }
}

/// The timer thread's pending alarms and wake-ups.
#[derive(Default)]
struct Waited {
    alarms: BinaryHeap<Reverse<Alarm>>,
    /// Environments that have pending external commands but no slot.
    woken: Vec<Box<str>>,
}

#[derive(Default)]
pub(crate) struct Timer {
    waited: Mutex<Waited>,
    earlier: Condvar,
    /// The current outage of due-time lookups, if any.
    due_unknown: Mutex<Outage>,
}

impl Timer {
    /// Schedules the slot to run at `at`. `now` is the current time on the same clock.
    pub(super) fn arm(&self, slot: &Arc<Slot>, at: Duration, now: Duration) {
        let at = Instant::now() + at.saturating_sub(now);
        let mut waited = lock(&self.waited);
        let first = waited.alarms.peek().is_none_or(|Reverse(first)| at < first.at);
        waited.alarms.push(Reverse(Alarm { at, slot: Arc::downgrade(slot) }));
        drop(waited);
        if first {
            self.earlier.notify_one();
        }
    }

    /// Queues a wake-up for an environment that has no slot.
    pub(super) fn look_at(&self, environment: &str) {
        lock(&self.waited).woken.push(environment.into());
        self.earlier.notify_one();
    }

    /// Waits for an alarm, a wake-up or `until`. Returns the due slots and the names of the woken environments.
    fn wait(&self, until: Instant) -> (Vec<Arc<Slot>>, Vec<Box<str>>) {
        let mut waited = lock(&self.waited);
        let now = Instant::now();
        let next = waited.alarms.peek().map_or(until, |Reverse(first)| first.at.min(until));
        if next > now && waited.woken.is_empty() {
            waited = match self.earlier.wait_timeout(waited, next - now) {
                Ok((guard, _)) => guard,
                Err(poisoned) => poisoned.into_inner().0,
            };
        }
        let now = Instant::now();
        let mut due = Vec::new();
        while waited.alarms.peek().is_some_and(|Reverse(first)| first.at <= now) {
            due.extend(waited.alarms.pop().and_then(|Reverse(alarm)| alarm.slot.upgrade()));
        }
        (due, std::mem::take(&mut waited.woken))
    }
}

pub(super) fn spawn(shared: &Arc<Shared>) {
    let weak = Arc::downgrade(shared);
    let started = thread::Builder::new().name("millpond-timer".into()).spawn(move || keep_time(&weak));
    if let Err(error) = started {
        tracing::error!(target: LOG_TARGET, %error, "cannot start the timer thread");
    }
}

fn keep_time(weak: &Weak<Shared>) {
    let mut run_maintenance = Instant::now() + MAINTENANCE_INTERVAL;
    // Environments whose lookup failed and must be retried.
    let mut doubtful: Vec<Box<str>> = Vec::new();
    loop {
        let Some(shared) = weak.upgrade() else { return };
        let (due, mut woken) = shared.timer.wait(run_maintenance);
        due.iter().for_each(Slot::queue);
        if Instant::now() >= run_maintenance {
            woken.append(&mut doubtful);
        }
        woken.sort_unstable();
        woken.dedup();
        doubtful.extend(woken.into_iter().filter(|name| !shared.is_closing() && !shared.wake_closed(name)));
        if Instant::now() >= run_maintenance {
            run_maintenance = Instant::now() + MAINTENANCE_INTERVAL;
            look_after_slots(&shared);
        }
    }
}

pub(super) fn look_after_slots(shared: &Arc<Shared>) {
    if shared.is_closing() {
        return;
    }
    let now = shared.clock.read();
    lock(&shared.trusted_clock).advance(now);
    let mut open = Vec::new();
    for slot in shared.slots() {
        // A running slot needs no maintenance.
        let Ok(mut state) = slot.state.try_lock() else { continue };
        slot.check_clock(&mut state, shared.clock.read());
        let idle = now.monotonic.saturating_sub(state.last_work);
        let opening = state.opening;
        match &state.phase {
            Phase::Open(_) => {
                drop(state);
                shared.writers.queue(WriteJob { slot: Arc::clone(&slot), opening, work: WriteWork::Space });
                open.push((idle, opening, slot));
            }
            Phase::Failed(_) => {
                drop(state);
                slot.queue();
            }
            Phase::Closed => {
                drop(state);
                shared.forget(&slot);
            }
        }
    }
    open.sort_by_key(|(idle, ..)| Reverse(*idle));
    let too_many = open.len().saturating_sub(shared.settings.environments_open);
    for (index, (idle, opening, slot)) in open.iter().enumerate() {
        if index < too_many || *idle >= shared.settings.idle_close {
            slot.close_if_idle(*opening);
        }
    }
    shared.closed.forget_lost(&*shared.factory);
    if shared.paused_at.is_none() {
        open_due(shared, now);
    }
}

/// Opens the closed environments that have due work.
fn open_due(shared: &Arc<Shared>, now: Reading) {
    // A failed environment stays due and retries by itself, so it must not take the turn of another.
    let failed = shared.slots().iter().filter(|slot| slot.has_failed()).count();
    let due = shared.factory.due_environments(now.wall_millis, DUE_ENVIRONMENTS + failed);
    let mut outage = lock(&shared.timer.due_unknown);
    match due {
        Ok(due) => {
            if let Some(lasted) = outage.over(now.monotonic) {
                tracing::warn!(target: LOG_TARGET, ?lasted, "listing due environments recovered");
            }
            let slots = due.iter().flat_map(|environment| shared.slot_blocking(environment));
            for slot in slots.filter(|slot| !slot.is_open() && !slot.has_failed()).take(DUE_ENVIRONMENTS) {
                slot.notify(Command::Tick);
            }
        }
        Err(error) => {
            if let Some(lasted) = outage.failed(now.monotonic) {
                tracing::warn!(target: LOG_TARGET, error = error.detail(), ?lasted, "cannot list due environments");
            }
        }
    }
}
