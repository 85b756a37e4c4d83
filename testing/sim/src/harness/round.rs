//! Runs rounds, performs the engine's actions, delivers their results and injects faults.

use millpond_rules::id::CommitSequence;
use millpond_runtime::environment::{Action, Ticket};

use super::World;
use crate::auditor::{Breach, Verdict};
use crate::clock::ClockFault;
use crate::faults::{Fault, draw_commit_fault};
use crate::io::Event;

impl World {
    pub(super) fn carry_out(&mut self, actions: Vec<Action>) -> Verdict {
        for action in actions {
            if let Action::Commit(changes) = &action {
                self.auditor.note_commit(changes, self.index)?;
            }
            match self.driver.start_io(action) {
                None => {}
                Some(Action::Answer(ticket, answer)) => self.answer(ticket, &answer)?,
                Some(Action::Push(notice)) => {
                    self.driver.trace.note(|| format!("push: {notice:?}"));
                    self.coverage.notice(&notice);
                    self.auditor.push_notice_received(&notice)?;
                }
                Some(other) => return Err(Breach(format!("unexpected {other:?}"))),
            }
        }
        self.auditor.check_push_notices(false)
    }

    pub(super) fn handle(&mut self, event: Event) -> Verdict {
        let committed = if let Event::Committed(commit) = event { Some(commit) } else { None };
        if committed.is_some() {
            self.trusts_clock = false;
            let survived = match self.pending_fault {
                Some(Fault::CommitUnknownHappened) => true,
                Some(Fault::IoFailed) => !self.driver.disk.has_pending_errors(),
                _ => false,
            };
            if survived && let Some(fault) = self.pending_fault.take() {
                self.coverage.fault(fault);
            }
        }
        match self.driver.deliver(event) {
            Ok(actions) => self.carry_out(actions)?,
            Err(failure) => return self.commit_failed(&failure),
        }
        committed.map_or(Ok(()), |commit| self.check_copies(commit))
    }

    /// Checks that the messages that groups dead-lettered in a durable commit are in their queues, unchanged.
    fn check_copies(&mut self, commit: CommitSequence) -> Verdict {
        let copies = self.auditor.copies_durable(commit, self.index, self.driver.open.environment.stamp())?;
        if copies.is_empty() {
            return Ok(());
        }
        self.coverage.copies(copies.len());
        self.auditor.check_copied(&copies, &self.dump()?)
    }

    pub(super) fn break_something(&mut self) -> Verdict {
        if !self.faults_on {
            return Ok(());
        }
        let random = &mut self.driver.streams.faults;
        if self.pending_fault.is_none() && random.chance(30) {
            self.pending_fault = draw_commit_fault(random);
            self.driver.next_fault.set(self.pending_fault);
        }
        if self.pending_fault.is_none() && self.driver.disk.schedule_errors() {
            self.driver.trace.note(|| "writes or flushes will fail".to_owned());
            self.pending_fault = Some(Fault::IoFailed);
        }
        if !self.trusts_clock && random.chance(14) {
            self.coverage.fault(match self.driver.clock.disturb(random) {
                ClockFault::Back => Fault::ClockBack,
                ClockFault::Forward => Fault::ClockForward,
                ClockFault::Frozen => Fault::ClockFrozen,
            });
        }
        if random.chance(10) {
            self.driver.clock.set_right();
        }
        if random.chance(20) {
            let waiting: Vec<Ticket> = self.tickets.keys().copied().collect();
            if let Some(&ticket) = random.pick(&waiting) {
                self.coverage.fault(Fault::Abandoned);
                self.driver.trace.note(|| format!("#{ticket} is abandoned"));
                self.abandoned.insert(ticket);
                self.driver.open.environment.abandon(ticket);
            }
        }
        while let Some(&(at, planned)) = self.plan.last() {
            if at > self.submitted {
                break;
            }
            self.plan.pop();
            self.carry_out_plan(planned)?;
        }
        Ok(())
    }
}
