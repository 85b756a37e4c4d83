//! Draws the queue, topic, group or partition that a request names.

use millpond_rules::id::MessageId;
use millpond_rules::queue::{MessageRef, Role};

use super::{Scene, UNKNOWN_MESSAGE};
use crate::auditor::{Life, Message};
use crate::names::{self, Kind};
use crate::random::Random;

/// The resources that a run exercises.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Theme {
    /// Queues and topics.
    Both,
    /// Queues.
    Queues,
    /// Topics.
    Topics,
}

/// Ids of topics, of groups and of partitions.
const TOPICS: [&str; 4] = ["orders", "Prices_1", "events", "x"];
const GROUPS: [&str; 5] = ["billing", "search", "mail", "Audit-2", "g"];
const PARTITIONS: [&str; 5] = ["dpl_1", "dpl_2", "dpl_3", "dpl_4", "dpl_5"];
/// The probability that a send to a partition starts a new deployment, in permille.
const DEPLOYED: u64 = 25;

impl Theme {
    /// Draws a theme.
    pub fn draw(random: &mut Random) -> Self {
        match random.below(10) {
            0..4 => Self::Both,
            4..7 => Self::Queues,
            _ => Self::Topics,
        }
    }

    /// Returns the multiplier of a run's length. A mixed run is twice as long, to exercise queues and topics
    /// as much as a run of either.
    #[must_use]
    pub fn length_factor(self) -> u64 {
        if self == Self::Both { 2 } else { 1 }
    }

    /// Returns the number of queues, topics, groups and partitions to create at the start.
    #[must_use]
    pub fn names_to_begin_with(self) -> usize {
        if self == Self::Queues { 3 } else { 6 }
    }

    /// Draws whether the next request concerns topics.
    fn draw_topics(self, random: &mut Random) -> bool {
        match self {
            Self::Both => random.chance(500),
            Self::Queues => random.chance(3),
            Self::Topics => random.chance(990),
        }
    }
}

impl Scene<'_> {
    fn about_topics(&mut self) -> bool {
        self.workload.theme.draw_topics(self.random)
    }

    fn known(&mut self, wanted: impl Fn(Kind) -> bool) -> Option<Box<str>> {
        let known = self.auditor.names.keys().filter(|name| wanted(names::kind_of(name)));
        let known: Vec<_> = known.collect();
        self.random.pick(&known).map(|name| (*name).clone())
    }

    /// Draws an existing queue, or sometimes one that may not exist.
    pub(super) fn any_queue(&mut self) -> Box<str> {
        let known = self.known(|kind| kind == Kind::Queue).filter(|_| !self.random.chance(25));
        known.unwrap_or_else(|| self.random.pick(&self.workload.names).cloned().unwrap_or_default())
    }

    /// Draws a name for a queue-only operation, sometimes that of a topic, group or partition.
    pub(super) fn queue(&mut self) -> Box<str> {
        let odd = self.random.chance(15) && self.workload.theme != Theme::Queues;
        let odd = odd.then(|| self.known(|kind| kind != Kind::Queue)).flatten();
        odd.unwrap_or_else(|| self.any_queue())
    }

    /// Draws a topic, which may not exist yet.
    pub(super) fn any_topic(&mut self) -> Box<str> {
        if self.random.chance(700) {
            return self.topic();
        }
        let id = self.random.pick(&TOPICS).copied().unwrap_or_default();
        format!("topics/{id}").into()
    }

    fn topic(&mut self) -> Box<str> {
        let known = self.known(|kind| kind == Kind::Topic).filter(|_| !self.random.chance(20));
        known.unwrap_or_else(|| {
            let id = self.random.pick(&TOPICS).copied().unwrap_or_default();
            format!("topics/{id}").into()
        })
    }

    pub(super) fn group(&mut self) -> Box<str> {
        let known = self.known(|kind| kind == Kind::Group).filter(|_| !self.random.chance(20));
        known.unwrap_or_else(|| self.new_group())
    }

    fn new_group(&mut self) -> Box<str> {
        let topic = self.topic();
        let id = self.random.pick(&GROUPS).copied().unwrap_or_default();
        format!("{topic}/groups/{id}").into()
    }

    fn new_partition(&mut self) -> Box<str> {
        let topic = self.topic();
        names::partition(&topic, self.partition_id())
    }

    /// Draws an unused name, if a few tries find one.
    fn missing(&mut self, draw: fn(&mut Self) -> Box<str>) -> Box<str> {
        let drawn = draw(self);
        if self.auditor.names.contains_key(&drawn) && self.random.chance(900) { draw(self) } else { drawn }
    }

    /// Draws a partition ID, usually that of the current deployment.
    pub(super) fn partition_id(&mut self) -> &'static str {
        if self.random.chance(700) {
            return PARTITIONS[self.workload.deployment % PARTITIONS.len()];
        }
        self.random.pick(&PARTITIONS).copied().unwrap_or_default()
    }

    /// Draws the destination of a send, sometimes an invalid one.
    pub(super) fn destination(&mut self) -> Box<str> {
        if !self.about_topics() {
            return self.any_queue();
        }
        if self.random.chance(12) {
            return self.group();
        }
        let topic = self.topic();
        if self.random.chance(500) {
            return topic;
        }
        if self.random.chance(DEPLOYED) {
            self.workload.deployment += 1;
        }
        let id = self.partition_id();
        let wanted = names::partition(&topic, id);
        if self.auditor.names.contains_key(&wanted) || self.random.chance(100) { wanted } else { topic }
    }

    /// Draws the source of a lease, sometimes an invalid one.
    pub(super) fn source(&mut self) -> Box<str> {
        if !self.about_topics() {
            return self.any_queue();
        }
        if self.random.chance(12) { self.log() } else { self.group() }
    }

    fn log(&mut self) -> Box<str> {
        let log = self.known(|kind| matches!(kind, Kind::Partition | Kind::Topic));
        log.unwrap_or_else(|| self.topic())
    }

    /// Draws a queue, topic or partition to browse, or sometimes a group.
    pub(super) fn browsable(&mut self) -> Box<str> {
        if !self.about_topics() {
            return self.any_queue();
        }
        if self.random.chance(30) { self.group() } else { self.log() }
    }

    /// Draws a name of any kind.
    pub(super) fn anything(&mut self) -> Box<str> {
        if !self.about_topics() {
            return self.any_queue();
        }
        match self.random.below(10) {
            0..3 => self.topic(),
            3..7 => self.group(),
            _ => self.log(),
        }
    }

    /// Draws a name to delete. Topics are rare, because their groups and partitions go with them.
    pub(super) fn victim(&mut self) -> Box<str> {
        if self.workload.theme != Theme::Queues && self.random.chance(500) {
            return self.new_group();
        }
        let name = self.anything();
        let spared = names::kind_of(&name) == Kind::Topic && self.random.chance(850);
        if spared { self.group() } else { name }
    }

    /// Draws a name to purge. Topics are rare, because that affects all their groups.
    pub(super) fn purgeable(&mut self) -> Box<str> {
        if !self.about_topics() {
            return self.any_queue();
        }
        match self.random.below(10) {
            0 => self.topic(),
            1..4 => self.log(),
            _ => self.group(),
        }
    }

    /// Draws a name to create, usually an unused one.
    pub(super) fn newcomer(&mut self) -> Box<str> {
        if !self.about_topics() {
            return self.random.pick(&self.workload.names).cloned().unwrap_or_default();
        }
        let drawn = self.random.below(10);
        if drawn < 3 || self.known(|kind| kind == Kind::Topic).is_none() {
            let id = if self.random.chance(25) {
                "a.b"
            } else {
                self.random.pick(&TOPICS).copied().unwrap_or_default()
            };
            return format!("topics/{id}").into();
        }
        if drawn < 8 { self.missing(Self::new_group) } else { self.missing(Self::new_partition) }
    }

    /// Draws the topic whose groups or partitions to list.
    pub(super) fn topic_to_list(&mut self) -> Box<str> {
        if self.random.chance(950) { self.topic() } else { self.anything() }
    }

    /// Draws a message and its known queue, or sometimes the wrong queue or a message that does not exist.
    pub(super) fn message(&mut self) -> MessageRef {
        let alive = self.auditor.messages.values().filter(|message| message.life == Life::Alive);
        let alive: Vec<_> = alive.map(|message| (message.id, message.queue)).collect();
        let drawn = self.random.pick(&alive).copied().filter(|_| !self.random.chance(100));
        let Some((message, number)) = drawn else {
            let gone: Vec<MessageId> = self.auditor.by_id.keys().copied().collect();
            let message = self.random.pick(&gone).copied().unwrap_or(UNKNOWN_MESSAGE);
            return MessageRef { queue: self.browsable(), message };
        };
        let queue = self.auditor.queues.get(&number).map(|queue| queue.name.clone());
        let queue = queue.unwrap_or_else(|| self.browsable());
        // Messages of partitions are messages of the topic, too.
        match names::topic_of(&queue).map(Box::from) {
            Some(topic) if self.random.chance(300) => MessageRef { queue: topic, message },
            _ => MessageRef { queue, message },
        }
    }

    /// Draws a message for a group to lease by ID, usually one that it has never received.
    pub(super) fn message_for(&mut self, group: &str) -> MessageId {
        let number = self.auditor.names.get(group).copied();
        let topic = number.and_then(|number| match self.auditor.queues.get(&number)?.role {
            Role::Group { topic } => Some(topic),
            _ => None,
        });
        let of_topic = |message: &&Message| {
            let log = self.auditor.queues.get(&message.queue);
            log.is_some_and(|log| match log.role {
                Role::Topic => Some(log.number) == topic,
                Role::Partition { topic: own } => Some(own) == topic,
                _ => false,
            })
        };
        let had = |message: &Message| self.auditor.delivery(number, &message.id).is_some();
        let alive = || self.auditor.messages.values().filter(|message| message.life == Life::Alive);
        let own = || alive().filter(of_topic);
        let drawn = self.random.below(100);
        let mut wanted: Vec<MessageId> = match drawn {
            0..58 => own().filter(|one| !had(one) && one.delay.is_zero()).map(|one| one.id).collect(),
            // The last ones may still be delayed.
            58..72 => own().filter(|one| !one.delay.is_zero()).map(|one| one.id).collect(),
            72..92 => own().filter(|one| had(one)).map(|one| one.id).collect(),
            92..96 => alive().map(|one| one.id).collect(),
            _ => self.auditor.by_id.keys().copied().collect(),
        };
        if (58..72).contains(&drawn) {
            wanted.drain(..wanted.len().saturating_sub(3));
        }
        if wanted.is_empty() {
            wanted = own().map(|one| one.id).collect();
        }
        self.random.pick(&wanted).copied().unwrap_or(UNKNOWN_MESSAGE)
    }
}
