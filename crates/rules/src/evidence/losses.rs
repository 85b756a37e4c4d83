//! Records what each queue and group lost, and its latest failure.

use std::sync::Arc;

use crate::evidence::{Attempt, EvidenceRow, LOST_MESSAGES_KEPT, LastFailure, LossKind, LostMessage};
use crate::id::{LogNumber, MessageId, QueueNumber};
use crate::queue::spec::AtLimit;
use crate::queue::state::QueueState;
use crate::queue::{DeliveryRow, DeliveryState};
use crate::record::RecordKey;
use crate::state::Core;

/// A topic's message that has expired: its log, its offset and its ID.
pub(super) type ExpiredInLog = (QueueNumber, LogNumber, MessageId);

impl Core {
    /// Returns a queue's evidence for writing, or `None` if none is recorded.
    pub(crate) fn evidence_mut(&mut self, queue: QueueNumber) -> Option<&mut EvidenceRow> {
        if !self.jobs.statistics.enabled || self.queues.get(&queue).is_none_or(|own| own.row.deleted) {
            return None;
        }
        self.batch.records.insert(RecordKey::Evidence(queue));
        Some(self.cached_evidence(queue))
    }

    fn cached_evidence(&mut self, queue: QueueNumber) -> &mut EvidenceRow {
        let new = || Arc::new(EvidenceRow { queue, ..EvidenceRow::default() });
        Arc::make_mut(self.evidence.entry(queue).or_insert_with(new))
    }

    /// Deletes the evidence of a queue whose last delivery is gone.
    pub(crate) fn forget_evidence(&mut self, queue: QueueNumber) {
        if self.evidence.remove(&queue).is_some() {
            self.batch.records.insert(RecordKey::Evidence(queue));
        }
    }

    pub(crate) fn receives_dead_letters(&self, queue: QueueNumber) -> bool {
        self.evidence.get(&queue).is_some_and(|row| row.receives_dead_letters)
    }

    /// Notes that a dead letter has arrived in a queue. It stays a dead-letter queue if its sources are deleted.
    pub(crate) fn note_dead_letter_queue(&mut self, queue: QueueNumber) {
        if !self.receives_dead_letters(queue)
            && let Some(evidence) = self.evidence_mut(queue)
        {
            evidence.receives_dead_letters = true;
        }
    }

    /// Marks, in memory, the dead-letter queues that were filled before evidence was recorded.
    pub(crate) fn find_dead_letter_queues(&mut self) {
        let of_specs = self.queues.values().filter_map(|queue| match &queue.row.spec.at_limit {
            AtLimit::MoveTo { queue, .. } => Some(&**queue),
            _ => None,
        });
        let of_jobs = self.jobs.queues.values().filter_map(|row| row.settings.dead_letter.as_deref());
        let queues: Vec<_> = of_specs.chain(of_jobs).filter_map(|name| self.queue_named(name)).collect();
        let filled: Vec<_> =
            queues.iter().filter(|own| own.counters.messages() > 0).map(|own| own.number()).collect();
        filled.into_iter().for_each(|queue| self.cached_evidence(queue).receives_dead_letters = true);
    }

    /// Returns the total of acks of a queue or group.
    pub(crate) fn acked_by(&self, reader: &QueueState) -> u64 {
        let cursors = reader.group().into_iter().flat_map(|group| group.cursors.values());
        let cursors = cursors.filter_map(|cursor| self.queues.get(cursor));
        cursors.chain([reader]).map(|part| part.counters.total_acked).sum()
    }

    pub(crate) fn note_failure(&mut self, part: QueueNumber, message: MessageId, attempt: &Attempt) {
        let reader = self.reader_of(part);
        let acked = self.queues.get(&reader).map_or(0, |reader| self.acked_by(reader));
        let Some(evidence) = self.evidence_mut(reader) else { return };
        let before = evidence.last_failure.take().filter(|last| last.acked == acked);
        evidence.last_failure = Some(LastFailure {
            message,
            at: attempt.ended_at,
            error: attempt.summary().map(Into::into),
            in_a_row: before.map_or(0, |last| last.in_a_row) + 1,
            acked,
        });
        self.count_failed_attempt(reader, attempt.ended_at);
    }

    /// Removes the error of a deleted job from its queue's latest failure, because it can quote the job's data.
    pub(crate) fn forget_error(&mut self, queue: QueueNumber, message: MessageId) {
        self.forget_breaker_error(queue, message);
        let last = self.evidence.get(&queue).and_then(|row| row.last_failure.as_ref());
        if last.is_some_and(|last| last.message == message)
            && let Some(last) = self.evidence_mut(queue).and_then(|row| row.last_failure.as_mut())
        {
            last.error = None;
        }
    }

    /// Counts messages that left a queue or group unfinished. `messages` names any number of them.
    pub(crate) fn note_loss(
        &mut self,
        part: QueueNumber,
        kind: LossKind,
        count: u64,
        messages: &[MessageId],
    ) {
        let at = self.environment.stamp;
        if count == 0 {
            return;
        }
        let Some(evidence) = self.evidence_mut(self.reader_of(part)) else { return };
        for &message in messages {
            let failure = evidence.last_failure.as_ref().filter(|last| last.message == message);
            let error = failure.and_then(|last| last.error.clone());
            evidence.remember(LostMessage { message, kind: kind.clone(), at, error });
        }
        evidence.count_loss(kind, count, at);
    }

    /// Counts a delivery that has expired, unless it was finished or is a topic's message.
    pub(crate) fn note_expired(&mut self, row: &DeliveryRow) {
        let is_log = self.queues.get(&row.queue).is_some_and(|queue| queue.row.role.is_log());
        if !is_log && !matches!(row.state, DeliveryState::Completed | DeliveryState::Cancelled) {
            self.note_loss(row.queue, LossKind::Expired, 1, &[row.message_id()]);
        }
    }

    /// Returns the log position of a delivery that groups could have read, if it is one.
    pub(crate) fn place_in_log(&self, row: &DeliveryRow) -> Option<ExpiredInLog> {
        let log = self.queues.get(&row.queue).filter(|log| log.row.role.is_log() && !log.is_gone(row))?;
        (row.state == DeliveryState::Ready).then(|| (log.number(), row.log_number(), row.message_id()))
    }

    /// Counts expired messages against the groups that never received them. It takes a page of them at once, so
    /// that a group that keeps up costs one comparison per page.
    pub(crate) fn note_expired_in_logs(&mut self, mut expired: Vec<ExpiredInLog>) {
        expired.sort_unstable();
        for page in expired.chunk_by(|one, other| one.0 == other.0) {
            let Some(&(log, ..)) = page.first() else { continue };
            for group in self.sampled_with(log) {
                let cursor = self.queues.get(&group).and_then(|own| own.group()?.cursors.get(&log));
                let cursor = cursor.and_then(|cursor| self.queues.get(cursor));
                let position = cursor.map(|cursor| cursor.counters.position).unwrap_or_default();
                let was_taken =
                    |number| cursor.and_then(QueueState::cursor).is_some_and(|own| own.in_run(number));
                let ahead = page.iter().rev().take_while(|(_, number, _)| *number > position);
                let unread = ahead.filter(|(_, number, _)| !was_taken(*number)).map(|(.., message)| *message);
                let count = unread.clone().count();
                let last = unread.take(LOST_MESSAGES_KEPT).collect::<Vec<_>>();
                self.note_loss(group, LossKind::Expired, count as u64, &last);
            }
        }
    }
}
