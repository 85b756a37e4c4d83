//! Ends a batch: applies its handler's acks and retries, and lets the outcome decide the other messages.
//!
//! Validation order: queue, batch and generation, the listed messages, stale leases.

use std::collections::BTreeMap;

use crate::app::dispatch::clip;
use crate::app::limits::{DELAY_MAX, ERROR_DELAY};
use crate::app::{BatchOutcome, BatchRow, BatchView, SettleBatch};
use crate::apply::{RuleResult, Stop};
use crate::change::RowKey;
use crate::id::Sequence;
use crate::job::Span;
use crate::job::request::check::check_span;
use crate::outcome::Rejection;
use crate::planted;
use crate::queue::retry::set_ready_order;
use crate::queue::{DeliveryRow, DeliveryState, Holder, LeaseRef, Require, Settle, SettleAction, Settlement};
use crate::stamp::Stamp;
use crate::state::Core;

impl Core {
    pub(crate) fn settle_batch(&mut self, settle: &SettleBatch, stamp: &Stamp) -> RuleResult<BatchView> {
        let key = (self.existing(&settle.queue)?, settle.batch);
        let stale = || Stop::Rejected(Rejection::BatchStale(settle.batch));
        let row = self.app.batches.get(&key).filter(|row| row.generation == settle.generation);
        let row = row.ok_or_else(stale)?;
        if row.outcome.is_some() && (row.ended_at.is_some() || row.outcome == Some(settle.outcome)) {
            return if row.outcome == Some(settle.outcome) { Ok(self.batch_view(row)) } else { Err(stale()) };
        }
        let decided = decisions(settle, row)?;
        let leases = self.leases_of(row)?;
        self.demand_expired_claims(leases.iter(), stamp.now)?;
        if leases.iter().any(|lease| self.held(lease, key.0, stamp.now).is_none()) {
            return Err(stale());
        }
        let holder = Holder { error: settle.reason.as_deref().map(Into::into), ..Holder::default() };
        let mut settlements = Vec::new();
        let mut undecided = Vec::new();
        for lease in leases {
            let action = decided.get(&lease.delivery).copied().or(default_action(settle.outcome));
            match action {
                Some(action) => {
                    settlements.push(Settlement {
                        queue: settle.queue.clone(),
                        lease,
                        action,
                        holder: holder.clone(),
                    });
                }
                None => undecided.push(lease.delivery),
            }
        }
        if !settlements.is_empty() {
            let all = Settle { settlements, sends: Vec::new(), require: Require::Fresh };
            self.settle(&all, stamp)?;
        }
        undecided.into_iter().for_each(|sequence| self.put_back(sequence, settle.outcome, stamp));
        if let Some(row) = self.batch_mut(key) {
            row.outcome = Some(settle.outcome);
            row.reason = settle.reason.as_deref().map(clip);
        }
        self.run_due(key.0, stamp);
        let view = self.app.batches.get(&key).map(|row| self.batch_view(row)).ok_or_else(stale)?;
        self.check_failures(&view, stamp);
        Ok(view)
    }

    fn leases_of(&self, batch: &BatchRow) -> Result<Vec<LeaseRef>, Stop> {
        let keys: Vec<_> = batch.held().map(RowKey::Delivery).collect();
        if keys.iter().any(|key| self.lacks(key)) {
            return Err(Stop::Needs(keys));
        }
        Ok(batch.held().filter_map(|sequence| self.rows.live(sequence)).map(DeliveryRow::lease).collect())
    }

    /// Ends a lease without spending a retry.
    fn put_back(&mut self, sequence: Sequence, outcome: BatchOutcome, stamp: &Stamp) {
        if outcome != BatchOutcome::Lost {
            self.return_lease(sequence, stamp.now);
        }
        let Some(mut row) = self.rows.live(sequence).cloned() else { return };
        let Some(queue) = self.queues.get(&row.queue) else { return };
        match outcome {
            // It then expires like the lease of a host that crashed.
            BatchOutcome::Lost => row.due_at = row.due_at.min(stamp.now),
            BatchOutcome::Error => {
                row.state = DeliveryState::Delayed;
                row.due_at = stamp.now.plus(ERROR_DELAY);
                set_ready_order(&mut row, &queue.row.spec);
            }
            _ => return,
        }
        self.write_row(row);
    }
}

fn default_action(outcome: BatchOutcome) -> Option<SettleAction> {
    match outcome {
        BatchOutcome::Ok => Some(SettleAction::Ack),
        BatchOutcome::Failed | BatchOutcome::Timeout => Some(SettleAction::Nack(None)),
        BatchOutcome::Lost if planted!(CrashSpendsRetry) => Some(SettleAction::Nack(None)),
        BatchOutcome::Error | BatchOutcome::Lost | BatchOutcome::Skipped => None,
    }
}

/// Returns the action for each message that the handler decided.
fn decisions(settle: &SettleBatch, batch: &BatchRow) -> Result<BTreeMap<Sequence, SettleAction>, Rejection> {
    settle
        .retries
        .iter()
        .try_for_each(|(_, delay)| check_span("retries.delay", *delay, Span::ZERO, DELAY_MAX))?;
    let acks = settle.acks.iter().map(|id| ("acks", id, SettleAction::Ack));
    let retries = settle.retries.iter();
    let retries = retries.map(|(id, delay)| ("retries", id, SettleAction::Nack(delay.map(Span::duration))));
    let mut decided = BTreeMap::new();
    for (field, id, action) in acks.chain(retries) {
        if !batch.messages.contains(&id.sequence) || decided.insert(id.sequence, action).is_some() {
            return Err(Rejection::out_of_range(field, id, "a message of this batch, listed once"));
        }
    }
    Ok(decided)
}
