//! The model of one queue, as its operators see it.

use std::collections::{BTreeMap, BTreeSet};

use millpond_rules::id::{MessageId, QueueNumber, Sequence};
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::queue::{PurgeTarget, QueueRow, Role};
use millpond_rules::time::Timestamp;
use millpond_rules::topic::Start;

use crate::auditor::group_order::LogLeaseResult;
use crate::auditor::order::LeaseResult;
use crate::auditor::{Answered, Auditor, Token, Verdict, demand};
use crate::names::{id_of, topic_of};

/// One queue.
#[derive(Clone, Debug)]
pub struct QueueModel {
    /// Its number.
    pub number: QueueNumber,
    /// Its role.
    pub role: Role,
    /// Its name.
    pub name: Box<str>,
    /// Its policies.
    pub spec: QueueSpec,
    /// Its earlier policies, each with the index at which it was known to be replaced.
    former: Vec<(u64, QueueSpec)>,
    /// The index at which its ordering policy last changed.
    pub(super) order_changed: u64,
    /// Its labels and other metadata.
    pub annotations: Box<str>,
    /// The version number of its policies.
    pub generation: u64,
    /// Its etag, or empty if it has changed since it was last seen.
    pub etag: String,
    /// Whether it still exists.
    pub alive: bool,
    /// Whether delivery is paused.
    pub paused: bool,
    /// The index at which `paused` last changed.
    pub pause_changed: u64,
    /// The index of its last purge or its deletion.
    pub emptied: u64,
    /// The highest sequence that a purge is known to have covered.
    pub purged_through: Sequence,
    /// The index of the last purge of its dead letters, or of its deletion.
    pub dead_emptied: u64,
    /// The highest sequence that such a purge is known to have covered.
    pub dead_purged_through: Sequence,
    /// Its deliveries in this era.
    pub(super) lease_results: Vec<LeaseResult>,
    /// For a group, its deliveries in this era.
    pub(super) log_lease_results: Vec<LogLeaseResult>,
    /// For a group, its start, if a client has seen it.
    pub(super) begun: Option<Begun>,
    /// For a group, the index of the last comparison with the store, and the messages that then preceded its start.
    pub(super) behind: Option<(u64, BTreeSet<Token>)>,
    /// For a group, the messages that a purge may have skipped since then, each with the purge's latest time.
    pub(super) perhaps_skipped: BTreeMap<Token, Timestamp>,
    /// For a group, the most runs in any log at that comparison, and the messages leased by ID since.
    pub(super) runs: (usize, BTreeSet<MessageId>),
}

/// A group's start.
#[derive(Clone, Copy, Debug)]
pub(super) enum Begun {
    /// Before all existing messages.
    Earliest,
    /// After the messages that were visible at its creation. Holds the index of the response and the latest
    /// time of the creation.
    Latest(u64, Timestamp),
}

impl QueueModel {
    pub(super) fn new(row: &QueueRow, index: u64) -> Self {
        Self {
            number: row.number,
            role: row.role,
            name: row.name.clone(),
            spec: row.spec.clone(),
            former: Vec::new(),
            order_changed: 0,
            annotations: row.annotations.clone(),
            generation: row.generation,
            etag: millpond_rules::queue::etag(row),
            alive: true,
            paused: row.paused_at.is_some(),
            pause_changed: index,
            emptied: 0,
            purged_through: row.purged_through,
            dead_emptied: 0,
            dead_purged_through: row.dead_purged_through,
            lease_results: Vec::new(),
            log_lease_results: Vec::new(),
            begun: None,
            behind: None,
            perhaps_skipped: BTreeMap::new(),
            runs: (0, BTreeSet::new()),
        }
    }

    /// Returns whether it may have this etag.
    #[must_use]
    pub fn may_have(&self, etag: &str) -> bool {
        self.etag.is_empty() || self.etag == etag
    }

    /// Iterates over the policies in effect at any time since `index`.
    pub fn specs_since(&self, index: u64) -> impl Iterator<Item = &QueueSpec> {
        let former = self.former.iter().filter(move |(until, _)| *until >= index).map(|(_, spec)| spec);
        former.chain(std::iter::once(&self.spec))
    }

    /// Records policies that may have been in effect for a while without being seen.
    pub(super) fn may_have_had(&mut self, spec: &QueueSpec, index: u64) {
        self.order_changed = index;
        self.former.push((index, spec.clone()));
    }

    /// Replaces its policies.
    fn take_policies(&mut self, spec: &QueueSpec, index: u64) {
        if self.spec != *spec {
            if self.spec.order != spec.order || self.spec.fresh_first != spec.fresh_first {
                self.order_changed = index;
            }
            self.former.push((index, std::mem::replace(&mut self.spec, spec.clone())));
        }
    }

    /// Adopts a queue row.
    pub(super) fn take_over(&mut self, row: &QueueRow, index: u64) {
        self.take_policies(&row.spec, index);
        self.annotations = row.annotations.clone();
        self.generation = row.generation;
        self.etag = millpond_rules::queue::etag(row);
    }
}

impl Auditor {
    /// Checks and records the creation of a queue.
    pub fn created(&mut self, row: &QueueRow, start: Start, answered: &Answered<'_>) -> Verdict {
        let index = answered.index;
        demand!(!self.names.contains_key(&row.name), "{} was made twice", row.name);
        demand!(!self.queues.contains_key(&row.number), "queue number {} was given twice", row.number);
        self.names.insert(row.name.clone(), row.number);
        self.name_changes.insert(row.name.clone(), index);
        if row.role == Role::Topic {
            self.topic_created(id_of(&row.name));
        }
        let mut made = QueueModel::new(row, index);
        made.begun = match (row.role, start) {
            (Role::Group { .. }, Start::Latest) => Some(Begun::Latest(index, answered.stamp)),
            (Role::Group { .. }, Start::Earliest) => Some(Begun::Earliest),
            _ => None,
        };
        self.queues.insert(row.number, made);
        Ok(())
    }

    /// Records the update of a queue, or of a topic and its partitions.
    pub fn updated(&mut self, row: &QueueRow, index: u64) {
        if let Some(queue) = self.queues.get_mut(&row.number) {
            queue.take_over(row, index);
        }
        let follows = |queue: &&mut QueueModel| queue.role == Role::Partition { topic: row.number };
        for partition in self.queues.values_mut().filter(follows) {
            partition.take_policies(&row.spec, index);
        }
    }

    /// Records the deletion of a queue, or of a topic with its partitions and groups.
    pub fn deleted(&mut self, name: &str, index: u64) {
        let part = |other: &str| topic_of(other) == Some(name);
        let gone = self.names.keys().filter(|other| ***other == *name || part(other));
        for name in gone.cloned().collect::<Vec<_>>() {
            let Some(number) = self.names.remove(&name) else { continue };
            self.name_changes.insert(name, index);
            if let Some(queue) = self.queues.get_mut(&number) {
                queue.alive = false;
                queue.emptied = index;
                queue.dead_emptied = index;
            }
        }
    }

    /// Records a pause or resume.
    pub fn paused(&mut self, name: &str, paused: bool, index: u64) {
        let number = self.names.get(name).copied();
        if let Some(queue) = number.and_then(|number| self.queues.get_mut(&number))
            && queue.paused != paused
        {
            queue.paused = paused;
            queue.pause_changed = index;
        }
    }

    /// Checks and records a purge. Messages known to be in the queue must no longer be leased or returned.
    pub fn purged(
        &mut self,
        name: &str,
        target: PurgeTarget,
        count: u64,
        answered: &Answered<'_>,
    ) -> Verdict {
        let Some(&number) = self.names.get(name) else { return Ok(()) };
        match self.queues.get(&number).map(|queue| queue.role) {
            Some(Role::Queue) => {}
            _ if target == PurgeTarget::DeadLetters => {
                demand!(count == 0, "{count} dead letters of {name} were removed, which has none");
                return Ok(());
            }
            Some(Role::Group { .. }) => return self.purged_group(number, count, answered),
            _ => return self.purged_logs(number, count, answered),
        }
        let certain = self.messages.values().filter(|message| !self.is_tentative(message));
        let highest = certain.map(|message| message.id.sequence).max().unwrap_or_default();
        let Some(queue) = self.queues.get_mut(&number) else { return Ok(()) };
        queue.etag.clear();
        if target != PurgeTarget::DeadLetters {
            queue.emptied = answered.index;
            for message in self.messages.values_mut() {
                let waits = message.queue == number && message.dead_at.is_none();
                if waits && !message.moved && message.purged.is_none() {
                    message.purged = Some(answered.stamp);
                    message.changed = answered.index;
                    queue.purged_through = queue.purged_through.max(message.id.sequence);
                }
            }
        }
        if target == PurgeTarget::Waiting {
            return Ok(());
        }
        queue.dead_emptied = answered.index;
        queue.dead_purged_through = queue.dead_purged_through.max(highest);
        let mut certain = 0;
        let dead = self.messages.values().filter(|one| one.queue == number && one.dead_at.is_some());
        let dead: Vec<_> = dead.map(|message| message.id).collect();
        for id in dead {
            let unseen = self.unseen_of(None, id).unwrap_or_default();
            let Some(message) = self.by_id.get(&id).and_then(|token| self.messages.get_mut(token)) else {
                continue;
            };
            certain += u64::from(message.expires.0 > answered.stamp);
            message.is_removed(unseen, answered.index);
        }
        demand!(count >= certain, "a purge of {name} removed {count} messages, {certain} were dead");
        Ok(())
    }

    /// Checks a returned queue against the model.
    pub fn shown(&mut self, row: &QueueRow) -> Verdict {
        let number = self.names.get(&row.name).copied();
        demand!(
            number == Some(row.number),
            "{} is shown with number {}, known with {number:?}",
            row.name,
            row.number
        );
        let Some(queue) = self.queues.get_mut(&row.number) else { return Ok(()) };
        demand!(
            queue.paused == row.paused_at.is_some(),
            "{} is shown paused since {:?}, known paused: {}",
            row.name,
            row.paused_at,
            queue.paused
        );
        demand!(queue.spec == row.spec, "{} is shown with other policies than it was given", row.name);
        demand!(
            queue.annotations == row.annotations && queue.generation == row.generation,
            "{} is shown with {} and generation {}, known are {} and {}",
            row.name,
            row.annotations,
            row.generation,
            queue.annotations,
            queue.generation
        );
        queue.etag = millpond_rules::queue::etag(row);
        Ok(())
    }

    /// Returns whether the named queue is paused.
    #[must_use]
    pub fn is_paused(&self, name: &str) -> bool {
        self.queue(name).is_some_and(|queue| queue.paused)
    }
}

/// Returns whether a time is in an inclusive range.
pub(super) fn within(time: Timestamp, range: (Timestamp, Timestamp)) -> bool {
    range.0 <= time && time <= range.1
}
