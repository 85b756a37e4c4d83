//! The faults of this simulation: failed commits, crashes and takeovers.

use millpond_rules::Command;
use millpond_rules::queue::SettleAction;
use millpond_runtime::CommitFailure;
use millpond_runtime::environment::{Doubt, Leftovers};
use millpond_store::{StoreErrorKind, StoreFactory};

use super::World;
use crate::auditor::{Breach, Verdict, demand};
use crate::faults::draw_commit_fault;
use crate::opening::{ENVIRONMENT, open};

impl World {
    pub(super) fn break_something(&mut self) -> Verdict {
        let random = &mut self.streams.faults;
        if random.chance(15) {
            let fault = draw_commit_fault(random);
            self.next_fault.set(fault);
        }
        match random.below(400) {
            0 => self.crash(),
            1 => {
                // Another owner takes over and does nothing. The next commit is fenced.
                let other = self.disk.open(ENVIRONMENT).map(drop);
                demand!(other.is_ok(), "the other owner does not open it: {other:?}");
                Ok(())
            }
            2 => {
                // The process freezes while leases expire.
                self.clock.pass(random.millis(5_000, 60_000));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Stops the faults.
    pub(super) fn heal(&mut self) -> Verdict {
        self.next_fault.set(None);
        self.crash()
    }

    fn reopen(&mut self) -> Result<Leftovers, Breach> {
        self.next_fault.set(None);
        self.io.release();
        // Lease generations derive from the clock, so two opens must not share a period.
        self.clock.pass(std::time::Duration::from_secs(1));
        let opened = open(&self.disk, &self.next_fault, &self.clock, self.settings)?;
        self.io = opened.io;
        self.stamps = opened.stamps;
        let old = std::mem::replace(&mut self.environment, opened.environment);
        self.ledger.era += 1;
        self.met.failures += 1;
        self.trace.note(|| "opened again".to_owned());
        Ok(old.fail(Doubt::First))
    }

    /// Kills the process. Pending requests get no response.
    fn crash(&mut self) -> Verdict {
        for _ in 0..self.streams.faults.below(3) {
            self.io.write();
        }
        self.reopen()?;
        let lost: Vec<_> = std::mem::take(&mut self.tickets).into_values().collect();
        lost.iter().for_each(|command| self.note_lost(command));
        Ok(())
    }

    pub(super) fn commit_failed(&mut self, failure: &CommitFailure) -> Verdict {
        self.trace.note(|| format!("failed: {:?}, unknown: {}", failure.error.kind, failure.unknown));
        demand!(failure.error.kind != StoreErrorKind::Corrupt, "a commit does not fit: {failure:?}");
        let left = self.reopen()?;
        for ticket in left.doubtful.iter().chain(&left.later) {
            if let Some(command) = self.tickets.remove(ticket) {
                self.note_lost(&command);
            }
        }
        self.environment.resume(left);
        Ok(())
    }

    /// Records a command that may or may not have been applied.
    fn note_lost(&mut self, command: &Command) {
        let Command::Settle(settle) = command else { return };
        for settlement in &settle.settlements {
            if settlement.action == SettleAction::Ack {
                self.ledger.doubt(&settlement.lease.message);
            }
        }
    }
}
