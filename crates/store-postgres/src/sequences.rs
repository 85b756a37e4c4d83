//! Repairs a copy whose sequences are behind its rows. Logical replication copies tables but not sequences, so a new
//! message or environment would reuse the key of a stored one.

use millpond_store::StoreError;

use crate::row::get;
use crate::session::Session;

const CONTEXT: &str = "checking the sequences";

/// The highest number from `external_sequence` that the environment `e` has stored.
const HIGHEST_STORED: &str = "greatest( \
     (select sequence from message where environment = e.number \
     and sequence between 140737488355328 and 281474976710655 order by sequence desc limit 1), \
     (select sequence from delivery where environment = e.number \
     and sequence between 140737488355328 and 281474976710655 order by sequence desc limit 1))";

/// Renumbers the sends `$1` and their cancellations, which the nonce distinguishes from those of the stored message. An
/// early cancellation (kind 6) finds its send by the old number, so it is also moved behind that send.
const RENUMBER: &str = "with sent as (update intake set sequence = nextval('external_sequence') where id = any($1) \
     returning id, transaction, sequence, sent_at, nonce) \
     update intake c set sequence = s.sequence, kind = 4, transaction = greatest(c.transaction, s.transaction) \
     from sent s where c.environment = $2 and c.kind in (4, 6) \
     and (c.sequence, c.sent_at, c.nonce) = (s.id, s.sent_at, s.nonce)";

/// Advances each sequence that is behind its rows. The margins keep it from moving backwards under concurrent callers.
pub(crate) fn advance(session: &Session) -> Result<(), StoreError> {
    let sql = format!(
        "select setval('external_sequence', least(used + 1000000, 281474976710655)) from external_sequence, \
         greatest((select max(id) from intake), (select max({HIGHEST_STORED}) from environment e)) used \
         where last_value + is_called::int <= used \
         union all select setval('environment_number_seq', used + 100) from environment_number_seq, \
         greatest((select max(number) from environment), (select max(number) from deleted_environment)) used \
         where last_value + is_called::int <= used"
    );
    if !session.query(sql.as_str(), &[], CONTEXT)?.is_empty() {
        tracing::warn!("advanced sequences that were behind their tables, as after logical replication");
    }
    Ok(())
}

/// Renumbers the messages that SQL sent before [`advance`] under the key of a stored one. The caller must have locked
/// the environment's head, so that no commit stores them meanwhile.
pub(crate) fn renumber_colliding_sends(session: &Session, environment: i32) -> Result<(), StoreError> {
    // The stored reach skips the dead rows of commands that were applied long ago.
    let sql = format!(
        "select i.id from (select {HIGHEST_STORED} as highest from (select $1::integer as number) e offset 0) stored \
         cross join lateral (select id, sequence from intake where highest is not null and environment = $1 \
         and transaction >= coalesce((select least(since, (select min(n) from unnest(earlier) n)) from intake_reach \
         where environment = $1 order by since desc limit 1), 0)::text::xid8 and kind = 0 and sequence <= highest offset 0) i \
         where exists (select from message where environment = $1 and sequence = i.sequence offset 0) \
         or exists (select from delivery where environment = $1 and sequence = i.sequence offset 0)"
    );
    let rows = session.query(sql.as_str(), &[&environment], CONTEXT)?;
    let ids = rows.iter().map(|row| get(row, 0)).collect::<Result<Vec<i64>, _>>()?;
    if ids.is_empty() {
        return Ok(());
    }
    advance(session)?;
    session.query(RENUMBER, &[&ids, &environment], CONTEXT)?;
    tracing::warn!(count = ids.len(), "gave new IDs to messages that were sent while a sequence was behind");
    Ok(())
}
