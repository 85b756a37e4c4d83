//! Checks groups' stored cursors against their known deliveries. A message that a cursor has passed without
//! delivering it is lost to that group.

use std::collections::{BTreeMap, BTreeSet};

use millpond_rules::id::{LogNumber, QueueNumber, Sequence};
use millpond_rules::queue::{DeliveryRow, DeliveryState, Role};
use millpond_rules::time::Timestamp;
use millpond_store::MemoryDump;

use crate::auditor::doubt::{Doubt, Stored};
use crate::auditor::queue::Begun;
use crate::auditor::{Auditor, Life, Message, QueueModel, Token, Verdict, demand};
use crate::workload::is_poisoned;

/// A group's progress through one log.
#[derive(Clone, Debug, Default)]
pub(super) struct Reach {
    start: LogNumber,
    position: LogNumber,
    /// The sequence up to which its deliveries were purged.
    purged_through: Sequence,
    runs: Vec<(LogNumber, LogNumber)>,
}

impl Reach {
    /// Returns whether a delivery was purged while it was leased.
    pub(super) fn is_purged(&self, row: &DeliveryRow) -> bool {
        row.state == DeliveryState::Leased && row.entered <= self.purged_through
    }

    /// Returns whether the message at this offset was delivered.
    fn had(&self, number: LogNumber) -> bool {
        let purged = LogNumber(self.purged_through.0);
        let passed = number <= self.position && (number > self.start || number <= purged);
        passed || self.runs.iter().any(|(first, last)| *first <= number && number <= *last)
    }
}

/// Returns every cursor's progress, by group and log.
pub(super) fn reaches(dump: &MemoryDump) -> BTreeMap<(QueueNumber, QueueNumber), Reach> {
    let mut reaches = BTreeMap::new();
    for row in dump.queues.iter().filter(|row| !row.deleted) {
        let Role::Cursor { group, log, start } = row.role else { continue };
        let counters = dump.counters.iter().find(|counters| counters.queue == row.number);
        let position = counters.map(|counters| counters.position).unwrap_or_default();
        let runs = dump.runs.iter().filter(|run| run.cursor == row.number);
        let runs = runs.map(|run| (run.first, run.last)).collect();
        reaches.insert((group, log), Reach { start, position, purged_through: row.purged_through, runs });
    }
    reaches
}

impl Auditor {
    /// Returns the topic of a group or partition. A topic returns itself.
    pub(super) fn topic_number(&self, number: QueueNumber) -> Option<QueueNumber> {
        match self.queues.get(&number)?.role {
            Role::Topic => Some(number),
            Role::Group { topic } | Role::Partition { topic } => Some(topic),
            Role::Queue | Role::Cursor { .. } => None,
        }
    }

    /// Returns whether a message's log exists and no lost command may have affected it.
    pub(super) fn is_in_live_log(&self, message: &Message, doubt: &Doubt<'_>) -> bool {
        let log = self.message(&message.id).and_then(|sent| self.queues.get(&sent.queue));
        log.is_some_and(|log| log.alive && !doubt.is_about_name(&log.name))
    }

    /// Returns the ready, delayed and leased counts of each topic, partition and group, computed from the
    /// stored rows and the groups' known deliveries.
    pub fn amounts(&self, dump: &MemoryDump) -> BTreeMap<QueueNumber, [u64; 3]> {
        let stored = Stored::of(dump, self);
        let parts = self.queues.values().filter(|queue| queue.alive && queue.role != Role::Queue);
        parts.map(|queue| (queue.number, self.amounts_of(queue.number, &stored))).collect()
    }

    fn amounts_of(&self, number: QueueNumber, stored: &Stored<'_>) -> [u64; 3] {
        let mut amounts = [0; 3];
        let mut add = |state| match state {
            DeliveryState::Ready => amounts[0] += 1,
            DeliveryState::Delayed => amounts[1] += 1,
            DeliveryState::Leased => amounts[2] += 1,
            DeliveryState::Cancelled | DeliveryState::Completed | DeliveryState::Dead => {}
        };
        let role = self.queues.get(&number).map(|queue| queue.role);
        for (token, row) in &stored.rows {
            let is_own = match role {
                Some(Role::Topic) => self.topic_number(row.queue) == Some(number),
                Some(Role::Group { topic }) => {
                    let message = self.messages.get(token);
                    let ahead = |message| self.is_behind(number, message, *token) == Some(false);
                    let fresh = row.state == DeliveryState::Ready
                        && !self.progress.contains_key(&(number, *token))
                        && message.is_some_and(ahead);
                    // A delayed message will be ahead of every group once it is visible.
                    let comes = row.state == DeliveryState::Delayed;
                    self.topic_number(row.queue) == Some(topic) && (fresh || comes)
                }
                _ => row.queue == number,
            };
            if is_own {
                add(row.state);
            }
        }
        let own = (number, Token::MIN)..=(number, Token::MAX);
        stored.progress.range(own).for_each(|(_, row)| add(row.state));
        amounts
    }

    /// Returns the number of messages that a group has yet to settle, excluding poison messages.
    #[must_use]
    pub fn owed(&self, name: &str) -> u64 {
        let Some((group, topic)) =
            self.reader_named(name).and_then(|group| Some((group, self.topic_number(group)?)))
        else {
            return 0;
        };
        let is_owed = |(token, message): &(&Token, &Message)| {
            let own = self.progress.get(&(group, **token));
            let settled = own.is_some_and(|own| own.life != Life::Alive);
            let behind = own.is_none() && self.is_behind(group, message, **token) == Some(true);
            message.life == Life::Alive
                && self.topic_number(message.queue) == Some(topic)
                && !settled
                && !behind
                && !is_poisoned(self, &message.id)
        };
        u64::try_from(self.messages.iter().filter(is_owed).count()).unwrap_or(u64::MAX)
    }

    /// Returns whether a group started after a message, or `None` if that is unknown.
    pub(super) fn is_behind(&self, group: QueueNumber, message: &Message, token: Token) -> Option<bool> {
        let group = self.queues.get(&group)?;
        if let Some((looked, behind)) = &group.behind
            && message.sent_index <= *looked
        {
            return Some(behind.contains(&token));
        }
        let (index, created_by) = match group.begun? {
            Begun::Earliest => return Some(false),
            Begun::Latest(index, created_by) => (index, created_by),
        };
        if message.sent_index > index || message.id.sent_at.plus(message.delay) > created_by {
            return Some(false);
        }
        message.was_ready_at_once().then_some(true)
    }

    /// Compares groups' deliveries with the store, and adopts what clients could not know.
    pub(super) fn compare_groups(
        &mut self,
        stored: &Stored<'_>,
        doubt: &Doubt<'_>,
        (now, index): (Timestamp, u64),
    ) -> Verdict {
        let groups = self.queues.values().filter(|queue| queue.alive);
        let groups: Vec<_> = groups
            .filter_map(|queue| match queue.role {
                Role::Group { topic } => Some((queue.number, topic)),
                _ => None,
            })
            .collect();
        for (group, topic) in groups {
            let of_group = (group, Token::MIN)..=(group, Token::MAX);
            let known = self.progress.range(of_group.clone()).map(|((_, token), _)| *token);
            let mut tokens: BTreeSet<Token> = known.collect();
            tokens.extend(stored.progress.range(of_group).map(|((_, token), _)| *token));
            tokens.extend(
                stored
                    .rows
                    .iter()
                    .filter(|(_, row)| self.topic_number(row.queue) == Some(topic))
                    .map(|(token, _)| *token),
            );
            for token in tokens {
                self.compare_progress(group, token, stored, doubt, (now, index))?;
            }
            self.compare_starts(group, topic, stored, index)?;
        }
        Ok(())
    }

    /// Compares groups' starts with the store, and records the messages that precede them.
    fn compare_starts(
        &mut self,
        group: QueueNumber,
        topic: QueueNumber,
        stored: &Stored<'_>,
        index: u64,
    ) -> Verdict {
        let mut found = BTreeSet::new();
        for (token, row) in stored.rows.iter().filter(|(_, row)| row.state == DeliveryState::Ready) {
            let Some(message) = self.messages.get(token) else { continue };
            if self.topic_number(row.queue) != Some(topic) {
                continue;
            }
            let start = stored.reaches.get(&(group, row.queue)).map(|reach| reach.start).unwrap_or_default();
            let is_behind = row.log_number() <= start;
            let known = self.is_behind(group, message, *token);
            demand!(
                known.is_none_or(|known| known == is_behind),
                "group {group} began behind {}: {is_behind}, number {}, start {start}",
                message.id,
                row.log_number()
            );
            if is_behind {
                found.insert(*token);
            }
        }
        let own = (group, QueueNumber(0))..=(group, QueueNumber(u32::MAX));
        let runs = stored.reaches.range(own).map(|(_, reach)| reach.runs.len()).max().unwrap_or(0);
        let limit = self.settings.runs;
        demand!(runs <= limit, "group {group} has {runs} runs in one log, limit {limit}");
        if let Some(group) = self.queues.get_mut(&group) {
            group.behind = Some((index, found));
            group.runs = (runs, BTreeSet::new());
            group.perhaps_skipped.clear();
        }
        Ok(())
    }

    fn compare_progress(
        &mut self,
        group: QueueNumber,
        token: Token,
        stored: &Stored<'_>,
        doubt: &Doubt<'_>,
        (now, index): (Timestamp, u64),
    ) -> Verdict {
        let row = stored.row(Some(group), token);
        let Some(message) = self.messages.get(&token) else {
            // Requests without a response can send, lease and purge a message. Its lease still counts.
            let leased = row.filter(|row| row.state == DeliveryState::Leased);
            self.unseen.extend(leased.map(|row| (Some(group), row.message_id(), row.lease_generation)));
            return Ok(());
        };
        let in_log = stored.rows.get(&token).copied();
        let had = in_log.map(|own| {
            let reach = stored.reaches.get(&(group, own.queue));
            own.state == DeliveryState::Ready && reach.is_some_and(|reach| reach.had(own.log_number()))
        });
        let id = message.id;
        let purged = |queue: &QueueModel| {
            queue.perhaps_skipped.contains_key(&token) || doubt.is_about_name(&queue.name)
        };
        let skipped = self.queues.get(&group).is_some_and(purged);
        let Some(known) = self.progress.get(&(group, token)) else {
            let doubtful = doubt.messages.contains(&(Some(group), id));
            demand!(doubtful || row.is_none(), "{id} is with group {group}, which never got it: {row:?}");
            // An expired message may be skipped.
            let over = message.expires.0 <= now;
            demand!(
                doubtful || over || skipped || had != Some(true),
                "group {group} passed over {id}, which it never got"
            );
            if row.is_none() && had != Some(true) {
                return Ok(());
            }
            let delivery = row.map_or(id.sequence, |row: &DeliveryRow| row.sequence);
            let mut made = Message::of_group(message, group, delivery, index);
            if row.is_none() {
                made.life = Life::Gone;
            }
            self.progress.insert((group, token), made);
            return self.compare_delivery(Some(group), token, stored, doubt, now);
        };
        let certain = known.grants.values().any(|grant| !grant.may_be_revoked());
        demand!(row.is_none() || had != Some(false), "{id} is with group {group}, and before it as well");
        if row.is_none() && had == Some(false) {
            demand!(
                !certain && known.purged.is_none(),
                "group {group} had {id}, and is to get it for the first time: {:?}",
                known.grants
            );
            self.progress.remove(&(group, token));
            return Ok(());
        }
        self.compare_delivery(Some(group), token, stored, doubt, now)?;
        if let Some(known) = self.progress.get_mut(&(group, token)) {
            known.changed = index;
        }
        Ok(())
    }
}
