//! A consumer group's cursors and recent acks, and the parsing of topic, group and partition names.
//!
//! Recent acks and the order of extensions are kept only in memory. They are lost when the environment
//! closes, including when it is idle.

use std::collections::{BTreeMap, VecDeque};

use crate::id::{LeaseGeneration, LogNumber, QueueNumber, Sequence};
use crate::limits;
use crate::queue::state::QueueState;
use crate::queue::{CountersRow, DeliveryRow, QueueRow, Role};
use crate::state::Core;
use crate::time::Timestamp;
use crate::topic::lanes::Lane;

#[derive(Debug, Default)]
pub(crate) struct Group {
    /// The cursor over each log from which the group has received a message.
    pub(crate) cursors: BTreeMap<QueueNumber, QueueNumber>,
    /// Recent acks, oldest first.
    acked: VecDeque<(Timestamp, Sequence)>,
    acked_as: BTreeMap<Sequence, (LeaseGeneration, Timestamp)>,
}

impl Group {
    /// Records an ack, keeping at most `most`.
    pub(crate) fn note_ack(&mut self, row: &DeliveryRow, now: Timestamp, most: usize) {
        let old = |at: Timestamp| at.plus(limits::ACK_REMEMBERED_FOR) <= now;
        while let Some(&(at, sequence)) = self.acked.front()
            && (old(at) || self.acked.len() >= most)
        {
            self.acked.pop_front();
            self.acked_as.remove(&sequence);
        }
        self.acked.push_back((now, row.sequence));
        self.acked_as.insert(row.sequence, (row.lease_generation, now));
    }

    /// Returns whether a delivery was recently acked with this generation.
    pub(crate) fn was_acked(&self, delivery: Sequence, generation: LeaseGeneration, now: Timestamp) -> bool {
        let acked = self.acked_as.get(&delivery).filter(|(own, _)| *own == generation);
        acked.is_some_and(|(_, at)| at.plus(limits::ACK_REMEMBERED_FOR) > now)
    }
}

/// A parsed resource name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Named<'a> {
    Queue(&'a str),
    Topic(&'a str),
    Group { topic: &'a str, id: &'a str },
    Partition { topic: &'a str, id: &'a str },
}

impl<'a> Named<'a> {
    /// Parses a name's structure without validating its IDs.
    pub(crate) fn of(name: &'a str) -> Option<Self> {
        let mut parts = name.split('/');
        match (parts.next()?, parts.next(), parts.next(), parts.next(), parts.next()) {
            (id, None, ..) => Some(Self::Queue(id)),
            ("topics", Some(topic), None, ..) => Some(Self::Topic(topic)),
            ("topics", Some(topic), Some("groups"), Some(id), None) => Some(Self::Group { topic, id }),
            ("topics", Some(topic), Some("partitions"), Some(id), None) => {
                Some(Self::Partition { topic, id })
            }
            _ => None,
        }
    }
}

impl Core {
    /// Returns the number of the resource with this name.
    pub(crate) fn number_of(&self, name: &str) -> Option<QueueNumber> {
        let family = |topic: &str| Some(&self.queues.get(self.topics.get(topic)?)?.log()?.family);
        match Named::of(name)? {
            Named::Queue(id) => self.names.get(id).copied(),
            Named::Topic(id) => self.topics.get(id).copied(),
            Named::Group { topic, id } => family(topic)?.groups.get(id).copied(),
            Named::Partition { topic, id } => family(topic)?.partitions.get(id).copied(),
        }
    }

    /// Iterates over the queues and then the groups, each ordered by name.
    pub(crate) fn readers(&self) -> impl Iterator<Item = &QueueState> {
        let topics = self.topics.values().filter_map(|topic| self.queues.get(topic)?.log());
        let groups = topics.flat_map(|topic| topic.family.groups.values());
        self.names.values().chain(groups).filter_map(|number| self.queues.get(number))
    }

    /// Adds a resource to the name indexes.
    pub(crate) fn index_name(&mut self, row: &QueueRow) {
        match (row.role, Named::of(&row.name)) {
            (Role::Queue, Some(Named::Queue(id))) => {
                self.names.insert(id.into(), row.number);
            }
            (Role::Topic, Some(Named::Topic(id))) => {
                self.topics.insert(id.into(), row.number);
            }
            (Role::Partition { topic }, Some(Named::Partition { id, .. })) => {
                if let Some(log) = self.queues.get_mut(&topic).and_then(QueueState::log_mut) {
                    log.family.partitions.insert(id.into(), row.number);
                }
            }
            (Role::Group { topic }, Some(Named::Group { id, .. })) => {
                if let Some(log) = self.queues.get_mut(&topic).and_then(QueueState::log_mut) {
                    log.family.groups.insert(id.into(), row.number);
                }
            }
            (Role::Cursor { group, log, .. }, _) => {
                if let Some(group) = self.queues.get_mut(&group).and_then(QueueState::group_mut) {
                    group.cursors.insert(log, row.number);
                }
            }
            _ => {}
        }
    }

    /// Removes a resource from the name indexes.
    pub(crate) fn unindex_name(&mut self, row: &QueueRow) {
        match (row.role, Named::of(&row.name)) {
            (Role::Queue, Some(Named::Queue(id))) => {
                self.names.remove(id);
            }
            (Role::Topic, Some(Named::Topic(id))) => {
                self.topics.remove(id);
            }
            (Role::Partition { topic }, Some(Named::Partition { id, .. })) => {
                if let Some(log) = self.queues.get_mut(&topic).and_then(QueueState::log_mut) {
                    log.family.partitions.remove(id);
                }
            }
            (Role::Group { topic }, Some(Named::Group { id, .. })) => {
                if let Some(log) = self.queues.get_mut(&topic).and_then(QueueState::log_mut) {
                    log.family.groups.remove(id);
                    log.family.waiting.remove(&row.number);
                }
            }
            (Role::Cursor { group, log, .. }, _) => {
                if let Some(group) = self.queues.get_mut(&group).and_then(QueueState::group_mut) {
                    group.cursors.remove(&log);
                }
            }
            _ => {}
        }
    }

    /// Returns a resource followed by the groups, partitions and cursors that are deleted with it.
    pub(crate) fn with_dependents(&self, number: QueueNumber) -> Vec<QueueNumber> {
        let mut all = vec![number];
        let Some(queue) = self.queues.get(&number) else { return all };
        if let Some(log) = queue.log() {
            let groups = log.family.groups.values().copied();
            all.extend(groups.flat_map(|group| self.with_dependents(group)));
            all.extend(log.family.partitions.values().copied());
        }
        if let Some(group) = queue.group() {
            all.extend(group.cursors.values().copied());
        }
        if let Role::Partition { .. } = queue.row.role {
            all.extend(self.cursors_over(number));
        }
        all
    }

    /// Returns the cursors of all groups over a log.
    pub(crate) fn cursors_over(&self, number: QueueNumber) -> Vec<QueueNumber> {
        let topic = match self.queues.get(&number).map(|queue| queue.row.role) {
            Some(Role::Partition { topic }) => topic,
            _ => number,
        };
        let family = self.queues.get(&topic).and_then(QueueState::log).map(|log| &log.family);
        let groups = family.into_iter().flat_map(|family| family.groups.values());
        let cursor = |group: &QueueNumber| self.queues.get(group)?.group()?.cursors.get(&number).copied();
        groups.filter_map(cursor).collect()
    }

    /// Returns whether its parent is deleted or missing. It then counts as deleted, regardless of its own row.
    pub(crate) fn is_orphan(&self, row: &QueueRow) -> bool {
        let lives = |number: QueueNumber| self.queues.get(&number).is_some_and(|queue| !queue.row.deleted);
        match row.role {
            Role::Queue | Role::Topic => false,
            Role::Partition { topic } | Role::Group { topic } => !lives(topic),
            Role::Cursor { group, log, .. } => !lives(group) || !lives(log),
        }
    }

    /// Returns the resources that inherit this one's policies: a topic's partitions or a group's cursors.
    pub(crate) fn followers(&self, number: QueueNumber) -> Vec<QueueNumber> {
        let Some(queue) = self.queues.get(&number) else { return Vec::new() };
        let partitions = queue.log().into_iter().flat_map(|log| log.family.partitions.values());
        let cursors = queue.group().into_iter().flat_map(|group| group.cursors.values());
        partitions.chain(cursors).copied().collect()
    }

    /// Copies a resource's policies from its parent.
    pub(crate) fn follow(&mut self, number: QueueNumber) {
        let leader = match self.queues.get(&number).map(|queue| queue.row.role) {
            Some(Role::Partition { topic }) => topic,
            Some(Role::Cursor { group, .. }) => group,
            _ => return,
        };
        let Some(spec) = self.queues.get(&leader).map(|leader| leader.row.spec.clone()) else { return };
        let role = self.queues.get(&number).map(|queue| queue.row.role).unwrap_or_default();
        let spec = self.overlaid_spec(role, spec);
        if let Some(queue) = self.queues.get_mut(&number) {
            queue.row.spec = spec;
        }
    }

    /// Returns the queue or the groups whose waiters are affected by a change to this resource.
    pub(crate) fn readers_of(&self, number: QueueNumber) -> Vec<QueueNumber> {
        let Some(queue) = self.queues.get(&number) else { return Vec::new() };
        let waiting = |topic: &QueueNumber| {
            let log = self.queues.get(topic).and_then(QueueState::log);
            log.map(|log| log.family.waiting.iter().copied().collect()).unwrap_or_default()
        };
        match queue.row.role {
            Role::Queue | Role::Group { .. } => vec![number],
            Role::Topic => waiting(&number),
            Role::Partition { topic } => waiting(&topic),
            Role::Cursor { group, .. } => vec![group],
        }
    }

    /// Returns a cursor's group, or `number` itself for any other resource.
    pub(crate) fn reader_of(&self, number: QueueNumber) -> QueueNumber {
        match self.queues.get(&number).map(|queue| queue.row.role) {
            Some(Role::Cursor { group, .. }) => group,
            _ => number,
        }
    }

    /// Returns whether `number` is a cursor of `group` and is not deleted.
    pub(crate) fn is_cursor_of(&self, number: QueueNumber, group: QueueNumber) -> bool {
        self.reader_of(number) == group
            && number != group
            && self.queues.get(&number).is_some_and(|cursor| !cursor.row.deleted)
    }

    /// Returns exact counts. A topic's cover all its logs, and a group's its cursors and undelivered messages.
    pub(crate) fn counters_of(&self, queue: &QueueState) -> CountersRow {
        let mut sum = queue.counters;
        match queue.row.role {
            Role::Topic => {
                let partitions = queue.log().into_iter().flat_map(|log| log.family.partitions.values());
                let others = partitions.filter_map(|number| self.queues.get(number));
                others.for_each(|other| add_counters(&mut sum, &other.counters));
            }
            Role::Group { topic } => {
                let cursors = queue.group().into_iter().flat_map(|group| group.cursors.values());
                let cursors = cursors.filter_map(|number| self.queues.get(number));
                cursors.for_each(|cursor| add_counters(&mut sum, &cursor.counters));
                sum.ready += self.fresh_count(queue, topic);
                // Every group will receive the delayed messages.
                let lanes = self.lanes_of(queue, topic, None);
                let logs = lanes.iter().filter_map(|lane| self.queues.get(&lane.log));
                sum.delayed += logs.map(|log| log.counters.delayed).sum::<u64>();
                // Each cursor has its own position; the group has none.
                sum.position = LogNumber::default();
            }
            Role::Queue | Role::Partition { .. } | Role::Cursor { .. } => {}
        }
        sum
    }

    /// Returns the number of a topic's messages that a group has yet to receive for the first time.
    fn fresh_count(&self, group: &QueueState, topic: QueueNumber) -> u64 {
        self.lanes_of(group, topic, None).iter().map(|lane| self.fresh_in(lane)).sum()
    }

    /// Returns that number for one log.
    pub(crate) fn fresh_in(&self, lane: &Lane) -> u64 {
        let Some((log, last)) = self.log_of(lane.log) else { return 0 };
        let all = self.queues.get(&lane.log).map_or(0, |log| log.counters.ready);
        let Some(cursor) = lane.cursor.and_then(|cursor| self.queues.get(&cursor)) else { return all };
        let position = cursor.counters.position;
        let taken = cursor.cursor().into_iter().flat_map(|cursor| cursor.runs());
        let taken: u64 = taken
            .filter(|(first, _)| *first > position)
            .map(|(first, last)| log.live_within(first, last))
            .sum();
        log.live_after(position, last, all) - taken
    }

    /// Returns the logs in which a group has ready messages.
    pub(crate) fn ready_lanes(&self, group: &QueueState) -> Vec<QueueNumber> {
        let Role::Group { topic } = group.row.role else { return Vec::new() };
        let again = |lane: &Lane| {
            let cursor = lane.cursor.and_then(|cursor| self.queues.get(&cursor));
            cursor.map_or(0, |cursor| cursor.counters.ready)
        };
        let lanes = self.lanes_of(group, topic, None).into_iter();
        lanes.filter(|lane| again(lane) + self.fresh_in(lane) > 0).map(|lane| lane.log).collect()
    }
}

fn add_counters(sum: &mut CountersRow, more: &CountersRow) {
    sum.ready += more.ready;
    sum.delayed += more.delayed;
    sum.leased += more.leased;
    sum.dead += more.dead;
    sum.completed += more.completed;
    sum.cancelled += more.cancelled;
    sum.waiting_bytes += more.waiting_bytes;
    sum.leased_bytes += more.leased_bytes;
    sum.dead_bytes += more.dead_bytes;
    sum.finished_bytes += more.finished_bytes;
    sum.total_sent += more.total_sent;
    sum.total_delivered += more.total_delivered;
    sum.total_undone += more.total_undone;
    sum.total_acked += more.total_acked;
    sum.total_dead += more.total_dead;
    sum.total_expired += more.total_expired;
    sum.consumer_seen_at = sum.consumer_seen_at.max(more.consumer_seen_at);
}
