//! Processes timed work: expired leases, ended delays, long-poll timeouts, fan-outs, stalled uploads and
//! sweeps. Each tick is bounded, and any remaining work is due immediately.
//!
//! Correctness does not depend on tick timing. Due times are stored, and each lease request first processes
//! its own queue.

use crate::outcome::Outcome;
use crate::stamp::Stamp;
use crate::state::Core;

impl Core {
    pub(super) fn tick(&mut self, stamp: &Stamp) -> Outcome {
        self.more_due = false;
        while let Some(&(due, number)) = self.wakes.first() {
            if due > stamp.now || !self.run_due(number, stamp) {
                break;
            }
            self.end_fills(number, stamp.now);
            self.refresh_wake(number);
        }
        while let Some(&(deadline, waiter)) = self.deadlines.first() {
            if deadline > stamp.now {
                break;
            }
            self.deadlines.pop_first();
            self.end_wait(waiter, stamp);
        }
        self.retire(stamp);
        self.continue_fan_outs();
        self.drop_stalled_uploads(stamp);
        self.remove_orphaned_chunks();
        let again = std::mem::take(&mut self.serve_next_batch);
        self.batch.queues_to_serve.extend(again);
        self.start_sweeps(stamp.now);
        Outcome::Done
    }
}
