//! Replay and redrive of any number of dead letters, as a series of bounded commands.
//!
//! A [`BulkWalk`] is a state machine that yields a command and consumes its outcome. The caller can stop at
//! any point; completed steps stay committed and the operation can be run again.
//!
//! With an idempotency key, the first step looks the key up and the last records the totals in its commit. An
//! interrupted walk leaves the key unused. Two concurrent walks with the same key therefore both run, and the
//! later one returns the other's totals or `idempotency_key_reused`.
//!
//! Messages in a queue's own dead-letter set have no source queue, so a redrive without a destination skips
//! them.
//!
//! Invariant: a walk covers only messages that were dead when it started. It therefore terminates even if
//! replayed messages fail again immediately.

use std::collections::{BTreeSet, VecDeque};

use millpond_rules::command::{Idempotency, Once, WaiterId};
use millpond_rules::id::MessageId;
use millpond_rules::limits::{BROWSE_MESSAGES_MAX, MOVE_MESSAGES_MAX};
use millpond_rules::queue::{
    Browse, Browsed, Cursor, DeliveryRow, DeliveryState, MoveMessages, Revive, Tally,
};
use millpond_rules::time::Timestamp;
use millpond_rules::{Command, Outcome, Rejection};

/// The maximum number of skipped IDs to track. An untracked message that reappears in another index is
/// counted twice.
const SKIPPED_KEPT: usize = 100_000;

/// The dead letters to replay or redrive.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Which {
    /// Messages dead-lettered within a time range. With no bounds, all of them.
    Died {
        /// At or after this time.
        from: Option<Timestamp>,
        /// Before this time.
        until: Option<Timestamp>,
    },
    /// Specific messages, processed in batches of up to 1,000.
    Messages(Vec<MessageId>),
}

/// The result of a replay or redrive.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct BulkDone {
    /// The numbers of messages processed and skipped.
    pub tally: Tally,
    /// Whether the idempotency key was a repeat, in which case `tally` is the original result.
    pub repeated: bool,
}

/// The next step of a [`BulkWalk`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BulkStep {
    /// Submit this command and pass its outcome to [`BulkWalk::go_on`].
    Submit(Command),
    /// The operation has finished or was rejected.
    Done(Result<BulkDone, Rejection>),
}

#[derive(Clone, Debug)]
enum Verb {
    Replay,
    Redrive { to: Option<Box<str>> },
}

/// The source of the messages to process.
#[derive(Clone, Debug)]
enum Selection {
    Orders(Orders),
    Named(VecDeque<MessageId>),
}

/// A time-range scan over the indexes of several states.
#[derive(Clone, Debug)]
struct Orders {
    from: Option<Timestamp>,
    until: Option<Timestamp>,
    /// The states left to scan, starting with the current one.
    states: VecDeque<DeliveryState>,
    after: Option<Cursor>,
    /// The time of the first page. Messages dead-lettered later are excluded.
    began_at: Option<Timestamp>,
}

/// A replay or redrive in progress.
#[derive(Clone, Debug)]
pub struct BulkWalk {
    queue: Box<str>,
    verb: Verb,
    way: Selection,
    totals: Tally,
    /// Messages that were counted as skipped and may reappear.
    skipped: BTreeSet<MessageId>,
    idempotency: Option<Idempotency>,
}

impl BulkWalk {
    /// See [`crate::Engine::replay`].
    #[must_use]
    pub fn replay(queue: &str, which: Which) -> Self {
        Self::new(queue, Verb::Replay, which, &[DeliveryState::Dead])
    }

    /// See [`crate::Engine::redrive`].
    #[must_use]
    pub fn redrive(queue: &str, to: Option<&str>, which: Which) -> Self {
        // Scan delayed before ready, so that a message promoted in between is not missed.
        let states = [DeliveryState::Dead, DeliveryState::Delayed, DeliveryState::Ready];
        let mut walk = Self::new(queue, Verb::Redrive { to: to.map(Into::into) }, which, &states);
        if walk.counts_own()
            && let Selection::Orders(orders) = &mut walk.way
        {
            orders.states.pop_front();
        }
        walk
    }

    fn new(queue: &str, verb: Verb, which: Which, states: &[DeliveryState]) -> Self {
        let way = match which {
            Which::Died { from, until } => {
                let states = states.iter().copied().collect();
                Selection::Orders(Orders { from, until, states, after: None, began_at: None })
            }
            Which::Messages(messages) => Selection::Named(messages.into()),
        };
        Self {
            queue: queue.into(),
            verb,
            way,
            totals: Tally::default(),
            skipped: BTreeSet::new(),
            idempotency: None,
        }
    }

    /// Returns whether the queue's own dead-letter set is skipped, because its messages have no source queue.
    fn leaves_own(&self) -> bool {
        matches!((&self.verb, &self.way), (Verb::Redrive { to: None }, Selection::Orders(_)))
    }

    /// Returns whether that skipped set can be counted from the queue's counters, without a scan.
    fn counts_own(&self) -> bool {
        let Selection::Orders(orders) = &self.way else { return false };
        self.leaves_own() && orders.from.is_none() && orders.until.is_none()
    }

    /// Sets the idempotency key.
    #[must_use]
    pub fn once(mut self, idempotency: Option<Idempotency>) -> Self {
        self.idempotency = idempotency;
        self
    }

    /// Returns the first step.
    pub fn begin(&mut self) -> BulkStep {
        let look = Command::GetQueue { queue: self.queue.clone() };
        match &self.idempotency {
            // A read checks the key without recording it.
            Some(idempotency) => BulkStep::Submit(Command::Once(Once {
                idempotency: idempotency.clone(),
                command: Box::new(look),
            })),
            None if self.counts_own() => BulkStep::Submit(look),
            None => self.begin_work(),
        }
    }

    /// Returns the first write step. With no messages, it only validates the operation.
    fn begin_work(&mut self) -> BulkStep {
        let first = match &mut self.way {
            Selection::Orders(_) => Vec::new(),
            Selection::Named(messages) => take_chunk(messages),
        };
        BulkStep::Submit(self.act(first))
    }

    /// Consumes the previous step's outcome and returns the next step.
    pub fn go_on(&mut self, outcome: Outcome) -> BulkStep {
        match outcome {
            Outcome::Browsed(page) => return self.go_through(&page),
            Outcome::Moved { moved, skipped } => self.count(moved.len(), &skipped),
            // The idempotency key, if any, is unused.
            Outcome::Queue(view) => {
                if self.counts_own() {
                    self.totals.skipped += view.counters.dead;
                }
                return self.begin_work();
            }
            Outcome::Rejected(rejection) => return BulkStep::Done(Err(rejection)),
            Outcome::Repeated(first) => {
                let tally = if let Outcome::Tallied(tally) = *first { tally } else { Tally::default() };
                return BulkStep::Done(Ok(BulkDone { tally, repeated: true }));
            }
            Outcome::Revived { revived, skipped } => self.count(revived.len(), &skipped),
            // No command of a walk has another outcome.
            _ => return self.end(),
        }
        match &mut self.way {
            Selection::Orders(orders) => match orders.states.front() {
                Some(&state) => BulkStep::Submit(orders.look(&self.queue, state)),
                None => self.end(),
            },
            Selection::Named(messages) => {
                let chunk = take_chunk(messages);
                if chunk.is_empty() { self.end() } else { BulkStep::Submit(self.act(chunk)) }
            }
        }
    }

    /// Adds a step's result to the totals. With an idempotency key, the core adds the last step itself.
    fn count(&mut self, done: usize, skipped: &[MessageId]) {
        self.totals = self.totals.and(done, skipped.len());
        let room = SKIPPED_KEPT.saturating_sub(self.skipped.len());
        self.skipped.extend(skipped.iter().take(room));
    }

    fn go_through(&mut self, page: &Browsed) -> BulkStep {
        let leaves_own = self.leaves_own();
        let Selection::Orders(orders) = &mut self.way else { return self.end() };
        let is_own = orders.states.front() == Some(&DeliveryState::Dead);
        let mut meant = orders.take_in(page);
        if leaves_own && is_own {
            self.totals = self.totals.and(0, meant.len());
            meant.clear();
        }
        match orders.states.front() {
            Some(&state) if meant.is_empty() => BulkStep::Submit(orders.look(&self.queue, state)),
            // With an idempotency key, even an empty last step must run to record it.
            None if meant.is_empty() && self.idempotency.is_none() => self.end(),
            _ => BulkStep::Submit(self.act(meant)),
        }
    }

    fn end(&self) -> BulkStep {
        BulkStep::Done(Ok(BulkDone { tally: self.totals, repeated: false }))
    }

    fn act(&mut self, messages: Vec<MessageId>) -> Command {
        // A message that was skipped earlier is counted by this step instead.
        for message in &messages {
            self.totals.skipped -= u64::from(self.skipped.remove(message));
        }
        let (queue, before) = (self.queue.clone(), self.totals);
        let command = match &self.verb {
            Verb::Replay => Command::Revive(Revive { queue, messages, before }),
            Verb::Redrive { to } => {
                Command::MoveMessages(MoveMessages { queue, messages, to: to.clone(), before })
            }
        };
        let is_last = match &self.way {
            Selection::Orders(orders) => orders.states.is_empty(),
            Selection::Named(messages) => messages.is_empty(),
        };
        match &self.idempotency {
            Some(idempotency) if is_last => {
                Command::Once(Once { idempotency: idempotency.clone(), command: Box::new(command) })
            }
            _ => command,
        }
    }
}

impl Orders {
    fn look(&self, queue: &str, state: DeliveryState) -> Command {
        let is_dead = state == DeliveryState::Dead;
        Command::Browse(Browse {
            queue: queue.into(),
            state,
            after: self.after,
            from: self.from.filter(|_| is_dead),
            until: self.until.filter(|_| is_dead),
            limit: BROWSE_MESSAGES_MAX,
            contents: false,
            waiter: WaiterId(0),
        })
    }

    /// Returns a page's matching messages, and advances to the next page or the next index.
    fn take_in(&mut self, page: &Browsed) -> Vec<MessageId> {
        let began_at = *self.began_at.get_or_insert(page.at);
        let is_meant = |row: &&DeliveryRow| {
            let died_at = row.dead_letter.as_ref().map(|dead| dead.at);
            died_at.is_some_and(|at| {
                at <= began_at
                    && self.from.is_none_or(|from| at >= from)
                    && self.until.is_none_or(|until| at < until)
            })
        };
        let meant = page.deliveries.iter().filter(is_meant).map(DeliveryRow::message_id).collect();
        // Dead letters are ordered by the time they were dead-lettered.
        let too_young = page
            .deliveries
            .last()
            .is_some_and(|row| row.state == DeliveryState::Dead && row.due_at > began_at);
        self.after = page.next.filter(|_| !too_young);
        if self.after.is_none() {
            self.states.pop_front();
        }
        meant
    }
}

fn take_chunk(messages: &mut VecDeque<MessageId>) -> Vec<MessageId> {
    let most = messages.len().min(MOVE_MESSAGES_MAX);
    messages.drain(..most).collect()
}
