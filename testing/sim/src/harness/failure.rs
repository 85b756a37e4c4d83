//! Restarts after failed commits, crashes, restores and takeovers.

use millpond_rules::Command;
use millpond_rules::time::Timestamp;
use millpond_runtime::CommitFailure;
use millpond_runtime::environment::Leftovers;
use millpond_store::{Lineage, StoreErrorKind};

use super::{Backup, Planned, World};
use crate::auditor::{Breach, Submitted, Verdict, demand};
use crate::faults::Fault;

impl World {
    pub(super) fn carry_out_plan(&mut self, planned: Planned) -> Verdict {
        self.driver.trace.note(|| format!("{planned:?}"));
        match planned {
            Planned::Backup => self.back_up(),
            Planned::Crash => {
                if self.driver.disk.is_armed() {
                    self.crash()?;
                }
                if !self.driver.disk.arm() {
                    return self.crash();
                }
            }
            Planned::Restore => return self.restore(),
            Planned::Takeover => {
                self.coverage.fault(Fault::Takeover);
                self.driver.openings += 1;
                self.is_fenced = true;
                if let Err(error) = self.driver.disk.open() {
                    self.driver.trace.note(|| format!("the other owner failed: {:?}", error.kind));
                }
            }
        }
        Ok(())
    }

    fn back_up(&mut self) {
        self.driver.disk.back_up();
        self.backups.push(Backup {
            auditor: self.auditor.clone(),
            unanswered: self.tickets.values().cloned().collect(),
            stamp: self.highest_stamp,
        });
    }

    /// Reopens the environment, and returns its lineage and its predecessor's unfinished work.
    fn reopen(&mut self) -> Result<(Lineage, Leftovers), Breach> {
        self.pending_fault = None;
        self.is_fenced = false;
        let left = self.driver.reopen_at_once()?;
        self.auditor.failed();
        self.workload.lose_uploads();
        self.index += 1;
        Ok((self.driver.open.lineage, left))
    }

    fn compare(&mut self, lost: &[Submitted], now: Timestamp) -> Verdict {
        let dump = self.dump()?;
        self.auditor.note_taking(std::iter::empty());
        self.auditor.compare_triggers(&self.driver.open.triggers, lost, self.index)?;
        self.auditor.compare(&dump, lost, now, self.index)?;
        self.check()
    }

    /// Stops the faults. A pending fault strikes now or is cancelled: otherwise it could wait for a commit
    /// until after time has passed that the reopened environment would not know about.
    pub(super) fn heal(&mut self) -> Verdict {
        self.faults_on = false;
        self.driver.next_fault.set(None);
        self.pending_fault = None;
        self.driver.disk.heal();
        if self.driver.disk.is_armed() || self.is_fenced { self.crash() } else { Ok(()) }
    }

    /// Kills the process. Some commits in flight may have been written.
    pub(super) fn crash(&mut self) -> Verdict {
        self.coverage.fault(Fault::Crash);
        for _ in 0..self.driver.streams.faults.below(3) {
            self.driver.open.io.write();
        }
        if self.driver.disk.has_failed() {
            self.coverage.fault(Fault::PowerLost);
        }
        self.driver.disk.crash()?;
        let lost: Vec<Submitted> = std::mem::take(&mut self.tickets).into_values().collect();
        self.abandoned.clear();
        self.walks.clear();
        let (lineage, _) = self.reopen()?;
        self.compare(&lost, self.highest_stamp)?;
        demand!(lineage == Lineage::Restarted, "after a crash it opens as {lineage:?}");
        Ok(())
    }

    /// Kills the process and restores a backup.
    fn restore(&mut self) -> Verdict {
        if self.backups.is_empty() {
            return self.crash();
        }
        if self.driver.disk.is_armed() {
            self.crash()?;
        }
        self.coverage.fault(Fault::Restore);
        let index = self.driver.streams.faults.size(0, self.backups.len() - 1);
        self.backups.truncate(index + 1);
        let Some(backup) = self.backups.last() else { return Ok(()) };
        self.driver.disk.restore(index)?;
        let mut auditor = backup.auditor.clone();
        auditor.history = std::mem::take(&mut self.auditor.history);
        auditor.era = self.auditor.era;
        let (lost, now) = (backup.unanswered.clone(), backup.stamp);
        self.auditor = auditor;
        self.tickets.clear();
        self.abandoned.clear();
        self.walks.clear();
        self.workload.retired.append(&mut self.workload.held_leases);
        self.trusts_clock = true;
        self.driver.clock.set_right();
        self.driver.clock.pass_all_history(self.driver.openings, self.highest_stamp);
        let (lineage, _) = self.reopen()?;
        self.compare(&lost, now)?;
        demand!(lineage != Lineage::New, "a restored copy opens as new");
        if lineage == Lineage::Restored {
            self.auditor.void_all_leases();
        }
        Ok(())
    }

    /// Handles a failed commit: reopens the environment and resumes the commands that were not applied.
    pub(super) fn commit_failed(&mut self, failure: &CommitFailure) -> Verdict {
        if failure.error.kind != StoreErrorKind::Fenced
            && let Some(fault) = self.pending_fault
        {
            self.coverage.fault(fault);
        }
        demand!(failure.error.kind != StoreErrorKind::Corrupt, "a commit does not fit: {failure:?}");
        let left = match self.reopen() {
            Ok((_, left)) => left,
            Err(_) if self.driver.disk.has_failed() => return self.crash(),
            Err(breach) => return Err(breach),
        };
        let mut lost: Vec<Submitted> = Vec::new();
        for (ticket, doubtful) in left
            .doubtful
            .iter()
            .map(|one| (one, failure.unknown))
            .chain(left.later.iter().map(|one| (one, false)))
        {
            let Some(submitted) = self.tickets.remove(ticket) else { continue };
            self.walks.remove(ticket);
            // Leases whose contents were being read are durable, and are revoked.
            if doubtful || matches!(submitted.command, Command::Lease(_) | Command::LeaseMessage(_)) {
                lost.push(submitted);
            }
            self.abandoned.remove(ticket);
        }
        lost.extend(self.abandoned.iter().filter_map(|ticket| self.tickets.get(ticket)).cloned());
        self.compare(&lost, self.highest_stamp)?;
        for submitted in &lost {
            if let Command::LeaseMessage(lease) = &submitted.command
                && !lease.reading.look
            {
                self.auditor.perhaps_taken_back(lease, self.index);
            }
        }
        self.driver.open.environment.resume(left);
        let stamp = self.driver.open.environment.stamp();
        for submitted in self.tickets.values_mut() {
            submitted.stamp = submitted.stamp.min(stamp);
        }
        Ok(())
    }
}
