//! The rules that the stored state of the workers' simulation keeps after every commit.

use std::collections::BTreeSet;

use millpond_rules::job::{JobState, JobValue};
use millpond_rules::record::Record;

use crate::auditor::{Verdict, demand};
use crate::jobs::stored::Stored;

/// Checks that the stored fetches hold exactly the leases of the active jobs.
pub(super) fn holders(stored: &Stored) -> Verdict {
    let rows = stored
        .dump
        .records
        .iter()
        .filter_map(|own| if let Record::Fetch(row) = own { Some(row) } else { None });
    let mut held: Vec<_> = rows.flat_map(|row| row.leases.iter().copied()).collect();
    let leases = stored.jobs.values().filter_map(|job| Some((job.row.id, job.lease()?)));
    let mut active: Vec<_> = leases.map(|(id, lease)| (id, lease.delivery, lease.generation)).collect();
    held.sort_unstable();
    active.sort_unstable();
    demand!(held == active, "the fetches hold {held:?}, but the active jobs are {active:?}");
    Ok(())
}

/// Checks that only the processes that have died have lost attempts, and that each failure names its process.
pub(super) fn attempts(stored: &Stored, dead: &BTreeSet<Box<str>>) -> Verdict {
    let histories = stored
        .entries
        .values()
        .filter_map(|own| if let JobValue::History(all) = own { Some(all) } else { None });
    let attempts: Vec<_> = histories.flat_map(|all| all.iter()).collect();
    let lost =
        attempts.iter().find(|attempt| attempt.worker.as_ref().is_none_or(|name| !dead.contains(name)));
    demand!(lost.is_none(), "a healthy worker has lost an attempt: {lost:?}");
    let failed = stored.jobs.values().filter(|job| job.state() == JobState::Failed).count();
    demand!(failed == attempts.len(), "{failed} jobs have failed, with the attempts {attempts:?}");
    Ok(())
}
