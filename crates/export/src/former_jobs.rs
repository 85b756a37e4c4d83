//! Imports the jobs of version 0.2, whose files hold them as records after the deliveries.

use std::collections::BTreeMap;

use millpond_rules::id::Sequence;
use millpond_rules::queue::{DeliveryRow, DeliveryState};
use millpond_rules::{ChangeSet, DeliveryChange, RowKey};
use millpond_store::persisted::FormerRecord;
use millpond_store::{Store, StoreError};

/// Adds the updates that put a page's records into their deliveries, which earlier pages have stored. A record without a
/// delivery belongs to a deleted queue.
pub(crate) fn fold(
    records: Vec<FormerRecord>,
    store: &mut dyn Store,
    changes: &mut ChangeSet,
) -> Result<(), StoreError> {
    let keys: Vec<_> = records.iter().filter_map(delivery_of).map(RowKey::Delivery).collect();
    if keys.is_empty() {
        return Ok(());
    }
    let found = store.reader()?.read(&keys)?.deliveries.into_iter();
    let mut rows: BTreeMap<_, DeliveryRow> =
        found.filter_map(|(sequence, row)| Some((sequence, row?))).collect();
    for record in records {
        let Some(row) = delivery_of(&record).and_then(|sequence| rows.get_mut(&sequence)) else { continue };
        if let FormerRecord::Job(job) = record {
            row.listed = row.state == DeliveryState::Delayed && job.pending_parents == 0;
            row.job = Some(job);
        } else {
            // A queue's ready entries follow its jobs.
            row.listed = row.job.is_some();
        }
    }
    changes.deliveries.extend(rows.into_values().map(DeliveryChange::Update));
    Ok(())
}

fn delivery_of(record: &FormerRecord) -> Option<Sequence> {
    match record {
        FormerRecord::Derived => None,
        FormerRecord::Job(job) => Some(job.delivery),
        FormerRecord::Ready(delivery) => Some(*delivery),
    }
}
