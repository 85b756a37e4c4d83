//! Distinguishes a restart, which keeps leases, from a restore, which voids them.
//!
//! A database is identified by its cluster's system identifier, its timeline and its OID. A restored dump has
//! a new OID, and another cluster has another identifier. A higher timeline can mean a failover, where leases
//! continue, or a point-in-time recovery.
//!
//! Cluster files restored in place keep their identity. A running server detects this from the commits it
//! remembers. Without one the restore looks like a restart, and its leases last until they expire.
//!
//! Some hosted databases restrict the functions that return the identifier and the timeline. The start time of
//! the PostgreSQL process then stands in for both, so a new server treats any database restart as a restore.

use millpond_rules::id::CommitSequence;
use millpond_store::{Lineage, StoreError};

use crate::error::is_restricted;
use crate::row::get;
use crate::session::Session;

/// Also calls `pg_control_checkpoint`, so that success shows that the ownership lease can use it.
const BY_CONTROL_DATA: &str = "select (select system_identifier::text from pg_control_system()), \
     ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::bigint, \
     (select oid from pg_database where datname = current_database()) from pg_control_checkpoint()";
/// Returns timeline 0, which no cluster has.
const BY_START_TIME: &str = "select 'started ' || extract(epoch from pg_postmaster_start_time()), 0::bigint, \
     (select oid from pg_database where datname = current_database())";

/// The identity of a database.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Identity {
    pub(crate) system: String,
    pub(crate) timeline: i64,
    pub(crate) database: u32,
}

/// The last epoch and commit that this process saw for an environment. Kept only in memory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Seen {
    pub(crate) epoch: i64,
    pub(crate) commit: CommitSequence,
}

/// An environment's stored state before a takeover.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(crate) identity: Identity,
    pub(crate) epoch: i64,
    pub(crate) commit: CommitSequence,
}

impl Identity {
    /// Returns whether both are the same database in the same cluster, on any timeline.
    pub(crate) fn is_same_database(&self, other: &Self) -> bool {
        self.system == other.system && self.database == other.database
    }

    /// Returns whether the WAL and control data functions were available.
    pub(crate) fn has_control_data(&self) -> bool {
        self.timeline != 0
    }

    /// Identifies a session's database. The session must not be in a transaction, which a restricted function
    /// would abort.
    pub(crate) fn of(session: &Session) -> Result<Self, StoreError> {
        let client = session.client();
        let identify = async {
            match client.query(BY_CONTROL_DATA, &[]).await {
                Err(error) if is_restricted(&error) => client.query(BY_START_TIME, &[]).await,
                result => result,
            }
        };
        let rows = session.wait(identify, "identifying the database")?;
        match rows.first() {
            Some(row) => Ok(Self { system: get(row, 0)?, timeline: get(row, 1)?, database: get(row, 2)? }),
            None => Ok(Self::default()),
        }
    }
}

/// Determines an environment's lineage. `had_recent_server` is whether this database shows that a server was
/// running within the last minute.
pub(crate) fn judge(
    stored: &Stored,
    found: &Identity,
    seen: Option<Seen>,
    had_recent_server: bool,
) -> Lineage {
    if stored.epoch == 0 {
        return Lineage::New;
    }
    let own = seen.filter(|seen| seen.epoch >= stored.epoch);
    if let Some(seen) = own {
        let went_back = seen.epoch > stored.epoch || seen.commit > stored.commit;
        return if went_back { Lineage::Restored } else { Lineage::Restarted };
    }
    let timeline = stored.identity.timeline;
    let goes_on = timeline == found.timeline || (timeline < found.timeline && had_recent_server);
    if stored.identity.is_same_database(found) && goes_on {
        return Lineage::Restarted;
    }
    Lineage::Restored
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(system: &str, timeline: i64, database: u32) -> Identity {
        Identity { system: system.to_owned(), timeline, database }
    }

    #[test]
    fn a_copy_in_another_database_is_a_restore_and_a_failover_is_not() {
        let stored = Stored { identity: identity("a", 3, 7), epoch: 5, commit: CommitSequence(9) };
        let judged = |found, lately| judge(&stored, &found, None, lately);
        assert_eq!(judged(identity("a", 3, 7), false), Lineage::Restarted);
        assert_eq!(judged(identity("a", 3, 8), true), Lineage::Restored);
        assert_eq!(judged(identity("b", 3, 7), true), Lineage::Restored);
        assert_eq!(judged(identity("a", 4, 7), true), Lineage::Restarted, "a failover");
        assert_eq!(judged(identity("a", 4, 7), false), Lineage::Restored, "a recovery to a point in time");
        assert_eq!(judged(identity("a", 2, 7), true), Lineage::Restored, "timelines only rise");
    }

    #[test]
    fn a_running_server_determines_lineage_from_the_commits_it_saw() {
        let found = identity("a", 4, 7);
        let stored =
            |epoch, commit| Stored { identity: identity("a", 3, 7), epoch, commit: CommitSequence(commit) };
        let seen = Some(Seen { epoch: 5, commit: CommitSequence(9) });
        let judged = |epoch, commit| judge(&stored(epoch, commit), &found, seen, false);
        assert_eq!(judged(5, 9), Lineage::Restarted);
        assert_eq!(judged(5, 10), Lineage::Restarted, "a commit whose answer was lost");
        assert_eq!(judged(5, 8), Lineage::Restored);
        assert_eq!(judged(4, 12), Lineage::Restored);
        assert_eq!(judged(6, 12), Lineage::Restored, "somebody else had it since: what is not copied tells");
        assert_eq!(judge(&stored(0, 0), &found, None, false), Lineage::New);
    }
}
