//! Finds the jobs of damaged entries. A snapshot has jobs before their entries, and remembering every job would take
//! unbounded memory, so this is a second pass that only runs if there is damage.

use std::collections::BTreeMap;

use millpond_rules::id::QueueNumber;
use millpond_rules::job::{JobEntry, JobId, JobKey, JobValue};
use millpond_rules::record::Record;
use millpond_store::{Snapshot, StoreError, StoredRow};

/// Returns the number that follows the kind in an entry's key: the creation order of its job, or its call. The two
/// are drawn from one sequence.
fn owner_number(key: &JobKey) -> Option<u64> {
    u64::from_str_radix(key.0.split('/').nth(2)?, 16).ok()
}

/// Returns the queue and ID of the job of each entry, if it still exists.
pub(super) fn find_jobs(
    snapshot: &mut dyn Snapshot,
    keys: &[JobKey],
) -> Result<Vec<Option<(QueueNumber, JobId)>>, StoreError> {
    let mut jobs: BTreeMap<_, _> =
        keys.iter().filter_map(owner_number).map(|number| (number, None)).collect();
    loop {
        let page = snapshot.next_page()?;
        if page.is_empty() {
            return Ok(keys.iter().map(|key| *jobs.get(&owner_number(key)?)?).collect());
        }
        for (number, job) in page.iter().filter_map(owner) {
            jobs.entry(number).and_modify(|found| *found = Some(job));
        }
    }
}

fn owner(row: &StoredRow) -> Option<(u64, (QueueNumber, JobId))> {
    match row {
        StoredRow::Delivery(delivery, _) => {
            Some((delivery.entered.0, (delivery.queue, delivery.job.as_ref()?.id)))
        }
        StoredRow::Record(Record::Job(JobEntry { value: JobValue::Call(call), .. })) => {
            Some((call.progress.id.0, call.parent))
        }
        _ => None,
    }
}
