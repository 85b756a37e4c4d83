//! The faults and checks that the simulations of jobs, pools, workers, apps and evidence share.
//!
//! Every commit is checked exactly once. One that a power cut interrupts is checked after the restart, if it survived,
//! and before the requests that caused it are forgotten.

use millpond_rules::time::Timestamp;
use millpond_runtime::CommitFailure;
use millpond_runtime::environment::{Action, Ticket};
use millpond_store::{Lineage, StoreErrorKind};

use super::{Backup, Driver, pause};
use crate::auditor::{Breach, Verdict, demand};
use crate::faults::draw_commit_fault;
use crate::io::Event;

/// The number of steps within which the server must become idle.
const STEPS_MAX: u64 = 20_000;

/// The clients and the model of a simulation. The provided methods run the server and inject faults.
pub(crate) trait Simulation: Sized {
    fn new(driver: Driver) -> Self;

    fn driver(&mut self) -> &mut Driver;

    fn run(&mut self) -> Verdict;

    /// Checks the store after one commit.
    fn check_commit(&mut self) -> Verdict;

    /// Checks that the store is as it was at the last checked commit. Called after a crash or a failed commit.
    fn check_recovery(&mut self) -> Verdict {
        Ok(())
    }

    /// Handles a response or notice.
    fn receive(&mut self, action: Action) -> Verdict;

    /// Reloads the stored state after a restart, and forgets the calls that will get no response.
    fn reopened(&mut self, is_lost: impl Fn(Ticket) -> bool) -> Verdict;

    /// Copies the store. A simulation whose model depends on the history copies that too.
    fn back_up(&mut self) {
        let driver = self.driver();
        driver.backup = Some(driver.back_up());
    }

    /// Restores the backup with [`Self::restore_from`], if there is one.
    fn restore(&mut self) -> Verdict {
        self.driver().backup.take().map_or(Ok(()), |backup| self.restore_from(backup))
    }

    /// Disconnects the client of the Nth long poll, if there is one.
    fn abandon(&mut self, _nth: usize) {}

    /// Injects a fault now and then, advances the clock, and takes a step.
    fn step_with_faults(&mut self) -> Verdict {
        let driver = self.driver();
        if !driver.disk.has_pending_errors() && driver.disk.schedule_errors() {
            driver.trace.note(|| "writes or flushes will fail".to_owned());
            driver.note("I/O faults");
        }
        let can_back_up = driver.can_back_up();
        let random = &mut driver.streams.faults;
        match random.below(1_000) {
            0..5 => driver.next_fault.set(draw_commit_fault(random)),
            5..9 => self.plan_crash()?,
            9..11 => {
                driver.clock.disturb(random);
                driver.note("clock faults");
            }
            11..15 if can_back_up => self.back_up(),
            15 => {
                self.finish_power_cut()?;
                self.restore()?;
            }
            16..40 => {
                let nth = random.size(0, 2);
                self.abandon(nth);
            }
            // Runs with power cuts are slow and few, so each gets three times as many crashes.
            40..48 if driver.disk.loses_power() => self.plan_crash()?,
            _ => {}
        }
        let driver = self.driver();
        driver.clock.tick(&mut driver.streams.latency);
        self.step()
    }

    /// Crashes now, or schedules a power cut for a later write or flush.
    fn plan_crash(&mut self) -> Verdict {
        self.finish_power_cut()?;
        if self.driver().disk.arm() { Ok(()) } else { self.crash() }
    }

    /// Cuts the power now if a cut is scheduled.
    fn finish_power_cut(&mut self) -> Verdict {
        if self.driver().disk.is_armed() { self.crash() } else { Ok(()) }
    }

    /// Ensures that no planned fault strikes later.
    fn stop_faults(&mut self) -> Verdict {
        let driver = self.driver();
        driver.next_fault.set(None);
        driver.disk.heal();
        self.finish_power_cut()
    }

    /// Lets some I/O finish, and usually runs a round.
    fn step(&mut self) -> Verdict {
        for _ in 0..self.driver().streams.latency.below(12) {
            let driver = self.driver();
            let event = driver.open.io.advance(&mut driver.streams.latency);
            if driver.disk.has_failed() {
                return self.crash();
            }
            self.observe()?;
            event.map_or(Ok(()), |event| self.handle(event))?;
        }
        let actions = self.driver().round();
        self.carry_out(actions)
    }

    /// Runs the server with the clock stopped until it is idle, and returns the time.
    fn run_until_idle(&mut self) -> Result<Timestamp, Breach> {
        self.driver().trace.note(|| "the clock stops".to_owned());
        for _ in 0..STEPS_MAX {
            self.step()?;
            let driver = self.driver();
            if driver.is_idle() {
                driver.note("idle checks");
                return Ok(driver.now());
            }
        }
        Err(Breach("the server never becomes idle".to_owned()))
    }

    /// Checks the store if a commit has just been written.
    fn observe(&mut self) -> Verdict {
        let driver = self.driver();
        let last = driver.last_commit()?;
        let checked = std::mem::replace(&mut driver.checked, last);
        if last == checked {
            return Ok(());
        }
        demand!(last > checked, "commit {checked} is lost: the store is back at commit {last}");
        driver.trace.note(|| format!("commit {last} is written"));
        self.check_commit()
    }

    fn handle(&mut self, event: Event) -> Verdict {
        match self.driver().deliver(event) {
            Ok(actions) => self.carry_out(actions),
            Err(failure) => self.recover(&failure),
        }
    }

    fn carry_out(&mut self, actions: Vec<Action>) -> Verdict {
        for action in actions {
            let Some(other) = self.driver().start_io(action) else { continue };
            match &mut self.driver().paused_polls {
                Some(polls) => pause::receive(&other, polls)?,
                None => self.receive(other)?,
            }
        }
        Ok(())
    }

    /// Kills the server after some of its commits are written. No request gets a response.
    fn crash(&mut self) -> Verdict {
        for _ in 0..self.driver().streams.faults.below(3) {
            self.driver().open.io.write();
            if !self.driver().disk.has_failed() {
                self.observe()?;
            }
        }
        let driver = self.driver();
        driver.trace.note(|| "the server crashes".to_owned());
        driver.note("crashes");
        let (is_interrupted, checked) = (driver.disk.has_failed(), driver.checked);
        driver.disk.crash()?;
        driver.reopen()?;
        self.check_restart()?;
        let driver = self.driver();
        if is_interrupted {
            driver.note("power cuts during a write");
            driver.note(if driver.checked == checked {
                "interrupted commits lost"
            } else {
                "interrupted commits kept"
            });
        }
        self.reopened(|_| true)
    }

    /// Checks what the store holds after a crash or a failed commit.
    fn check_restart(&mut self) -> Verdict {
        self.observe()?;
        let lineage = self.driver().open.lineage;
        demand!(lineage == Lineage::Restarted, "after a restart the store opens as {lineage:?}");
        self.check_recovery()
    }

    fn restore_from(&mut self, Backup(index): Backup) -> Verdict {
        let driver = self.driver();
        driver.trace.note(|| "a backup is restored".to_owned());
        driver.note("restores");
        driver.disk.restore(index)?;
        driver.backups = index + 1;
        let now = driver.now();
        driver.clock.pass_all_history(driver.openings, now);
        driver.reopen()?;
        driver.checked = driver.last_commit()?;
        self.reopened(|_| true)
    }

    /// Handles a failed commit as the engine's driver does: the requests that were not applied carry over.
    fn recover(&mut self, failure: &CommitFailure) -> Verdict {
        demand!(failure.error.kind != StoreErrorKind::Corrupt, "an invalid commit: {failure:?}");
        self.driver().note("failed commits");
        let left = self.driver().reopen();
        if self.driver().disk.has_failed() {
            return self.crash();
        }
        let left = left?;
        self.check_restart()?;
        self.reopened(|ticket| left.doubtful.contains(&ticket) || left.later.contains(&ticket))?;
        self.driver().open.environment.resume(left);
        Ok(())
    }
}
