//! Sends a batch of messages atomically.
//!
//! Validation order: queue, free space, message count, each message, idempotency key, key reuse, key count,
//! daily cap, fan-out backlog, quotas.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::apply::Stop;
use crate::apply::idempotency::check_key;
use crate::change::RowKey;
use crate::id::{LeaseGeneration, QueueNumber, Sequence};
use crate::jump::ClockJump;
use crate::limits::{self, CoreSettings};
use crate::outcome::{Outcome, Rejection, show_duration};
use crate::queue::create::check_duration;
use crate::queue::retry::set_ready_order;
use crate::queue::state::QueueState;
use crate::queue::{Data, DeliveryRow, DeliveryState, Hold, NewMessage, QueueRow, Role, Send, Sent};
use crate::remembered::{Remembered, SentIds};
use crate::row::{DedupKey, DedupRow};
use crate::stamp::{Stamp, mix, nonce};
use crate::state::{Core, Totals};
use crate::time::Timestamp;
use std::time::Duration;

/// A validated send.
pub(crate) enum SendPlan<'a> {
    /// A repeat of an earlier send with the same idempotency key.
    Repeated(Sent),
    /// A new send, whose messages must be stored.
    Fresh { queue: QueueNumber, send: &'a Send },
}

/// How a message's payload arrives.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    /// In an upload that is starting. Its size may be unknown.
    Announced,
    /// In an upload that is complete.
    Uploaded,
    /// Inline, with the command.
    Whole,
}

impl Core {
    pub(crate) fn send(&mut self, send: &Send, stamp: &Stamp) -> Result<Outcome, Stop> {
        let plan = self.plan_send(send, Form::Whole, stamp)?;
        self.check_quotas(std::slice::from_ref(&plan), Totals::default())?;
        Ok(Outcome::Sent(self.execute_send(plan, stamp)))
    }

    /// Checks these sends against the environment's quotas. `freed` is released in the same commit.
    pub(crate) fn check_quotas(&self, plans: &[SendPlan<'_>], freed: Totals) -> Result<(), Rejection> {
        let mut held = self.totals;
        held.remove(freed);
        held.add(self.fan_outs.pending());
        let mut more = Totals::default();
        let mut copies = 0;
        let mut operations = 0;
        let mut keys = BTreeSet::new();
        for plan in plans {
            let SendPlan::Fresh { queue, send } = plan else { continue };
            // A repeated key within one settle returns the first send's response and stores nothing.
            if send.idempotency.as_ref().is_some_and(|own| !keys.insert((*queue, &own.key))) {
                continue;
            }
            operations += if self.is_declared(*queue) { send.messages.len() as u64 } else { 0 };
            for message in &send.messages {
                let routed = self.subscribed_queues(*queue, &message.content).len() as u64;
                let bytes = Totals::of_content(&message.content).bytes;
                more.add(Totals { messages: 1 + routed, bytes: bytes * (1 + routed) });
                copies += routed;
            }
        }
        self.check_daily_cap(operations)?;
        self.check_fan_out_backlog(copies)?;
        self.check_room(held, more)
    }

    /// Checks that adding `more` to `held` stays within the environment's quotas.
    pub(crate) fn check_room(&self, mut held: Totals, more: Totals) -> Result<(), Rejection> {
        held.bytes += self.jobs.schedule_bytes;
        let exceeds = |held: u64, more: u64, limit: u64| more > 0 && held.saturating_add(more) > limit;
        let CoreSettings { messages, bytes, .. } = self.settings;
        if exceeds(held.messages, more.messages, messages) {
            let held = held.messages;
            let more = more.messages;
            return Err(Rejection::MessageLimit { held, more, limit: messages });
        }
        if exceeds(held.bytes, more.bytes, bytes) {
            return Err(Rejection::ByteLimit { held: held.bytes, more: more.bytes, limit: bytes });
        }
        Ok(())
    }

    pub(crate) fn dedup_key(&self, send: &Send) -> Option<DedupKey> {
        self.dedup_key_of(&send.queue, &send.idempotency.as_ref()?.key)
    }

    pub(crate) fn dedup_key_of(&self, queue: &str, key: &str) -> Option<DedupKey> {
        let queue = self.number_of(queue)?;
        Some(DedupKey { queue: Some(queue), key: key.into() })
    }

    /// Returns the key of the send's idempotency row, if it is not cached.
    pub(super) fn missing_for_send(&self, send: &Send) -> Option<RowKey> {
        let key = self.dedup_key(send)?;
        (!self.dedup.contains_key(&key)).then_some(RowKey::Dedup(key))
    }

    /// Validates a send without changing anything.
    pub(crate) fn plan_send<'a>(
        &self,
        send: &'a Send,
        form: Form,
        stamp: &Stamp,
    ) -> Result<SendPlan<'a>, Stop> {
        let queue = self.destination(&send.queue)?;
        if self.space_low {
            return Err(Rejection::StorageFull.into());
        }
        let count = send.messages.len();
        let most = if form == Form::Whole { limits::SEND_MESSAGES_MAX } else { 1 };
        if count == 0 || count > most {
            let limit = format!("1 to {most}");
            return Err(Rejection::out_of_range("events", count, limit).into());
        }
        for message in &send.messages {
            check_message(message, &queue.row, &self.settings, form)?;
        }
        if let Some(repeated) = self.find_repeated(send, stamp)? {
            return Ok(SendPlan::Repeated(repeated));
        }
        Ok(SendPlan::Fresh { queue: queue.number(), send })
    }

    /// Resolves a name to a queue, topic or partition that accepts sends.
    pub(crate) fn destination(&self, name: &str) -> Result<&QueueState, Rejection> {
        let queue = self.queue_named(name);
        let queue = queue.ok_or_else(|| Rejection::QueueNotFound { name: name.into() })?;
        match queue.row.role {
            Role::Queue | Role::Topic | Role::Partition { .. } => Ok(queue),
            Role::Group { .. } | Role::Cursor { .. } => {
                Err(Rejection::Unsuited { name: name.into(), wanted: "a queue, a topic or a partition" })
            }
        }
    }

    fn find_repeated(&self, send: &Send, stamp: &Stamp) -> Result<Option<Sent>, Stop> {
        let Some(idempotency) = &send.idempotency else { return Ok(None) };
        check_key(&idempotency.key)?;
        let Some(key) = self.dedup_key(send) else { return Ok(None) };
        let Some(row) = self.remembered(&key, idempotency.digest, stamp)? else { return Ok(None) };
        let Remembered::Sent(sent) = &row.answer else { return Ok(None) };
        Ok(Some(Sent { ids: sent.ids(), repeated: true }))
    }

    /// Executes a validated send. Cannot fail.
    pub(crate) fn execute_send(&mut self, plan: SendPlan<'_>, stamp: &Stamp) -> Sent {
        let (number, send) = match plan {
            SendPlan::Repeated(sent) => return sent,
            SendPlan::Fresh { queue, send } => (queue, send),
        };
        // Two sends of one settle may carry the same key.
        if let Ok(Some(repeated)) = self.find_repeated(send, stamp) {
            return repeated;
        }
        let first = self.environment.next_sequence;
        let seed = mix(stamp.entropy ^ first.0);
        let mut ids = Vec::with_capacity(send.messages.len());
        for message in &send.messages {
            let sequence = self.allocate_sequence();
            let Some(queue) = self.queues.get_mut(&number) else { continue };
            let mut row = new_row(message, queue, sequence, nonce(seed, sequence.0), stamp.now, self.jump);
            row.chunks = u32::from(message.content.data.held().len() > self.settings.inline_bytes);
            queue.note_sent(stamp.now);
            ids.push(row.message_id());
            self.batch.messages.push((sequence, Arc::clone(&message.content), row.chunks));
            self.write_row(row);
            self.route(sequence, &message.content);
        }
        self.remember_send(number, send, first, seed, stamp.now);
        Sent { ids, repeated: false }
    }

    pub(super) fn remember_send(
        &mut self,
        number: QueueNumber,
        send: &Send,
        first: Sequence,
        seed: u64,
        now: Timestamp,
    ) {
        let Some(idempotency) = &send.idempotency else { return };
        let own = send.messages.iter().filter_map(|message| message.time_to_live).min();
        let window = self.idempotency_window(number, &idempotency.key, own);
        let sent = SentIds {
            sent_at: now,
            first_sequence: first,
            count: u32::try_from(send.messages.len()).unwrap_or(u32::MAX),
            nonce_seed: seed,
        };
        self.remember(DedupRow {
            key: DedupKey { queue: Some(number), key: idempotency.key.clone() },
            digest: idempotency.digest,
            answer: Remembered::Sent(sent),
            expires_at: self.jump.keep_until(now.plus(window)),
        });
    }

    /// Returns how long a send's key is kept. `own` is the shortest time to live among its messages.
    pub(crate) fn idempotency_window(
        &self,
        number: QueueNumber,
        key: &str,
        own: Option<Duration>,
    ) -> Duration {
        let queue = self.queues.get(&number);
        let retention = queue.and_then(|queue| queue.row.spec.retention);
        // In a topic, a message's time to live acts as its own retention.
        let own = own.filter(|_| queue.is_some_and(|queue| queue.row.role.is_log()));
        [retention, own].into_iter().flatten().fold(crate::apply::idempotency::window_max(key), Duration::min)
    }
}

pub(crate) fn check_message(
    message: &NewMessage,
    queue: &QueueRow,
    settings: &CoreSettings,
    form: Form,
) -> Result<(), Rejection> {
    let spec = &queue.spec;
    let is_log = queue.role.is_log();
    if is_log && message.priority != 0 {
        return Err(Rejection::out_of_range("priority", message.priority, "0: a topic has no priorities"));
    }
    let attributes = message.content.attributes.len();
    if attributes > limits::ATTRIBUTES_BYTES_MAX {
        let limit = format!("{} bytes", limits::ATTRIBUTES_BYTES_MAX);
        return Err(Rejection::out_of_range("attributes", format!("{attributes} bytes"), limit));
    }
    check_data(&message.content.data, settings, form)?;
    if let Some(delay) = message.delay {
        check_duration("delay", delay, Duration::ZERO, limits::DELAY_MAX)?;
    }
    if let Some(life) = message.time_to_live {
        check_duration("ttl", life, limits::LEASE_MIN, limits::RETENTION_MAX)?;
    }
    let delay = message.delay.unwrap_or(spec.delay);
    let life = [spec.retention, message.time_to_live].into_iter().flatten().min();
    // A topic accepts a delay equal to the message's lifetime, because its clients expect that.
    if let Some(life) = life
        && (delay > life || delay == life && !is_log)
        && !delay.is_zero()
    {
        let limit = format!("below {}, the message's time to live", show_duration(life));
        return Err(Rejection::out_of_range("delay", show_duration(delay), limit));
    }
    Ok(())
}

/// Validates a payload's size. One that fits in a chunk must be sent inline, so an uploaded payload is always
/// larger than a reader gets at once.
fn check_data(data: &Data, settings: &CoreSettings, form: Form) -> Result<(), Rejection> {
    let chunk = u64::try_from(settings.chunk_bytes).unwrap_or(u64::MAX);
    let bytes = data.size_bytes();
    let fits = match (data, form) {
        (Data::Whole(_), Form::Whole) => bytes <= chunk,
        (Data::Chunked { .. }, Form::Announced) if bytes == 0 => true,
        (Data::Chunked { .. }, Form::Announced | Form::Uploaded) => {
            (chunk + 1..=limits::DATA_BYTES_MAX).contains(&bytes)
        }
        (Data::Whole(_), Form::Announced | Form::Uploaded) | (Data::Chunked { .. }, Form::Whole) => false,
    };
    if fits {
        return Ok(());
    }
    let limit = match form {
        Form::Whole => format!("{chunk} bytes without an upload"),
        Form::Announced | Form::Uploaded => {
            format!("{} to {} bytes in chunks", chunk + 1, limits::DATA_BYTES_MAX)
        }
    };
    Err(Rejection::out_of_range("data", format!("{bytes} bytes"), limit))
}

pub(crate) fn new_row(
    message: &NewMessage,
    queue: &QueueState,
    sequence: Sequence,
    nonce: u64,
    now: Timestamp,
    jump: ClockJump,
) -> DeliveryRow {
    let spec = &queue.row.spec;
    let delay = message.delay.unwrap_or(spec.delay);
    let visible_at = jump.end(now, delay);
    let life = [spec.retention, message.time_to_live].into_iter().flatten().min();
    // It would expire as it became visible, so its lifetime starts then.
    let life = life.map(|life| if life == delay { delay + life } else { life });
    let mut row = DeliveryRow {
        size_bytes: Totals::of_content(&message.content).bytes,
        state: if delay.is_zero() { DeliveryState::Ready } else { DeliveryState::Delayed },
        priority: message.priority,
        due_at: visible_at,
        expires_at: life.map_or(Timestamp::NEVER, |life| jump.keep_until(now.plus(life))),
        ..first_delivery(queue.number(), sequence, nonce, now)
    };
    set_ready_order(&mut row, spec);
    row
}

/// Returns the delivery of an empty message that is ready and never expires, for the caller to fill in.
pub(crate) fn first_delivery(
    queue: QueueNumber,
    sequence: Sequence,
    nonce: u64,
    now: Timestamp,
) -> DeliveryRow {
    DeliveryRow {
        sequence,
        message: sequence,
        queue,
        chunks: 0,
        nonce,
        sent_at: now,
        size_bytes: 0,
        entered: sequence,
        state: DeliveryState::Ready,
        priority: 0,
        retried: false,
        order_at: now,
        due_at: now,
        leased_at: Timestamp::ZERO,
        expires_at: Timestamp::NEVER,
        lease_generation: LeaseGeneration::default(),
        hold: Hold::Granted,
        delivery_count: 0,
        failure_count: 0,
        lost_lease_count: 0,
        dead_letter: None,
        job: None,
        listed: false,
        turn: None,
    }
}
