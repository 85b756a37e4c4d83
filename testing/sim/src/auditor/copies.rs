//! Checks groups' dead letters. A message that a group dead-letters is copied to a queue, with a new ID and
//! the same content.
//!
//! No response contains those IDs, so the harness reports the copies in each commit. This module checks that
//! exactly the required copies were created.

use std::collections::BTreeSet;

use millpond_rules::id::{CommitSequence, LeaseGeneration, QueueNumber, Sequence};
use millpond_rules::queue::spec::AtLimit;
use millpond_rules::queue::{DeliveryRow, DeliveryState, MessageContent};
use millpond_rules::time::Timestamp;
use millpond_rules::{ChangeSet, Command, DeliveryChange};
use millpond_store::MemoryDump;

use crate::auditor::doubt::{Doubt, Stored};
use crate::auditor::message::Base;
use crate::auditor::{Auditor, Breach, Message, Token, Verdict, demand, token_of};
use crate::workload::data_of;

/// The bit that marks a copy's token. No sent message has it.
const COPIES: Token = 1 << 62;

/// A copy that a commit created.
#[derive(Clone, Debug)]
pub struct CopyModel {
    /// The original message.
    pub source: Token,
    /// The group that dead-lettered it.
    pub group: QueueNumber,
    /// Its initial delivery row.
    row: DeliveryRow,
    /// The commit that created it, until that commit is durable.
    created_by: Option<CommitSequence>,
}

impl Auditor {
    /// Returns the token of a leased or stored message. A copy has its own.
    #[must_use]
    pub fn token_named(&self, sequence: Sequence, content: &MessageContent) -> Token {
        if self.is_copy(sequence) { COPIES | sequence.0 } else { token_of(content) }
    }

    fn is_copy(&self, sequence: Sequence) -> bool {
        self.copies.contains_key(&sequence)
            || self.pending_copies.iter().any(|(_, row, _)| row.sequence == sequence)
    }

    /// Removes copies from a redrive without a destination. In this model every message of a topic is for all its groups,
    /// so redrives to a group have a simulation of their own.
    pub fn keep_copies_from_groups(&self, command: &mut Command) {
        match command {
            Command::Once(once) => self.keep_copies_from_groups(&mut once.command),
            Command::MoveMessages(moves) if moves.to.is_none() => {
                moves.messages.retain(|id| !self.is_copy(id.sequence));
            }
            _ => {}
        }
    }

    /// Returns whether a message is a copy whose commit is not durable yet.
    pub(super) fn is_tentative(&self, message: &Message) -> bool {
        self.copies.get(&message.id.sequence).is_some_and(|copy| copy.created_by.is_some())
    }

    /// Returns whether a group's delivery ended in a dead-letter copy.
    pub(super) fn is_copied(&self, own: &Message) -> bool {
        let of = |copy: &CopyModel| {
            Some(copy.group) == own.reader
                && copy.row.sent_at == own.id.sent_at
                && self.by_id.get(&own.id) == Some(&copy.source)
        };
        self.copies.values().any(of)
    }

    /// Records the copies of a commit in flight.
    pub(super) fn record_copies(&mut self, changes: &ChangeSet, index: u64) -> Verdict {
        let mut made = BTreeSet::new();
        for copy in &changes.copies {
            let row = changes.deliveries.iter().find_map(|change| match change {
                DeliveryChange::Insert(row) if row.sequence == copy.to => Some(row),
                _ => None,
            });
            let Some(row) = row else {
                return Err(Breach(format!("{} is copied and is nobody's", copy.from)));
            };
            demand!(made.insert(copy.to), "{} is made twice", copy.to);
            self.pending_copies.push((copy.from, row.clone(), changes.commit));
        }
        self.know_copies(index)
    }

    /// Adds the copies whose source is known. A send's response can arrive after its message was copied.
    fn know_copies(&mut self, index: u64) -> Verdict {
        for (from, row, commit) in std::mem::take(&mut self.pending_copies) {
            let source = self.by_id.iter().find(|(id, _)| id.sequence == from).map(|(_, token)| *token);
            match source {
                Some(source) => self.admit_copy(&row, source, commit, index)?,
                None => self.pending_copies.push((from, row, commit)),
            }
        }
        Ok(())
    }

    /// Returns the newest known group with the dead letter's name, since a deleted one dead-letters nothing.
    fn group_of_copy(&self, row: &DeliveryRow) -> Option<QueueNumber> {
        let name = &row.dead_letter.as_ref()?.queue;
        self.queues.values().filter(|queue| queue.name == *name).map(|queue| queue.number).max()
    }

    /// Corrects the group of a copy that was recorded before the response that created its group again.
    fn correct_group(&mut self, sequence: Sequence) {
        let Some(copy) = self.copies.get(&sequence) else { return };
        let received = |group: &QueueNumber| self.progress.contains_key(&(*group, copy.source));
        let newer = self.group_of_copy(&copy.row).filter(|newest| received(newest) && !received(&copy.group));
        if let (Some(group), Some(copy)) = (newer, self.copies.get_mut(&sequence)) {
            copy.group = group;
        }
    }

    fn admit_copy(
        &mut self,
        row: &DeliveryRow,
        source: Token,
        commit: CommitSequence,
        index: u64,
    ) -> Verdict {
        let id = row.message_id();
        let Some(group) = self.group_of_copy(row) else {
            return Err(Breach(format!("{id} is a dead letter of {:?}", row.dead_letter)));
        };
        let Some(sent) = self.messages.get(&source) else { return Ok(()) };
        demand!(sent.id.sequence != row.sequence && sent.id != id, "{id} is copied under its own id");
        demand!(sent.id.sent_at == id.sent_at, "{id} is a copy of {} and was not sent then", sent.id);
        let counts = (row.delivery_count, row.failure_count, row.lost_lease_count, row.lease_generation);
        // A long poll may have leased it immediately.
        let granted = row.state == DeliveryState::Leased;
        let fresh = counts == (0, 0, 0, LeaseGeneration(0));
        demand!(granted || fresh, "{id} is a copy and counts {counts:?}");
        let made = Message {
            id,
            reader: None,
            delivery: id.sequence,
            queue: row.queue,
            delay: std::time::Duration::ZERO,
            may_be_later: false,
            expires: (row.expires_at, row.expires_at),
            sent_index: index,
            sent_era: self.era,
            moved: true,
            revived: false,
            changed: index,
            dead_at: None,
            home: row.dead_letter.as_ref().map(|dead| dead.queue.clone()),
            floor: LeaseGeneration(0),
            unsure: LeaseGeneration(0),
            purged: None,
            not_before: None,
            grants: std::collections::BTreeMap::new(),
            base: Base::default(),
            life: crate::auditor::Life::Alive,
            may_be_stored: true,
            ..sent.clone()
        };
        let token = COPIES | id.sequence.0;
        let copy = CopyModel { source, group, row: row.clone(), created_by: Some(commit) };
        self.copies.insert(id.sequence, copy);
        self.by_id.insert(id, token);
        self.messages.insert(token, made);
        Ok(())
    }

    /// Confirms and returns the copies of a durable commit whose responses have all arrived.
    pub fn copies_durable(
        &mut self,
        commit: CommitSequence,
        index: u64,
        now: Timestamp,
    ) -> Result<Vec<Sequence>, Breach> {
        self.know_copies(index)?;
        let unknown = self.pending_copies.iter().find(|(_, _, created_by)| *created_by <= commit);
        demand!(unknown.is_none(), "copies were made of what was never sent: {unknown:?}");
        let made = self.copies.iter().filter(|(_, copy)| copy.created_by == Some(commit));
        let made: Vec<Sequence> = made.map(|(sequence, _)| *sequence).collect();
        for sequence in &made {
            self.correct_group(*sequence);
            self.check_given_up(*sequence, &Doubt::about(&[], self), now)?;
            self.copy_stays(*sequence, index);
        }
        Ok(made)
    }

    /// Checks that the group had to dead-letter the message to this queue.
    fn check_given_up(&self, sequence: Sequence, doubt: &Doubt<'_>, now: Timestamp) -> Verdict {
        let Some(copy) = self.copies.get(&sequence) else { return Ok(()) };
        let Some(own) = self.progress.get(&(copy.group, copy.source)) else {
            let unseen = self.messages.get(&copy.source).is_some_and(|sent| {
                self.unseen_of(Some(copy.group), sent.id).is_some()
                    || doubt.messages.contains(&(Some(copy.group), sent.id))
            });
            demand!(unseen, "{sequence} is a copy of what group {} never got", copy.group);
            return Ok(());
        };
        let id = own.id;
        demand!(!self.is_held(own, now) || doubt.is_about(own), "{id} was given up while it was held");
        let target = self.queues.get(&copy.row.queue).map(|queue| &*queue.name).unwrap_or_default();
        let unseen = self.unseen_of(own.reader, id).is_some() || doubt.is_about(own);
        let policies = self.policies_since(own, own.last_asked());
        let mut policies = policies.iter();
        let allowed = policies.any(|spec| {
            let there = matches!(&spec.at_limit, AtLimit::MoveTo { queue, .. } if **queue == *target);
            there && (unseen || own.may_be_out(spec))
        });
        demand!(allowed, "{id} of group {} was given up to {target}: {:?}", copy.group, own.grants);
        Ok(())
    }

    fn copy_stays(&mut self, sequence: Sequence, index: u64) {
        let Some(copy) = self.copies.get_mut(&sequence) else { return };
        copy.created_by = None;
        let (group, source) = (copy.group, copy.source);
        let unseen = self.messages.get(&source).and_then(|sent| self.unseen_of(Some(group), sent.id));
        if let Some(own) = self.progress.get_mut(&(group, source)) {
            own.is_removed(unseen.unwrap_or_default(), index);
        }
    }

    /// Reconciles copies after a failure: keeps the stored ones and discards the rest.
    pub(super) fn settle_copies(
        &mut self,
        stored: &Stored<'_>,
        doubt: &Doubt<'_>,
        (now, index): (Timestamp, u64),
    ) -> Verdict {
        self.know_copies(index)?;
        self.pending_copies.clear();
        let open = self.copies.iter().filter(|(_, copy)| copy.created_by.is_some());
        let open: Vec<Sequence> = open.map(|(sequence, _)| *sequence).collect();
        for sequence in open {
            let token = COPIES | sequence.0;
            // A later durable commit may have deleted the copy. In that case its source has left the group.
            let source = self.copies.get(&sequence).map(|copy| (copy.group, copy.source));
            let given_up = source.is_some_and(|(group, source)| stored.row(Some(group), source).is_none());
            if stored.rows.contains_key(&token) || given_up && self.removals.contains_key(&sequence) {
                self.check_given_up(sequence, doubt, now)?;
                self.copy_stays(sequence, index);
                continue;
            }
            self.copies.remove(&sequence);
            if let Some(message) = self.messages.remove(&token) {
                self.by_id.remove(&message.id);
            }
        }
        Ok(())
    }

    /// Checks that copies have the content of their sources, including chunks.
    pub fn check_copied(&self, copies: &[Sequence], dump: &MemoryDump) -> Verdict {
        for stored in dump.messages.iter().filter(|stored| copies.contains(&stored.sequence)) {
            let to = stored.sequence;
            let Some(source) = self.copies.get(&to).and_then(|copy| self.messages.get(&copy.source)) else {
                continue;
            };
            let chunks = |sequence| {
                let own = dump.chunks.iter().filter(move |chunk| chunk.sequence == sequence);
                own.map(|chunk| (chunk.number, &chunk.data))
            };
            let is_like = |content: &MessageContent| {
                let sent = &source.content;
                content.attributes == sent.attributes
                    && content.data_kind == sent.data_kind
                    && content.data.size_bytes() == sent.data.size_bytes()
            };
            demand!(is_like(&stored.content), "{to} is a copy of {} with other content", source.id);
            let from = dump.messages.iter().find(|row| row.sequence == source.id.sequence);
            if let Some(from) = from {
                demand!(
                    from.content == stored.content && from.chunks == stored.chunks,
                    "{to} is not like {}",
                    source.id
                );
                let (one, other) = (chunks(to), chunks(source.id.sequence));
                demand!(one.eq(other), "{to} has other chunks than {}", source.id);
            } else if stored.chunks > 1 {
                let token = token_of(&source.content);
                let mut own = chunks(to);
                let same = own.all(|(number, data)| **data == *data_of(token, number, &self.settings));
                demand!(same, "{to} has other data than was sent as {}", source.id);
            }
        }
        Ok(())
    }
}
