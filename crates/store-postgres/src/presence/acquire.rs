//! Acquires an ownership lease, and removes the leases of other servers once they are free.

use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::Instant;

use millpond_store::{StoreCause, StoreError, StoreErrorKind};

use super::rows::has_ended;
use super::{FREE_AFTER, Presence, RECENT_MICROS, lock};
use crate::lineage::Identity;
use crate::pool::Pool;
use crate::row::get;
use crate::session::Session;
use crate::{process, schema};

const CONTEXT: &str = "acquiring the ownership lease";

/// The lock blocks every renewal, so a server that freezes while holding it is disconnected promptly.
const LOCK: &str =
    "begin; set local idle_in_transaction_session_timeout = '2s'; lock table server in exclusive mode";

/// Whether a row has expired. This is unknown just after the database has started or been promoted, because
/// the row may have been renewed on the former primary. For a while only the new timeline shows a promotion.
const IS_OLD: &str = "(select clock_timestamp() - greatest(seen_at, pg_postmaster_start_time(), c.checkpoint_time) \
     > interval '5 seconds' and c.timeline_id = ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::int \
     from pg_control_checkpoint() c)";

/// The result of an attempt to acquire the ownership lease.
pub(super) enum Acquisition {
    Taken(Taken),
    Busy(Busy),
}

pub(super) struct Taken {
    had_recent_server: bool,
    identity: Identity,
    /// In microseconds.
    seen_at: i64,
    replaced: Vec<String>,
}

/// Another server that holds a conflicting lease.
pub(crate) struct Busy {
    pub(super) id: String,
    pub(super) name: String,
    pub(super) seen_at: String,
    age: f64,
    /// Both would share the schema, but cannot reach each other.
    pub(crate) is_unreachable: bool,
}

struct Other {
    busy: Busy,
    process: String,
    url: Option<String>,
    restored_timeline: Option<i64>,
    is_free: bool,
}

impl From<Busy> for StoreError {
    fn from(Busy { name, age, is_unreachable, .. }: Busy) -> Self {
        let remedy = if is_unreachable {
            "Servers on different machines or in different containers cannot advertise loopback addresses: \
             set --listen or --advertise on both, or use another schema"
        } else {
            "Stop it, or use another schema"
        };
        let what = format!("another server, {name}, serves this schema (last seen {age:.1} s ago). {remedy}");
        Self::new(StoreErrorKind::Unavailable, what).with_cause(StoreCause::InUse)
    }
}

impl Presence {
    /// Turns an exclusive lease into a shared one.
    pub(crate) fn share(&self, pool: &Pool, url: &str) -> Result<(), StoreError> {
        if self.url.set(url.to_owned()).is_err() {
            return Ok(());
        }
        let timeline = (!self.had_recent_server()).then(|| lock(&self.renewed).0.timeline);
        pool.with(|session| self.advertise(session, url, timeline))
    }

    /// Removes the rows of servers whose leases are free. It takes no table lock: a row that has been renewed
    /// meanwhile does not match.
    pub(crate) fn evict(&self, session: &Session, pool: &Pool) -> Result<(), StoreError> {
        let has_control_data = lock(&self.renewed).0.has_control_data();
        for Other { busy, process, .. } in
            self.others(session, has_control_data)?.iter().filter(|other| other.is_free)
        {
            let sql = "delete from server where id = $1::text::uuid and seen_at = $2::text::timestamptz returning 1";
            let removed = session.query(sql, &[&busy.id, &busy.seen_at], "removing an expired server")?;
            if !removed.is_empty() && process != super::STOPPED {
                tracing::warn!(
                    server = busy.name,
                    "removed a server that stopped renewing its ownership lease"
                );
                end_transactions(pool, &busy.id);
            }
        }
        Ok(())
    }

    /// Acquires the ownership lease unless another server holds a conflicting one.
    pub(super) fn ask(&self, pool: &Pool) -> Result<Acquisition, StoreError> {
        let sent = self.begun.elapsed();
        // Before the hold changes, so that nothing is opened under the new hold until the others have yielded.
        self.term.store(fastrand::i64(1..), Ordering::Release);
        let asked = pool.with(|session| {
            let result = self.ask_in_transaction(session, &pool.settings().schema);
            if !matches!(result, Ok(Acquisition::Taken(_))) {
                // The original error takes precedence over a failed rollback.
                let _: Result<(), StoreError> = session.batch("rollback", CONTEXT);
            }
            result
        })?;
        if let Acquisition::Taken(Taken { had_recent_server, identity, seen_at, replaced }) = &asked {
            replaced.iter().for_each(|server| end_transactions(pool, server));
            *lock(&self.renewed) = (identity.clone(), *seen_at);
            self.had_recent_server.store(*had_recent_server, Ordering::Release);
            self.hold.fetch_add(1, Ordering::AcqRel);
            self.note_renewed(sent);
        }
        Ok(asked)
    }

    fn ask_in_transaction(&self, session: &Session, schema: &str) -> Result<Acquisition, StoreError> {
        let identity = Identity::of(session)?;
        session.batch(LOCK, CONTEXT)?;
        schema::check_supported(session, schema)?;
        let others = self.others(session, identity.has_control_data())?;
        // After a point-in-time recovery, the first server's row must not make the next one see a failover.
        let had_recent_server = others.iter().any(|other| other.busy.age * 1e6 < RECENT_MICROS as f64)
            && others.iter().all(|other| other.restored_timeline != Some(identity.timeline));
        let mut replaced = Vec::new();
        for other in others {
            let urls = self.url.get().zip(other.url.as_ref());
            let is_unreachable = urls.is_some_and(|(own, theirs)| {
                (is_loopback(own) || is_loopback(theirs)) && process::is_elsewhere(&other.process)
            });
            if other.is_free {
                replaced.push(other.busy.id);
            } else if urls.is_none() || is_unreachable {
                return Ok(Acquisition::Busy(Busy { is_unreachable, ..other.busy }));
            }
        }
        let sql = "with replaced as (delete from server where id::text = any($4)) \
                   insert into server values ($1::text::uuid, $2, $3, clock_timestamp(), clock_timestamp()) \
                   on conflict (id) do update set seen_at = excluded.seen_at, process = excluded.process \
                   returning (extract(epoch from seen_at) * 1000000)::bigint";
        let rows = session.query(sql, &[&self.id, &process::name(), &process::this(), &replaced], CONTEXT)?;
        let seen_at = rows.first().map_or(Ok(0), |row| get(row, 0))?;
        if let Some(url) = self.url.get() {
            self.advertise(session, url, (!had_recent_server).then_some(identity.timeline))?;
        }
        session.batch("commit", CONTEXT)?;
        Ok(Acquisition::Taken(Taken { had_recent_server, identity, seen_at, replaced }))
    }

    fn advertise(
        &self,
        session: &Session,
        url: &str,
        restored_timeline: Option<i64>,
    ) -> Result<(), StoreError> {
        let sql = "update server set url = $2, version = $3, term = $4, restored_timeline = $5 \
                   where id = $1::text::uuid";
        let version = env!("CARGO_PKG_VERSION");
        session.query(sql, &[&self.id, &url, &version, &self.term(), &restored_timeline], CONTEXT).map(drop)
    }

    /// Reads the other rows, most recently renewed first. Without control data a promotion cannot be ruled out, so
    /// a row is free only once it has been watched.
    fn others(&self, session: &Session, has_control_data: bool) -> Result<Vec<Other>, StoreError> {
        let is_old = if has_control_data { IS_OLD } else { "false" };
        let sql = format!(
            "select id::text, name, process, seen_at::text, extract(epoch from clock_timestamp() - seen_at)::float8, \
             {is_old}, j ->> 'url', (j ->> 'restored_timeline')::bigint from server s, to_jsonb(s) j \
             where id <> $1::text::uuid order by seen_at desc"
        );
        let read_at = Instant::now();
        let rows = session.query(sql.as_str(), &[&self.id], CONTEXT)?;
        let mut watched = lock(&self.watched);
        let mut before = std::mem::take(&mut *watched);
        let mut others = Vec::new();
        for row in &rows {
            let (id, process, seen_at): (String, String, String) = (get(row, 0)?, get(row, 2)?, get(row, 3)?);
            let unchanged = before.remove(&id).filter(|(before, _)| *before == seen_at);
            let since = unchanged.map_or_else(Instant::now, |(_, since)| since);
            watched.insert(id.clone(), (seen_at.clone(), since));
            let is_free = get(row, 5)? || has_ended(&process) || read_at.duration_since(since) > FREE_AFTER;
            let busy = Busy { id, name: get(row, 1)?, seen_at, age: get(row, 4)?, is_unreachable: false };
            others.push(Other { busy, process, url: get(row, 6)?, restored_timeline: get(row, 7)?, is_free });
        }
        Ok(others)
    }
}

fn end_transactions(pool: &Pool, server: &str) {
    if let Err(error) = pool.end_stalled_transactions(server) {
        tracing::warn!(error = error.detail(), "cannot end the previous server's transactions");
    }
}

/// The URL is an origin, such as `http://[::1]:8400`.
fn is_loopback(url: &str) -> bool {
    let authority = url.split_once("://").map_or(url, |(_, authority)| authority);
    let end = if authority.starts_with('[') { ']' } else { ':' };
    let host = authority.trim_start_matches('[').split(end).next().unwrap_or_default();
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::is_loopback;

    #[test]
    fn loopback_urls_are_recognized() {
        assert!(
            ["http://127.0.0.2:8400", "https://[::1]:1", "http://localhost"].into_iter().all(is_loopback)
        );
        assert!(
            !["http://10.0.0.5:8400", "http://[fd00::1]:1", "http://localhost.test"]
                .into_iter()
                .any(is_loopback)
        );
    }
}
