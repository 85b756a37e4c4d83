//! Statements that write chunks and uploads.

use millpond_rules::ChangeSet;
use millpond_store::checksum;

use super::{Step, Steps, Value, by_statement, column, step};
use crate::keyed::delete_keyed;

pub(crate) const INSERT_CHUNKS: &str =
    "insert into chunk select $1, n.* from unnest($2::bigint[], $3::bigint[], $4::bytea[], $5::integer[]) n";
pub(crate) const REMOVE_CHUNKS: &str = concat!(
    "with gone as (",
    delete_keyed!(
        "chunk",
        "unnest($2::bigint[], $3::bigint[], $4::bigint[]) n(sequence, first, behind)",
        "t.sequence = n.sequence and t.number >= n.first and t.number < n.behind"
    ),
    " returning 1) select demand(count(*), $5, 'MP002') from gone"
);
pub(crate) const PUT_UPLOADS: &str = "insert into upload select $1, n.* from unnest($2::bigint[], $3::bigint[]) n \
     on conflict (environment, sequence) do update set chunks = excluded.chunks";
pub(crate) const REMOVE_UPLOADS: &str =
    delete_keyed!("upload", "unnest($2::bigint[]) n(sequence)", "t.sequence = n.sequence");

pub(super) fn write_chunks(steps: &mut Steps, environment: i32, changes: &ChangeSet) {
    let chunks: Vec<_> = checksum::new_chunks(changes).collect();
    for chunks in by_statement(&chunks, |(.., data, _)| data.len()) {
        step!(
            steps,
            INSERT_CHUNKS,
            environment,
            column(chunks, |(sequence, ..)| sequence.0.cast_signed()),
            column(chunks, |(_, number, ..)| i64::from(*number)),
            column(chunks, |(.., data, _)| data.to_vec()),
            column(chunks, |(.., checksum)| *checksum),
        );
    }
    let ranges = &changes.chunks_removed;
    if !ranges.is_empty() {
        let count: i64 = ranges.iter().map(|range| i64::from(range.until.saturating_sub(range.from))).sum();
        step!(
            steps,
            REMOVE_CHUNKS,
            environment,
            column(ranges, |range| range.sequence.0.cast_signed()),
            column(ranges, |range| i64::from(range.from)),
            column(ranges, |range| i64::from(range.until)),
            count,
        );
    }
    let uploads = &changes.uploads_put;
    if !uploads.is_empty() {
        let numbers = column(uploads, |upload| i64::from(upload.chunks));
        step!(
            steps,
            PUT_UPLOADS,
            environment,
            column(uploads, |upload| upload.sequence.0.cast_signed()),
            numbers
        );
    }
    let removed = &changes.uploads_removed;
    if !removed.is_empty() {
        step!(steps, REMOVE_UPLOADS, environment, column(removed, |sequence| sequence.0.cast_signed()));
    }
}
