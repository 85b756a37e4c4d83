//! Verifies an environment's checksums and counters on a snapshot. Nothing is changed.

mod entries;

use std::collections::BTreeMap;

use millpond_rules::id::{MessageId, QueueNumber, Sequence};
use millpond_rules::job::{JobEntry, JobId, JobKey, JobValue};
use millpond_rules::queue::{CountersRow, DeliveryRow, MessageRow, QueueRow, Role};
use millpond_rules::record::Record;
use millpond_store::{Snapshot, Snapshots, StoreError, StoreErrorKind, StoredRow};

use crate::MoveProgress;

/// Damage that [`check`] found.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Damage {
    /// The name of the queue, topic or group, if the damage is within one.
    pub queue: Option<String>,
    /// The message, if the damage is within one.
    pub message: Option<MessageId>,
    /// The job, if the damage is within one.
    pub job: Option<JobId>,
    /// A description of the damage.
    pub problem: String,
}

/// Checks an environment, and returns the number of messages checked and the damage. A database
/// that is too damaged to be read to its end is reported as damage too.
///
/// # Errors
/// `Unavailable` if the store cannot be reached.
pub fn check(
    from: &dyn Snapshots,
    environment: &str,
    progress: &mut dyn FnMut(MoveProgress),
) -> Result<(u64, Vec<Damage>), StoreError> {
    let mut checker = Checker::default();
    match checker.run(from, environment, progress) {
        Err(error) if error.kind == StoreErrorKind::Corrupt => {
            let cause =
                std::error::Error::source(&error).map(|source| format!(": {source}")).unwrap_or_default();
            checker.found(None, format!("the check stopped early: {}{cause}", error.context));
        }
        other => other?,
    }
    Ok((checker.messages, checker.found))
}

#[derive(Default)]
struct Checker {
    queues: BTreeMap<QueueNumber, Queue>,
    /// The intact bytes in each message's chunks. A snapshot has them before the messages.
    chunks: BTreeMap<Sequence, u64>,
    messages: u64,
    damaged_entries: Vec<JobKey>,
    found: Vec<Damage>,
}

struct Queue {
    row: QueueRow,
    stored: CountersRow,
    counted: CountersRow,
}

impl Checker {
    fn run(
        &mut self,
        from: &dyn Snapshots,
        environment: &str,
        progress: &mut dyn FnMut(MoveProgress),
    ) -> Result<(), StoreError> {
        let mut snapshot = from.snapshot(environment)?;
        let mut done = MoveProgress { rows: 0, rows_total: snapshot.head().counts.total() };
        progress(done);
        for problem in snapshot.storage_faults()?.into_iter().chain(snapshot.loss()) {
            self.found(None, problem);
        }
        loop {
            let page = snapshot.next_page()?;
            if page.is_empty() {
                break;
            }
            done.rows += page.len() as u64;
            page.into_iter().for_each(|row| self.take(row));
            progress(done);
        }
        self.check_counters();
        drop(snapshot);
        if !self.damaged_entries.is_empty() {
            self.name_damaged_entries(from.snapshot(environment)?.as_mut())?;
        }
        Ok(())
    }

    fn name_damaged_entries(&mut self, snapshot: &mut dyn Snapshot) -> Result<(), StoreError> {
        let jobs = entries::find_jobs(snapshot, &self.damaged_entries)?;
        for (key, job) in self.damaged_entries.iter().zip(jobs) {
            let part = key.checked_part().unwrap_or("an entry");
            self.found.push(Damage {
                queue: job.and_then(|(queue, _)| self.name_of(queue)),
                message: None,
                job: job.map(|(_, id)| id),
                problem: format!("{part} fails its checksum (entry {})", key.0),
            });
        }
        Ok(())
    }

    fn take(&mut self, row: StoredRow) {
        let is_damaged = row.is_damaged();
        match row {
            StoredRow::Queue(mut row, stored) => {
                // Owners precede their rows in a snapshot. Rows of a deleted owner count as deleted too.
                let is_gone = |owner| self.queues.get(&owner).is_none_or(|owner| owner.row.deleted);
                row.deleted |= match row.role {
                    Role::Queue | Role::Topic => false,
                    Role::Partition { topic } | Role::Group { topic } => is_gone(topic),
                    Role::Cursor { group, log, .. } => is_gone(group) || is_gone(log),
                };
                let stored = stored.map(|counters| *counters).unwrap_or_default();
                self.queues.insert(row.number, Queue { row: *row, stored, counted: CountersRow::default() });
            }
            StoredRow::Chunk(chunk) => {
                *self.chunks.entry(chunk.sequence).or_default() += chunk.data.len() as u64
            }
            StoredRow::Delivery(delivery, message) => {
                self.check_delivery(&delivery, message.as_ref(), is_damaged)
            }
            StoredRow::Record(Record::Job(JobEntry { key, value: JobValue::Damaged })) => {
                self.damaged_entries.push(key);
            }
            _ => {}
        }
    }

    fn check_delivery(&mut self, delivery: &DeliveryRow, message: Option<&MessageRow>, is_damaged: bool) {
        let chunk_bytes = self.chunks.remove(&delivery.sequence).unwrap_or(0);
        let is_orphan = match self.queues.get_mut(&delivery.queue) {
            Some(queue) if queue.row.is_gone(delivery) => return,
            Some(queue) => {
                queue.counted.count(delivery);
                false
            }
            None => delivery.queue != QueueNumber::NONE,
        };
        self.messages += u64::from(!delivery.is_progress());
        let problem = match message {
            _ if is_orphan => "its queue does not exist",
            None if delivery.is_progress() => return,
            None => "its payload is missing",
            Some(_) if is_damaged => "its payload or attributes fail their checksum",
            Some(message) if message.chunks > 0 && chunk_bytes != message.content.data.size_bytes() => {
                "a chunk of its payload is missing or fails its checksum"
            }
            Some(_) => return,
        };
        self.found.push(Damage {
            queue: self.name_of(delivery.queue),
            message: Some(delivery.message_id()),
            job: delivery.job.as_ref().map(|job| job.id),
            problem: problem.to_owned(),
        });
    }

    fn check_counters(&mut self) {
        let mut wrong = Vec::new();
        for queue in self.queues.values().filter(|queue| !queue.row.deleted) {
            for (name, stored, counted) in queue.stored.compare_with(&queue.counted) {
                if stored != counted {
                    wrong.push((
                        queue.row.number,
                        format!("the counter {name} is {stored}, but its rows add up to {counted}"),
                    ));
                }
            }
        }
        for (queue, problem) in wrong {
            self.found(Some(queue), problem);
        }
    }

    fn found(&mut self, queue: Option<QueueNumber>, problem: String) {
        let queue = queue.and_then(|number| self.name_of(number));
        self.found.push(Damage { queue, message: None, job: None, problem });
    }

    /// Returns the name of a queue, topic or group. A cursor has no name, so it uses its group's.
    fn name_of(&self, number: QueueNumber) -> Option<String> {
        let row = &self.queues.get(&number)?.row;
        let named =
            if let Role::Cursor { group, .. } = row.role { &self.queues.get(&group)?.row } else { row };
        Some(named.name.to_string())
    }
}
