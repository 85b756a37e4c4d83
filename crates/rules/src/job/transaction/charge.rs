//! Measures the memory of a transaction, and keeps one on many jobs within a bound.
//!
//! [`Transaction`] charges each entry as it is read or written, so a rule cannot leave one out. A large entry is charged
//! before it is loaded, by the size in the row that refers to it. References and counts are free, because the number of jobs
//! in a command bounds them.

use std::sync::Arc;

use crate::apply::{RuleResult, Stop};
use crate::job::transaction::Transaction;
use crate::job::{JobKey, JobValue};
use crate::outcome::Rejection;

/// The memory of an entry or a deletion, without its value.
pub(in crate::job) const ENTRY_BYTES: u64 = 300;

/// The memory that a transaction uses, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Charge {
    /// The entries that it reads, cached or not.
    pub(in crate::job) loaded: u64,
    pub(in crate::job) written: u64,
    /// The part of `loaded` that goes into the response.
    pub(in crate::job) returned: u64,
    /// The rest of the response: the jobs' rows, and the payloads that the engine adds.
    pub(in crate::job) attached: u64,
}

impl Charge {
    pub(in crate::job) fn of(value: &JobValue) -> u64 {
        match value.held_bytes() as u64 {
            0 => 0,
            bytes => ENTRY_BYTES + bytes,
        }
    }

    /// Returns the most that it holds at once. A copy shares the memory of its original.
    pub(in crate::job) fn peak(self) -> u64 {
        self.loaded.max(self.written)
    }

    /// Returns what it holds from when it is applied until it is durable.
    pub(in crate::job) fn kept(self) -> u64 {
        self.returned.max(self.written)
    }
}

impl Transaction<'_> {
    /// Returns an entry whose value has about this size.
    pub(crate) fn get_large(&mut self, key: &JobKey, bytes: u64) -> RuleResult<Option<JobValue>> {
        if bytes == 0 {
            return Ok(None);
        }
        self.get(key).inspect_err(|_| self.charge.loaded += ENTRY_BYTES + bytes)
    }

    /// Returns an output or a result of this size, for the response.
    pub(in crate::job) fn text(&mut self, key: &JobKey, bytes: u64) -> RuleResult<Option<Arc<str>>> {
        self.charge.returned += bytes;
        self.text_to_copy(key, bytes)
    }

    /// As [`Self::text`], for one that is only written again.
    pub(in crate::job) fn text_to_copy(&mut self, key: &JobKey, bytes: u64) -> RuleResult<Option<Arc<str>>> {
        Ok(if let Some(JobValue::Text(text)) = self.get_large(key, bytes)? { Some(text) } else { None })
    }

    /// Charges the copies of a payload beyond the one that came with the command.
    pub(in crate::job) fn charge_copies(&mut self, data: Option<&str>, jobs: usize) {
        self.charge.written += (data.map_or(0, str::len) * jobs.saturating_sub(1)) as u64;
    }

    /// Returns whether work that can continue in another transaction should. It leaves room for the last job, which can be
    /// of any size.
    pub(in crate::job) fn is_full(&self) -> bool {
        self.charge.peak() > self.core.tasks.memory.limits.part_bytes / 4
    }

    /// As [`Self::each`], but stops when the transaction is full. Returns the results of at least the first item.
    pub(in crate::job) fn each_that_fits<I, T>(
        &mut self,
        items: impl IntoIterator<Item = I>,
        mut work: impl FnMut(&mut Self, I) -> RuleResult<T>,
    ) -> RuleResult<Vec<T>> {
        let results = self.each(items.into_iter().enumerate(), |transaction, (index, item)| {
            (index == 0 || !transaction.is_full()).then(|| work(transaction, item)).transpose()
        })?;
        Ok(results.into_iter().flatten().collect())
    }

    /// As [`Self::each`], for the independent items of a command. Rejects it with [`Rejection::MustSplit`] if they do
    /// not fit in one transaction. A list within an item is never split.
    pub(crate) fn each_or_split<I, T>(
        &mut self,
        items: impl IntoIterator<Item = I>,
        mut work: impl FnMut(&mut Self, I) -> RuleResult<T>,
    ) -> RuleResult<Vec<T>> {
        if std::mem::replace(&mut self.is_within_item, true) {
            return self.each(items, work);
        }
        self.each(items.into_iter().enumerate(), |transaction, (index, item)| {
            let result = work(transaction, item);
            if index > 0 && transaction.charge.peak() > transaction.core.tasks.memory.limits.part_bytes {
                return Err(transaction.reject_unread(Rejection::MustSplit(index)));
            }
            result
        })
    }
}

/// Rejects a transaction whose caller has not reserved memory for the response.
pub(in crate::job) fn check_reservation(transaction: &Transaction<'_>) -> Result<(), Stop> {
    let Charge { returned, attached, .. } = transaction.charge;
    if transaction.core.tasks.memory.may_return(returned) {
        return Ok(());
    }
    Err(Rejection::OutputsTooLarge(returned + attached).into())
}
