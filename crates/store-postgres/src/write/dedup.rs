//! Statements that write idempotency records.

use millpond_rules::ChangeSet;
use millpond_rules::remembered::Remembered;
use millpond_store::persisted::answer_to_text;

use super::{Step, Steps, Value, column, step, text_of};
use crate::keyed::delete_keyed;
use crate::row::queue_of;

pub(crate) const PUT_DEDUP: &str = "insert into dedup \
     select $1, n.* from unnest($2::bigint[], $3::text[], $4::bytea[], $5::bigint[], $6::bigint[], $7::bigint[], \
     $8::bigint[], $9::text[], $10::bigint[]) n \
     on conflict (environment, queue, key) do update set digest = excluded.digest, sent_at = excluded.sent_at, \
     first_sequence = excluded.first_sequence, count = excluded.count, nonce_seed = excluded.nonce_seed, \
     answer = excluded.answer, expires_at = excluded.expires_at";
pub(crate) const REMOVE_DEDUP: &str = delete_keyed!(
    "dedup",
    "unnest($2::bigint[], $3::text[]) n(queue, key)",
    "t.queue = n.queue and t.key = n.key collate \"C\""
);

pub(super) fn put_dedup(steps: &mut Steps, environment: i32, changes: &ChangeSet) {
    let rows = &changes.dedup_put;
    if !rows.is_empty() {
        let sent = |answer: &Remembered| match answer {
            Remembered::Sent(sent) => Some(*sent),
            _ => None,
        };
        step!(
            steps,
            PUT_DEDUP,
            environment,
            column(rows, |row| queue_of(&row.key)),
            column(rows, |row| text_of(&row.key.key)),
            column(rows, |row| row.digest.to_be_bytes().to_vec()),
            column(rows, |row| sent(&row.answer).map(|sent| sent.sent_at.as_millis())),
            column(rows, |row| sent(&row.answer).map(|sent| sent.first_sequence.0.cast_signed())),
            column(rows, |row| sent(&row.answer).map(|sent| i64::from(sent.count))),
            column(rows, |row| sent(&row.answer).map(|sent| sent.nonce_seed.cast_signed())),
            column(rows, |row| answer_to_text(&row.answer).map(|text| text_of(&text))),
            column(rows, |row| row.expires_at.as_millis()),
        );
    }
    let keys = &changes.dedup_removed;
    if !keys.is_empty() {
        step!(
            steps,
            REMOVE_DEDUP,
            environment,
            column(keys, queue_of),
            column(keys, |key| text_of(&key.key))
        );
    }
}
