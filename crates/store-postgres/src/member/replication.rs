//! Counts the database standbys that a commit waits for.

use millpond_store::{StoreError, StoreErrorKind};

use crate::row::get;
use crate::session::Session;

const CONTEXT: &str = "reading the state of replication";

/// Returns `None` if the role may not see the standbys.
pub(super) fn synchronous_standbys(session: &Session) -> Result<Option<u32>, StoreError> {
    if !is_visible(session)? {
        return Ok(None);
    }
    // With `synchronous_commit = local`, a commit waits for no standby.
    let sql = "select current_setting('synchronous_standby_names'), count(*) from pg_stat_replication \
               where state = 'streaming' and sync_state in ('sync', 'quorum') \
               and current_setting('synchronous_commit') <> 'local'";
    let rows = session.query(sql, &[], CONTEXT)?;
    let Some(row) = rows.first() else { return Ok(None) };
    let (names, streaming): (String, i64) = (get(row, 0)?, get(row, 1)?);
    Ok(Some(awaited(&names).min(u32::try_from(streaming).unwrap_or(0))))
}

pub(super) fn check_visible(session: &Session) -> Result<(), StoreError> {
    if is_visible(session)? {
        return Ok(());
    }
    let what = "the database role cannot read pg_stat_replication: grant it pg_read_all_stats";
    Err(StoreError::new(StoreErrorKind::Unavailable, what))
}

fn is_visible(session: &Session) -> Result<bool, StoreError> {
    Ok(!session.query("select where pg_has_role('pg_read_all_stats', 'usage')", &[], CONTEXT)?.is_empty())
}

/// Returns how many confirmations a valid `synchronous_standby_names` requires. A quorum can have more candidates.
fn awaited(names: &str) -> u32 {
    if names.trim().is_empty() {
        return 0;
    }
    // `[ANY | FIRST] count (names)`, or a bare list, of which one must confirm.
    let count = names.split_once('(').map(|(head, _)| head.to_ascii_lowercase()).unwrap_or_default();
    count.trim().trim_start_matches("any").trim_start_matches("first").trim().parse().unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_the_setting_gives_its_count() {
        for (names, count) in [
            ("", 0),
            ("*", 1),
            ("a, b, c", 1),
            ("2 (a, b, c)", 2),
            ("FIRST 3(a, b, c)", 3),
            (" any 2 (*)", 2),
            ("\"any 2 (x)\", b", 1),
        ] {
            assert_eq!(awaited(names), count, "{names}");
        }
    }
}
