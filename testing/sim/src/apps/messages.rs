//! Checks what a commit does to each message.
//!
//! In one commit, a message can be sent or lose its lease, then be redriven, then be leased. The model follows these
//! steps and collects the states that they allow, since a deploy, purge or undo can come before or after a lease's
//! end. The stored state must be one of them. So no message is lost, and none returns after its ack.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millpond_rules::Command;
use millpond_rules::app::{BatchOutcome, BatchRow, SettleBatch};
use millpond_rules::id::{MessageId, QueueNumber};
use millpond_rules::job::Span;
use millpond_rules::queue::{DeliveryRow, DeliveryState, MessageContent};
use millpond_rules::time::Timestamp;

use super::calls::Call;
use super::model::{Commit, Model, Policy};
use super::stored::BatchKey;
use crate::auditor::{Breach, Verdict, demand};
use crate::driver::Driver;

// The documented policies, repeated here so that the model does not follow a change to the core's constants.
const BACKOFF_FIRST: Duration = Duration::from_secs(10);
const BACKOFF_MAX: Duration = Duration::from_secs(3_600);
const ERROR_DELAY: Duration = Duration::from_secs(10);
const LOST_IN_A_ROW_MAX: u32 = 10;

/// The messages that a commit stored for the first time.
pub(super) type Sent<'a> = BTreeMap<MessageId, &'a Arc<MessageContent>>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Waiting,
    /// Held by the batch with this number.
    Leased(u64),
    /// In its queue's dead-letter set.
    Dead,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct State {
    queue: QueueNumber,
    phase: Phase,
    /// When it became or becomes visible.
    visible_at: Timestamp,
    failures: u32,
    lost: u32,
}

impl State {
    fn of(row: &DeliveryRow, holder: Option<&BatchRow>) -> Self {
        let (phase, visible_at) = match (row.state, holder) {
            (DeliveryState::Leased, Some(batch)) => (Phase::Leased(batch.number), row.order_at),
            (DeliveryState::Dead, _) => (Phase::Dead, Timestamp::NEVER),
            _ => (Phase::Waiting, row.due_at),
        };
        Self { queue: row.queue, phase, visible_at, failures: row.failure_count, lost: row.lost_lease_count }
    }

    fn fresh(queue: QueueNumber, visible_at: Timestamp) -> Self {
        Self { queue, phase: Phase::Waiting, visible_at, failures: 0, lost: 0 }
    }

    fn waiting(self, visible_at: Timestamp) -> Self {
        Self { phase: Phase::Waiting, visible_at, ..self }
    }
}

/// How a message's lease ends, or that none does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    None,
    Acked,
    Retried,
    /// It is dead-lettered or deleted. The text is its coverage event.
    Dead(&'static str),
}

/// A state that a message may have after the commit, or `None` if it is deleted.
type Future = (Option<State>, End);

/// The number of a batch's messages that a commit acked, and the range of those that it may count as dead.
#[derive(Default, Debug)]
struct Tally {
    acked: u32,
    dead: (u32, u32),
}

struct Check<'a> {
    commit: &'a Commit<'a>,
    model: &'a Model,
}

pub(super) fn check<'a>(commit: &Commit<'a>, model: &Model, driver: &mut Driver) -> Result<Sent<'a>, Breach> {
    let (check, mut tallies) = (Check { commit, model }, BTreeMap::<BatchKey, Tally>::new());
    let Commit { before, after, .. } = commit;
    for (id, row) in &before.messages {
        if row.state != DeliveryState::Leased && after.messages.get(id) == Some(row) {
            continue;
        }
        let holder = before.holder(row);
        let ends = check.explain(id, check.futures(row, holder)?)?;
        check.note(row, ends[0], driver);
        let Some(batch) = holder else { continue };
        let tally = tallies.entry((batch.queue, batch.number)).or_default();
        let is_dead = |end: &End| matches!(end, End::Dead(_));
        tally.acked += u32::from(ends[0] == End::Acked);
        tally.dead.0 += u32::from(ends.iter().all(is_dead));
        tally.dead.1 += u32::from(ends.iter().any(is_dead));
    }
    for (key, tally) in tallies {
        let (old, new) = (&before.batches[&key], &after.batches[&key]);
        let dead = old.dead + tally.dead.0..=old.dead + tally.dead.1;
        demand!(
            new.acked == old.acked + tally.acked && dead.contains(&new.dead),
            "{new:?} miscounts {tally:?}"
        );
    }
    check.sends(commit.calls.values())
}

impl Check<'_> {
    /// Returns the ends with which a message reaches its stored state, and fails if there is none.
    fn explain(&self, id: &MessageId, mut futures: Vec<Future>) -> Result<Vec<End>, Breach> {
        let (after, now) = (self.commit.after, self.commit.now());
        let row = after.messages.get(id);
        let holder = row.and_then(|row| after.holder(row));
        if let Some(batch) =
            holder.filter(|own| !self.commit.before.batches.contains_key(&(own.queue, own.number)))
        {
            for state in futures.iter_mut().filter_map(|(state, _)| state.as_mut()) {
                if state.phase == Phase::Waiting && state.visible_at <= now {
                    state.phase = Phase::Leased(batch.number);
                }
            }
        }
        let found = row.map(|row| State::of(row, holder));
        let ends: Vec<_> = futures.iter().filter(|(state, _)| *state == found).map(|(_, end)| *end).collect();
        demand!(!ends.is_empty(), "at {now:?}, message {id} is {found:?}, not one of {futures:?}");
        Ok(ends)
    }

    fn note(&self, row: &DeliveryRow, end: End, driver: &mut Driver) {
        let new = self.commit.after.messages.get(&row.message_id());
        match end {
            End::Dead(event) => driver.note(event),
            _ if row.dead_letter.is_some() && new.is_some_and(|new| new.dead_letter.is_none()) => {
                driver.note("redriven messages");
            }
            End::None if new.is_none() && self.commit.after.is_purged(row) => driver.note("purged messages"),
            _ => {}
        }
    }

    /// Checks that every new message comes from a send, and that each send is stored whole.
    fn sends<'a>(&self, calls: impl Iterator<Item = &'a Call>) -> Result<Sent<'a>, Breach> {
        let (Commit { before, after, .. }, mut sent) = (self.commit, Sent::new());
        let mut new = BTreeMap::new();
        for id in after.messages.keys().filter(|id| !before.messages.contains_key(id)) {
            demand!(!self.model.contents.contains_key(id), "message {id} returns after its deletion");
            let row = after.dump.messages.iter().find(|row| row.sequence == id.sequence);
            let data = row.map(|row| row.content.data.held()).unwrap_or_default();
            demand!(new.insert(data, *id).is_none(), "message {id} is stored twice");
        }
        for send in calls.filter_map(Call::send) {
            let ids: Vec<_> =
                send.messages.iter().filter_map(|own| new.remove(own.content.data.held())).collect();
            demand!(
                ids.is_empty() || ids.len() == send.messages.len(),
                "only {ids:?} of {send:?} are stored"
            );
            for (id, message) in ids.into_iter().zip(&send.messages) {
                let queue = after.number_of(&send.queue).unwrap_or(QueueNumber::NONE);
                let state = State::fresh(queue, self.commit.now().plus(message.delay.unwrap_or_default()));
                self.explain(&id, vec![(Some(state), End::None)])?;
                self.check_retention(&after.messages[&id])?;
                sent.insert(id, &message.content);
            }
        }
        demand!(new.is_empty(), "no send explains the messages {:?}", new.values());
        Ok(sent)
    }

    fn check_retention(&self, row: &DeliveryRow) -> Verdict {
        let is_right = self.policies(row.queue).any(|policy| {
            let retention = policy.consumer.retention.filter(|_| !policy.is_removed);
            row.expires_at == retention.map_or(Timestamp::NEVER, |span| row.sent_at.plus(span.duration()))
        });
        demand!(is_right, "the expiry does not follow the consumer's retention: {row:?}");
        Ok(())
    }

    /// Iterates over a queue's policies before and after the commit.
    fn policies(&self, queue: QueueNumber) -> impl Iterator<Item = Policy<'_>> {
        [self.commit.before, self.commit.after].into_iter().filter_map(move |stored| {
            let current = stored.consumer(&stored.queue(queue)?.name);
            Some(Policy {
                consumer: current.or(self.model.consumers.get(&queue))?,
                is_removed: current.is_none(),
            })
        })
    }

    /// Returns the states that a message may have before it is leased again.
    fn futures(&self, row: &DeliveryRow, holder: Option<&BatchRow>) -> Result<Vec<Future>, Breach> {
        let state = State::of(row, holder);
        let mut futures = match holder {
            Some(batch) => self.end_lease(row, state, batch)?,
            None => vec![(Some(state), End::None)],
        };
        let mut more = Vec::new();
        for &(state, end) in &futures {
            let Some(state) = state.filter(|state| !matches!(state.phase, Phase::Leased(_))) else {
                continue;
            };
            more.extend(self.redrives(row, state).into_iter().map(|state| (Some(state), end)));
            if self.commit.after.is_purged(row) || row.expires_at <= self.commit.now() {
                more.push((None, end));
                more.extend(holder.map(|_| (None, End::Dead("dropped messages"))));
            } else if (state.queue != row.queue || state.phase == Phase::Dead) && self.is_purging(state.queue)
            {
                more.push((None, end));
            }
        }
        futures.append(&mut more);
        Ok(futures)
    }

    fn is_purging(&self, number: QueueNumber) -> bool {
        self.commit.calls.values().filter_map(Call::command).any(|command| {
            matches!(command, Command::PurgeQueue { queue, .. } if self.commit.after.number_of(queue) == Some(number))
        })
    }

    fn redrives(&self, row: &DeliveryRow, state: State) -> Vec<State> {
        let after = self.commit.after;
        let lists = |queue: &str, ids: &[MessageId]| {
            after.number_of(queue) == Some(state.queue) && ids.contains(&row.message_id())
        };
        let targets =
            self.commit.calls.values().filter_map(Call::command).filter_map(|command| match command {
                Command::Revive(own) if lists(&own.queue, &own.messages) && state.phase == Phase::Dead => {
                    Some(state.queue)
                }
                Command::MoveMessages(own) if lists(&own.queue, &own.messages) => {
                    after.number_of(own.to.as_ref().or(row.dead_letter.as_ref().map(|letter| &letter.queue))?)
                }
                _ => None,
            });
        targets.map(|queue| State::fresh(queue, self.commit.now())).collect()
    }

    /// Applies a settle, an expiry, an undo or a restore to a leased message.
    fn end_lease(&self, row: &DeliveryRow, state: State, old: &BatchRow) -> Result<Vec<Future>, Breach> {
        let (after, now, key) = (self.commit.after, self.commit.now(), (old.queue, old.number));
        let batch =
            after.batches.get(&key).ok_or_else(|| Breach(format!("an open batch is deleted: {old:?}")))?;
        // The commit that returns a restore's last lease also clears the mark.
        let is_void = self.commit.before.is_void(row.lease_generation) || after.is_void(row.lease_generation);
        let mut until = row.due_at;
        if let Some(settle) = self.commit.settle_of(batch) {
            demand!(now < until && !is_void, "{settle:?} is applied after the end of its lease");
            match self.settle(row.message_id(), state, settle) {
                Some(futures) => return Ok(futures),
                None => until = now,
            }
        }
        if batch.held().any(|own| own == row.sequence) {
            return Ok(vec![(Some(state), End::None)]);
        }
        let mut futures = Vec::new();
        if until <= now && !is_void {
            let lost = State { lost: state.lost + 1, ..state.waiting(until) };
            futures.extend(self.policies(state.queue).map(|policy| self.limit(lost, policy)));
        }
        let is_undone = batch.outcome == Some(BatchOutcome::Skipped) && !self.model.received.contains(&key);
        if is_void || is_undone {
            futures.push((Some(state.waiting(state.visible_at)), End::Retried));
        }
        Ok(futures)
    }

    /// Returns `None` if the message is lost, which ends its lease like an expiry.
    fn settle(&self, id: MessageId, state: State, settle: &SettleBatch) -> Option<Vec<Future>> {
        let returned = |at| vec![(Some(state.waiting(at)), End::Retried)];
        let retried = |delay| self.policies(state.queue).map(|own| self.retry(state, delay, own)).collect();
        let retry = settle.retries.iter().find(|(own, _)| *own == id);
        Some(match (settle.outcome, retry) {
            _ if settle.acks.contains(&id) => vec![(None, End::Acked)],
            (_, Some((_, delay))) => retried(*delay),
            (BatchOutcome::Ok, _) => vec![(None, End::Acked)],
            (BatchOutcome::Failed | BatchOutcome::Timeout, _) => retried(None),
            (BatchOutcome::Error, _) => returned(self.commit.now().plus(ERROR_DELAY)),
            (BatchOutcome::Skipped, _) => returned(state.visible_at),
            _ => return None,
        })
    }

    fn retry(&self, state: State, delay: Option<Span>, policy: Policy<'_>) -> Future {
        let backoff = BACKOFF_FIRST.saturating_mul(2_u32.saturating_pow(state.failures)).min(BACKOFF_MAX);
        let delay = delay.or(policy.consumer.retry_delay).map_or(backoff, Span::duration);
        let waiting = state.waiting(self.commit.now().plus(delay));
        self.limit(State { failures: state.failures + 1, lost: 0, ..waiting }, policy)
    }

    /// Dead-letters or deletes a message that has reached a limit.
    fn limit(&self, state: State, policy: Policy<'_>) -> Future {
        let is_spent = state.failures > policy.consumer.max_retries;
        if !is_spent && state.lost < LOST_IN_A_ROW_MAX {
            return (Some(state), End::Retried);
        }
        let end = End::Dead(if is_spent { "dead letters" } else { "lost too often" });
        match policy.consumer.dead_letter_queue.as_ref().and_then(|name| self.commit.after.number_of(name)) {
            Some(queue) => (Some(State::fresh(queue, self.commit.now())), end),
            None if is_spent && !policy.is_removed => (None, End::Dead("dropped messages")),
            None => (Some(State { phase: Phase::Dead, visible_at: Timestamp::NEVER, ..state }), end),
        }
    }
}
