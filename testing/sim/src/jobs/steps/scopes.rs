//! Checks the scopes of idempotency keys in a queue that has jobs from before and after an upgrade from version 0.4.

use millpond_rules::id::CommitSequence;
use millpond_rules::job::{JobQueueRow, JobView, NewJob};
use millpond_rules::record::Record;
use millpond_rules::{ChangeSet, JobCommand};

use super::{QUEUE, World};
use crate::auditor::{Verdict, demand};
use crate::driver::Simulation as _;

impl World {
    /// Sends a job, and restarts on the queue's row as version 0.4 would have stored it.
    pub(super) fn upgrade(&mut self) -> Verdict {
        self.submit(JobCommand::Send(QUEUE.into(), vec![NewJob::default()]));
        self.run_until_idle()?;
        self.old_job = self.stored.jobs.values().next().map(|job| job.row.id);
        let mut row = JobQueueRow::clone(&self.stored.queues[QUEUE]);
        row.scoped_from = None;
        let dump = self.driver.dump()?;
        self.driver.open.io.commit(ChangeSet {
            commit: CommitSequence(dump.commit.0 + 1),
            environment: dump.environment,
            records_put: vec![Record::JobQueue(row.into())],
            ..ChangeSet::default()
        });
        self.driver.open.io.write();
        self.crash()
    }

    pub(super) fn check_scope(&self, job: &JobView) -> Verdict {
        let first = job.row.root.unwrap_or(job.row.id);
        let expected =
            if self.old_job == Some(first) { first.to_string() } else { format!("{QUEUE}:{first}") };
        let scope = job.step_scope(QUEUE).unwrap_or_else(|| job.row.id.to_string());
        demand!(scope.split('.').next() == Some(&expected), "{job:?} has the scope {scope}, not {expected}");
        Ok(())
    }
}
