//! Reads ranges of job entries.

use millpond_rules::RowKey;
use millpond_rules::job::{JobEntry, JobRange};
use millpond_store::StoreError;
use millpond_store::persisted::{job_entry_from_text, job_range_to_text};
use tokio_postgres::Row;

use crate::row::{get, known, text};
use crate::text::stored;

/// Each row has the position of its range, from 1.
pub(crate) const JOB_ENTRIES: &str = "select t.value, n.place from unnest($2::text[], $3::text[], $4::bigint[]) \
     with ordinality n(first, until, most, place) cross join lateral (select t.value from record t \
     where t.environment = $1 and t.key >= n.first collate \"C\" and t.key < n.until collate \"C\" \
     order by t.key limit n.most) t";

/// The ranges among a read's keys, as the parameters of [`JOB_ENTRIES`].
#[derive(Debug, Default)]
pub(crate) struct JobRanges {
    ranges: Vec<JobRange>,
    pub(crate) from: Vec<String>,
    pub(crate) until: Vec<String>,
    pub(crate) limits: Vec<i64>,
}

impl JobRanges {
    pub(crate) fn among(keys: &[RowKey]) -> Self {
        let mut all = Self::default();
        for key in keys {
            let RowKey::Jobs(range) = key else { continue };
            let (from, until, limit) = job_range_to_text(range);
            all.ranges.push(range.clone());
            all.from.push(stored(&from).into_owned());
            all.until.push(stored(&until).into_owned());
            all.limits.push(limit);
        }
        all
    }

    pub(crate) fn results(&self, rows: &[Row]) -> Result<Vec<(JobRange, Vec<JobEntry>)>, StoreError> {
        let mut results: Vec<_> = self.ranges.iter().map(|range| (range.clone(), Vec::new())).collect();
        for row in rows {
            let position = usize::try_from(get::<i64>(row, 1)? - 1).ok();
            let (_, entries) = known(1, position.and_then(|position| results.get_mut(position)))?;
            entries.push(known(0, job_entry_from_text(&text(row, 0)?))?);
        }
        Ok(results)
    }
}
