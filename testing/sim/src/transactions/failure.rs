//! The faults of this simulation: failed commits, crashes and takeovers.

use millpond_rules::Command;
use millpond_rules::queue::SettleAction;
use millpond_runtime::CommitFailure;
use millpond_runtime::environment::Leftovers;
use millpond_store::StoreErrorKind;

use super::World;
use crate::auditor::{Breach, Verdict, demand};
use crate::faults::draw_commit_fault;

impl World {
    pub(super) fn break_something(&mut self) -> Verdict {
        let random = &mut self.driver.streams.faults;
        if random.chance(15) {
            let fault = draw_commit_fault(random);
            self.driver.next_fault.set(fault);
        }
        match random.below(400) {
            0 => self.crash(),
            1 => {
                // Another owner takes over and does nothing. The next commit is fenced.
                let other = self.driver.disk.open().map(drop);
                demand!(other.is_ok(), "the other owner does not open it: {other:?}");
                Ok(())
            }
            2 => {
                // The process freezes while leases expire.
                self.driver.clock.pass(random.millis(5_000, 60_000));
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Stops the faults.
    pub(super) fn heal(&mut self) -> Verdict {
        self.driver.next_fault.set(None);
        self.crash()
    }

    fn reopen(&mut self) -> Result<Leftovers, Breach> {
        self.ledger.era += 1;
        self.met.failures += 1;
        self.driver.reopen()
    }

    /// Kills the process. Pending requests get no response.
    fn crash(&mut self) -> Verdict {
        for _ in 0..self.driver.streams.faults.below(3) {
            self.driver.open.io.write();
        }
        self.reopen()?;
        let lost: Vec<_> = std::mem::take(&mut self.tickets).into_values().collect();
        lost.iter().for_each(|command| self.note_lost(command));
        Ok(())
    }

    pub(super) fn commit_failed(&mut self, failure: &CommitFailure) -> Verdict {
        demand!(failure.error.kind != StoreErrorKind::Corrupt, "a commit does not fit: {failure:?}");
        let left = self.reopen()?;
        for ticket in left.doubtful.iter().chain(&left.later) {
            if let Some(command) = self.tickets.remove(ticket) {
                self.note_lost(&command);
            }
        }
        self.driver.open.environment.resume(left);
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
