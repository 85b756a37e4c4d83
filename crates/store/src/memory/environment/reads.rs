//! Point reads and index scans.

use std::convert::Infallible;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

use millpond_rules::id::Sequence;
use millpond_rules::queue::{DeliveryRow, DeliveryState, DueKey, MessageContent, ReadyKey, UploadRow};
use millpond_rules::record::{Record, RecordKey};
use millpond_rules::row::DedupRow;
use millpond_rules::time::Timestamp;
use millpond_rules::{Page, ProgressKey, RowKey, Rows, Scan};

use super::{Environment, Message};

impl Environment {
    pub(in crate::memory) fn read(&mut self, keys: &[RowKey]) -> Rows {
        let mut rows = Rows { snapshot: self.commit, ..Rows::default() };
        for key in keys {
            match key {
                RowKey::Delivery(sequence) => {
                    rows.deliveries.push((*sequence, self.deliveries.get(sequence).cloned()));
                }
                RowKey::Dedup(key) => rows.dedup.push((key.clone(), self.dedup.get(key).cloned())),
                RowKey::Progress(key) => rows.progress.push((*key, self.progress(*key).cloned())),
                RowKey::Jobs(range) => {
                    let found = self
                        .records
                        .range(RecordKey::Job(range.from.clone())..RecordKey::Job(range.until.clone()));
                    let entry = |(_, record): (_, &Record)| {
                        let Record::Job(entry) = record else { return None };
                        Some((entry.clone(), entry.value.held_bytes()))
                    };
                    let Ok(taken) = range.take::<Infallible>(found.filter_map(entry).map(Ok));
                    rows.jobs.push(taken);
                }
                RowKey::JobIndex(range) => {
                    let found = self.jobs.range((range.from, Sequence(0))..(range.until, Sequence(0)));
                    let found = self.delivery_page(found.map(|(_, sequence)| *sequence), range.limit);
                    rows.indexed.push((range.clone(), found.deliveries));
                }
                RowKey::JobScan(scan) => {
                    let found = self.deliveries.values().filter(|row| scan.covers(row)).cloned().collect();
                    rows.scanned.push((*scan.clone(), scan.select(found)));
                }
                RowKey::Claim(key) => {
                    let is_leased = self.deliveries.get(&key.delivery).is_some_and(|row| {
                        row.state == DeliveryState::Leased && row.lease_generation == key.generation
                    });
                    rows.claims.push((*key, self.intake.claim(*key, is_leased)));
                }
            }
        }

        rows
    }

    fn progress(&self, key: ProgressKey) -> Option<&DeliveryRow> {
        let ProgressKey { cursor, message } = key;
        let all = (cursor, message, Sequence(0))..=(cursor, message, Sequence(u64::MAX));
        self.progress.range(all).next().and_then(|(_, _, sequence)| self.deliveries.get(sequence))
    }

    pub(in crate::memory) fn content(&self, message: Sequence) -> Option<Arc<MessageContent>> {
        let Message { content, chunks } = self.messages.get(&message)?;
        if *chunks != 1 {
            return Some(Arc::clone(content));
        }
        let data = self.chunk(message, 0)?.into();
        let attributes = content.attributes.clone();
        Some(Arc::new(MessageContent { attributes, data_kind: content.data_kind, data }))
    }

    pub(in crate::memory) fn chunk(&self, message: Sequence, number: u32) -> Option<Vec<u8>> {
        self.chunks.get(&(message, number)).map(|data| data.to_vec())
    }

    pub(in crate::memory) fn scan(&self, scan: &Scan) -> Page {
        match scan {
            Scan::Ready { queue, after, limit } => {
                let from = after.unwrap_or(LOWEST_READY);
                let keys = self.ready.range(((*queue, from)..).bounds_after(after.is_some()));
                let own = keys.take_while(|(of, _)| of == queue).map(|(_, key)| key.sequence);
                self.delivery_page(own, *limit)
            }
            Scan::Due { queue, state, after, limit } => {
                let from = (*queue, *state, after.unwrap_or(LOWEST_DUE));
                let keys = self.due.range((from..).bounds_after(after.is_some()));
                let own = keys.take_while(|(of, is, _)| of == queue && is == state);
                self.delivery_page(own.map(|(_, _, key)| key.sequence), *limit)
            }
            Scan::Expiry { after, limit } => {
                let keys = self.expiry.range((after.unwrap_or(LOWEST_DUE)..).bounds_after(after.is_some()));
                self.delivery_page(keys.map(|key| key.sequence), *limit)
            }
            Scan::DedupExpiry { from, limit } => {
                let mut keys = self.dedup_expiry.iter().skip_while(|(expires_at, _)| expires_at < from);
                let dedup: Vec<DedupRow> =
                    keys.by_ref().take(*limit).filter_map(|(_, key)| self.dedup.get(key).cloned()).collect();
                let end = keys.next().is_none();
                Page { snapshot: self.commit, dedup, end, ..Page::default() }
            }
            Scan::Uploads { after, limit } => {
                let from = after.map_or(Unbounded, Excluded);
                let mut rows = self.uploads.range((from, Unbounded));
                let upload = |(&sequence, &chunks): (&Sequence, &u32)| UploadRow { sequence, chunks };
                let uploads = rows.by_ref().take(*limit).map(upload).collect();
                let end = rows.next().is_none();
                Page { snapshot: self.commit, uploads, end, ..Page::default() }
            }
        }
    }
    fn delivery_page(&self, mut sequences: impl Iterator<Item = Sequence>, limit: usize) -> Page {
        let rows = sequences.by_ref().take(limit);
        let deliveries = rows.filter_map(|sequence| self.deliveries.get(&sequence).cloned()).collect();
        Page { snapshot: self.commit, deliveries, end: sequences.next().is_none(), ..Page::default() }
    }
}

const LOWEST_DUE: DueKey = DueKey { due_at: Timestamp::from_millis(i64::MIN), sequence: Sequence(0) };
const LOWEST_READY: ReadyKey = ReadyKey {
    priority_descending: i64::MIN,
    retried: false,
    order_at: Timestamp::from_millis(i64::MIN),
    sequence: Sequence(0),
};

/// Converts `from..` to bounds that exclude `from`.
trait BoundsAfter<T> {
    fn bounds_after(self, exclusive: bool) -> (std::ops::Bound<T>, std::ops::Bound<T>);
}

impl<T> BoundsAfter<T> for std::ops::RangeFrom<T> {
    fn bounds_after(self, exclusive: bool) -> (std::ops::Bound<T>, std::ops::Bound<T>) {
        let lower = if exclusive { Excluded(self.start) } else { std::ops::Bound::Included(self.start) };
        (lower, Unbounded)
    }
}
