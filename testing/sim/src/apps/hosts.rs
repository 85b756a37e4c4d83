//! Hosts that lease batches and settle them in every way: once, twice, late, wrongly or never.

use millpond_rules::app::{BatchOutcome, LeaseBatch, LeasedBatch, SettleBatch};
use millpond_rules::id::{MessageId, Sequence};
use millpond_rules::job::Span;

use crate::random::Random;

pub(super) const HOSTS: usize = 3;
/// The reason of the settles that the server must refuse. Every other settle has a unique reason.
pub(super) const INVALID: &str = "invalid";
/// One in this many messages kills every host that receives it.
const POISON_EVERY: u64 = 48;

pub(super) struct Hosts {
    random: Random,
    /// The version that each host runs.
    pub(super) versions: [u64; HOSTS],
    /// The batches that they have received and not settled.
    pub(super) running: Vec<LeasedBatch>,
    /// Batches that are settled late, or a second time with another result.
    stalled: Vec<LeasedBatch>,
    /// The settles so far, for repeating.
    sent: Vec<SettleBatch>,
    drawn: u64,
}

pub(super) fn lease(queue: &str, version: u64, wait: Span) -> LeaseBatch {
    let mut lease = LeaseBatch::default();
    (lease.queue, lease.version, lease.wait) = (queue.into(), version, wait);
    lease
}

fn ids(batch: &LeasedBatch) -> impl Iterator<Item = MessageId> {
    batch.messages.iter().map(|message| message.delivery.message_id())
}

fn is_poison(id: &MessageId) -> bool {
    id.sequence.0.is_multiple_of(POISON_EVERY)
}

impl Hosts {
    pub(super) fn new(random: Random) -> Self {
        let (running, stalled, sent) = Default::default();
        Self { random, versions: [0; HOSTS], running, stalled, sent, drawn: 0 }
    }

    pub(super) fn lease(&mut self, host: usize, queue: &str) -> LeaseBatch {
        lease(queue, self.versions[host], Span(self.random.one_of(&[0, 0, 300, 3_000, 20_000])))
    }

    /// Returns the next settle, if there is one.
    pub(super) fn settle(&mut self) -> Option<SettleBatch> {
        let roll = self.random.below(100);
        let batch = match roll {
            0..4 => return self.random.pick(&self.sent).cloned(),
            4..14 => return self.sent.last().cloned(),
            14..17 => take(&mut self.stalled, &mut self.random)?,
            17..20 => return self.invalid_settle(),
            _ => take(&mut self.running, &mut self.random)?,
        };
        match self.random.below(100) {
            // The host vanishes.
            0..3 => return None,
            3..8 => {
                self.stalled.push(batch);
                return None;
            }
            8..12 => self.stalled.push(batch.clone()),
            _ => {}
        }
        let settle =
            if ids(&batch).any(|id| is_poison(&id)) { self.finish(&batch) } else { self.decide(&batch) };
        self.sent.push(settle.clone());
        Some(settle)
    }

    /// Acks a batch, or as much of it as a poison message allows.
    pub(super) fn finish(&mut self, batch: &LeasedBatch) -> SettleBatch {
        if !ids(batch).any(|id| is_poison(&id)) {
            return self.settlement(batch, BatchOutcome::Ok);
        }
        let mut settle = self.settlement(batch, BatchOutcome::Lost);
        settle.acks = ids(batch).filter(|id| !is_poison(id)).collect();
        settle
    }

    fn decide(&mut self, batch: &LeasedBatch) -> SettleBatch {
        let outcome = match self.random.below(10) {
            0..3 => BatchOutcome::Ok,
            3..5 => BatchOutcome::Failed,
            _ => self.random.one_of(&BatchOutcome::ALL),
        };
        let mut settle = self.settlement(batch, outcome);
        let listed = self.random.one_of(&[0, 400, 1_000]);
        for id in ids(batch) {
            if !self.random.chance(listed) {
                continue;
            }
            match self.random.below(4) {
                0 | 1 => settle.acks.push(id),
                2 => settle.retries.push((id, None)),
                _ => settle.retries.push((id, Some(Span(self.random.one_of(&[0, 1, 700, 15_000]))))),
            }
        }
        settle
    }

    fn invalid_settle(&mut self) -> Option<SettleBatch> {
        let batch = self.running.last()?.clone();
        let (mut settle, id) = (self.settlement(&batch, BatchOutcome::Ok), ids(&batch).next()?);
        settle.reason = Some(INVALID.into());
        match self.random.below(3) {
            0 => settle.generation = settle.generation.next(),
            1 => settle.acks = vec![id, MessageId { sequence: Sequence(0), ..id }],
            _ => (settle.acks, settle.retries) = (vec![id], vec![(id, None)]),
        }
        Some(settle)
    }

    fn settlement(&mut self, batch: &LeasedBatch, outcome: BatchOutcome) -> SettleBatch {
        self.drawn += 1;
        let (mut settle, view) = (SettleBatch::default(), &batch.view);
        (settle.queue, settle.batch, settle.generation) =
            (view.queue.clone(), view.row.number, view.row.generation);
        (settle.outcome, settle.reason) = (outcome, Some(format!("settle {}", self.drawn).into()));
        settle
    }
}

fn take(batches: &mut Vec<LeasedBatch>, random: &mut Random) -> Option<LeasedBatch> {
    let last = batches.len().checked_sub(1)?;
    Some(batches.swap_remove(random.size(0, last)))
}
