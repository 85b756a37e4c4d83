//! The checks that precede a commit, or a command of an application transaction.

use millpond_rules::id::CommitSequence;
use millpond_rules::queue::{DeliveryState, LeaseRef, Role};
use millpond_rules::time::Timestamp;
use millpond_rules::{ChangeSet, DeliveryChange};

use super::{Environment, is_whole_in_chunk, range_keys};
use crate::memory::AppTransactionError;
use crate::{StoreError, StoreErrorKind};

impl Environment {
    /// Checks the fence: returns `Fenced` unless `epoch` is current and `commit` is the next commit number.
    pub(in crate::memory) fn claim(&self, epoch: u64, commit: CommitSequence) -> Result<(), StoreError> {
        if self.epoch == epoch && self.commit.0.checked_add(1) == Some(commit.0) {
            return Ok(());
        }
        let found = format!("commit {commit} of epoch {epoch} meets {} of {}", self.commit, self.epoch);
        Err(StoreError::new(StoreErrorKind::Fenced, found))
    }

    /// Validates every change against the stored rows first, so that a failed commit changes nothing.
    pub(in crate::memory) fn check(&self, changes: &ChangeSet) -> Result<(), StoreError> {
        self.intake.check(changes)?;
        self.check_chunks(changes)?;
        self.check_copies(changes)?;
        for change in &changes.deliveries {
            let (sequence, expected) = match change {
                DeliveryChange::Insert(row) => (row.sequence, false),
                DeliveryChange::Update(row) => (row.sequence, true),
                DeliveryChange::Remove(sequence) => (*sequence, true),
            };
            if self.deliveries.contains_key(&sequence) != expected {
                let found = if expected { "is not there" } else { "is there already" };
                return Err(StoreError::new(StoreErrorKind::Corrupt, format!("delivery {sequence} {found}")));
            }
        }

        match changes.messages.iter().find(|message| self.messages.contains_key(&message.sequence)) {
            None => Ok(()),
            Some(message) => {
                let context = format!("message {} is there already", message.sequence);
                Err(StoreError::new(StoreErrorKind::Corrupt, context))
            }
        }
    }
    fn check_copies(&self, changes: &ChangeSet) -> Result<(), StoreError> {
        let corrupt = |context| Err(StoreError::new(StoreErrorKind::Corrupt, context));
        for copy in &changes.copies {
            let Some(message) = self.messages.get(&copy.from) else {
                return corrupt(format!("message {} is not there to be copied", copy.from));
            };
            if self.messages.contains_key(&copy.to) {
                return corrupt(format!("message {} is there already", copy.to));
            }
            for number in 0..message.chunks {
                if !self.chunks.contains_key(&(copy.from, number)) {
                    return corrupt(format!("chunk {number} of {} is not there to be copied", copy.from));
                }
                if self.chunks.contains_key(&(copy.to, number)) {
                    return corrupt(format!("chunk {number} of {} is there already", copy.to));
                }
            }
        }

        Ok(())
    }

    fn check_chunks(&self, changes: &ChangeSet) -> Result<(), StoreError> {
        let written = changes.chunks.iter().map(|chunk| (chunk.sequence, chunk.number));
        let with_messages = changes.messages.iter().filter(|message| is_whole_in_chunk(message));
        let mut new = written.chain(with_messages.map(|message| (message.sequence, 0)));
        if let Some((sequence, number)) = new.find(|key| self.chunks.contains_key(key)) {
            let context = format!("chunk {number} of {sequence} is there already");
            return Err(StoreError::new(StoreErrorKind::Corrupt, context));
        }
        let mut removed = changes.chunks_removed.iter().flat_map(range_keys);
        if let Some((sequence, number)) = removed.find(|key| !self.chunks.contains_key(key)) {
            let context = format!("chunk {number} of {sequence} is not there");
            return Err(StoreError::new(StoreErrorKind::Corrupt, context));
        }
        Ok(())
    }

    /// Returns whether a name accepts sends, as of the last commit.
    pub(in crate::memory) fn takes_messages(&self, name: &str) -> bool {
        let mut named = self.queues.values().filter(|queue| !queue.deleted && *queue.name == *name);
        named.any(|queue| queue.role == Role::Queue || queue.role.is_log())
    }

    /// Checks that an application transaction may settle a lease, as of the last commit.
    pub(in crate::memory) fn check_settlement(
        &self,
        lease: &LeaseRef,
        now: Timestamp,
    ) -> Result<(), AppTransactionError> {
        let row = self.deliveries.get(&lease.delivery).ok_or(AppTransactionError::Stale)?;
        let mut queue = self.queues.get(&row.queue).ok_or(AppTransactionError::Stale)?;
        if let Role::Cursor { group, .. } = queue.role {
            queue = self.queues.get(&group).ok_or(AppTransactionError::Stale)?;
        }
        if queue.deleted {
            return Err(AppTransactionError::Stale);
        }
        if !queue.settled_by_sql {
            return Err(AppTransactionError::NotAllowed);
        }
        let held = row.state == DeliveryState::Leased
            && row.message_id() == lease.message
            && row.lease_generation == lease.generation
            && row.lease_generation >= self.row.leases_void_below
            && row.due_at > now;
        if held { Ok(()) } else { Err(AppTransactionError::Stale) }
    }
}
