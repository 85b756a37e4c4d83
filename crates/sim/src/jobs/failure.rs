//! Faults: failed commits, crashes, restores, clock jumps and clients that disconnect.

use std::time::Duration;

use millpond_engine::CommitFailure;
use millpond_engine::environment::{Doubt, Leftovers};
use millpond_store::StoreErrorKind;

use super::World;
use super::stored::Stored;
use crate::auditor::{Breach, Verdict, demand};
use crate::faults::draw_commit_fault;
use crate::opening::open;

impl World {
    pub(super) fn inject_fault(&mut self) -> Verdict {
        let random = &mut self.streams.faults;
        match random.below(1_000) {
            0..5 => self.next_fault.set(draw_commit_fault(random)),
            5..9 => return self.crash(),
            9..11 => {
                self.clock.disturb(random);
                self.note("clock faults");
            }
            11..15 => self.backup = Some((self.disk.copy(), self.ledger.clone())),
            15 => return self.restore(),
            16..40 => {
                let mut fetches = self.calls.iter_mut().filter(|(_, call)| call.fetch().is_some());
                let Some((ticket, call)) = fetches.nth(random.size(0, 2)) else { return Ok(()) };
                call.abandoned = true;
                self.open.environment.abandon(*ticket);
                self.note("abandoned fetches");
            }
            _ => {}
        }
        Ok(())
    }

    fn reopen(&mut self) -> Result<Leftovers, Breach> {
        self.trace.note(|| "the environment is opened again".to_owned());
        self.next_fault.set(None);
        self.open.io.release();
        // Lease generations come from the time of opening.
        self.clock.pass(Duration::from_secs(1));
        self.openings += 1;
        let mut opening = open(&self.disk, &self.next_fault, &self.clock, self.settings)?;
        opening.environment.keep_statistics();
        self.stored = Stored::read(&self.disk)?;
        Ok(std::mem::replace(&mut self.open, opening).environment.fail(Doubt::First))
    }

    /// Kills the server after some of its commits are written. No request gets a response.
    pub(super) fn crash(&mut self) -> Verdict {
        for _ in 0..self.streams.faults.below(3) {
            self.open.io.write();
            self.observe()?;
        }
        self.note("crashes");
        self.calls.clear();
        self.reopen().map(drop)
    }

    fn restore(&mut self) -> Verdict {
        let Some((copy, ledger)) = self.backup.take() else { return Ok(()) };
        self.trace.note(|| "a backup is restored".to_owned());
        self.note("restores");
        self.transactions.clear();
        self.calls.clear();
        self.disk.restore(&copy);
        self.ledger = ledger;
        let now = self.now();
        self.clock.pass_all_history(self.openings, now);
        self.reopen().map(drop)
    }

    /// Handles a failed commit as the driver does: the requests that were not applied carry over.
    pub(super) fn recover(&mut self, failure: &CommitFailure) -> Verdict {
        demand!(failure.error.kind != StoreErrorKind::Corrupt, "an invalid commit: {failure:?}");
        self.note("failed commits");
        let left = self.reopen()?;
        left.doubtful.iter().chain(&left.later).for_each(|ticket| _ = self.calls.remove(ticket));
        self.open.environment.resume(left);
        Ok(())
    }
}
