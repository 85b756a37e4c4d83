//! Lists the environments that are stalled or have failed, and logs them from a thread of its own. The timer thread
//! would not do, since it uses the store and can hang with it.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::LOG_TARGET;
use crate::driver::{Shared, Slot, lock, pools};
use crate::health::{Cause, Problem, Sign};

const CHECK_EVERY: Duration = Duration::from_secs(1);

pub(super) fn spawn(shared: &Arc<Shared>) {
    let weak = Arc::downgrade(shared);
    pools::start("monitor", move || {
        loop {
            let begun = Instant::now();
            std::thread::sleep(CHECK_EVERY);
            let Some(shared) = weak.upgrade() else { return };
            // After the whole process was frozen, its operations only seem to hang.
            if begun.elapsed() < 2 * CHECK_EVERY {
                shared.log_problems();
            }
        }
    });
}

impl Shared {
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let now = self.clock.read().monotonic;
        let problem = |(slot, sign): (Arc<Slot>, Option<Sign>)| {
            let Sign { cause, since } = sign?;
            Some(Problem { environment: slot.name.clone(), cause, lasted: now.saturating_sub(since) })
        };
        let mut problems: Vec<_> = self.judge_slots(now).into_iter().filter_map(problem).collect();
        problems.sort_by(|one, other| one.environment.cmp(&other.environment));
        problems
    }

    pub(super) fn log_problems(&self) {
        let now = self.clock.read().monotonic;
        for (slot, sign) in self.judge_slots(now) {
            match sign {
                Some(sign) if slot.health.must_log(sign.cause, now) => log(&slot.name, sign, now),
                None if slot.health.must_log_recovery() => {
                    tracing::warn!(target: LOG_TARGET, environment = %slot.name, "an environment has recovered");
                }
                _ => {}
            }
        }
    }

    /// Returns each slot with its problem, if it has one.
    fn judge_slots(&self, now: Duration) -> Vec<(Arc<Slot>, Option<Sign>)> {
        let judge = |slot: Arc<Slot>| {
            if !slot.is_open() && self.factory.is_migrating(&slot.name) {
                slot.health.note_migrating(now);
            }
            let sign = slot.health.judge(now);
            (slot, sign)
        };
        let mut judged: Vec<_> = self.slots().into_iter().map(judge).collect();
        // A wait for a writer is not timed, because on a busy server it can be long although every writer progresses.
        let holds_writer = |(slot, sign): &(Arc<Slot>, Option<Sign>)| {
            sign.filter(|sign| sign.cause == Cause::WriteHangs && lock(&slot.writes).is_scheduled())
        };
        let hung: Vec<_> = judged.iter().filter_map(holds_writer).map(|sign| sign.since).collect();
        if hung.len() >= self.settings.writer_threads {
            let blocked = hung.into_iter().max().map(|since| Sign { cause: Cause::WritersBlocked, since });
            for (_, sign) in judged.iter_mut().filter(|(slot, _)| lock(&slot.writes).is_scheduled()) {
                *sign = sign.or(blocked);
            }
        }
        judged
    }
}

fn log(environment: &str, Sign { cause, since }: Sign, now: Duration) {
    let message = if cause.is_stall() { "an environment is stalled" } else { "an environment has failed" };
    let lasted = now.saturating_sub(since);
    tracing::error!(target: LOG_TARGET, %environment, cause = cause.name(), ?lasted, "{message}");
}
