//! Finds what keeps vacuum from removing dead rows from the tables, and logs each such blocker once.
//!
//! PostgreSQL shows every role the transaction IDs of all sessions, but hides when another role's transaction began. A
//! blocker is therefore also timed from the check that first saw it.

use std::time::Duration;

use millpond_store::{StoreError, VacuumBlocker};

use crate::row::get;
use crate::session::Session;

const CHECK_EVERY: Duration = Duration::from_secs(30);
/// Younger transactions are not reported.
pub(crate) const AGE_MIN: Duration = Duration::from_secs(60);

/// Returns the holder of the oldest transaction ID, if a table has many dead rows or `$1` is null. A transaction precedes
/// the snapshots that only see it as running. Vacuums and the snapshots of other databases hold nothing back.
pub(crate) const OLDEST: &str = "select kind, pid, role, name, xid::text, \
     extract(epoch from clock_timestamp() - since)::float8, age(xid) from (\
     select 'session' as kind, a.pid, a.usename::text as role, a.application_name as name, h.xid, h.is_snapshot, \
     a.xact_start as since \
     from pg_stat_activity a, lateral (values (a.backend_xid, false), (a.backend_xmin, true)) h(xid, is_snapshot) \
     where a.pid <> pg_backend_pid() and a.usesysid is not null and a.pid not in (select pid from pg_stat_progress_vacuum) \
     and (not h.is_snapshot or coalesce(a.datname = current_database(), true)) \
     union all select 'prepared_transaction', null, owner::text, gid, transaction, false, prepared from pg_prepared_xacts \
     union all select 'replication_slot', active_pid, null, slot_name::text, xmin, true, null from pg_replication_slots) holder \
     where xid is not null and ($1::bigint is null or exists (select from pg_stat_user_tables \
     where schemaname = current_schema() and n_dead_tup > $1 + n_live_tup / 5)) \
     order by age(xid) desc, is_snapshot, since, pid limit 1";

/// The results of earlier checks. Times come from a monotonic clock that starts with the server.
#[derive(Debug, Default)]
pub(super) struct Blockers {
    checked_at: Duration,
    oldest: Option<Oldest>,
}

/// The oldest transaction ID at the last check.
#[derive(Debug)]
struct Oldest {
    id: String,
    first_seen_at: Duration,
    is_logged: bool,
}

impl Blockers {
    /// Returns whether a check is due, and if so schedules the next.
    pub(super) fn take_turn(&mut self, now: Duration) -> bool {
        let is_due = now >= self.checked_at + CHECK_EVERY;
        if is_due {
            self.checked_at = now;
        }
        is_due
    }

    /// Returns the blocker, if a table has over `dead_rows` dead rows beyond a fifth of its live ones.
    pub(super) fn check(
        &mut self,
        session: &Session,
        dead_rows: i64,
        now: Duration,
    ) -> Result<Option<VacuumBlocker>, StoreError> {
        let rows = session.query(OLDEST, &[&dead_rows], "looking for what blocks vacuum")?;
        let id: Option<String> = rows.first().map(|row| get(row, 4)).transpose()?;
        let ended = self.oldest.take_if(|oldest| id.as_ref() != Some(&oldest.id));
        if ended.is_some_and(|ended| ended.is_logged) {
            tracing::info!("the blocker of vacuum has ended");
        }
        let Some((row, id)) = rows.first().zip(id) else { return Ok(None) };
        let oldest = self.oldest.get_or_insert(Oldest { id, first_seen_at: now, is_logged: false });
        let shown_age = get::<Option<f64>>(row, 5)?.and_then(|age| Duration::try_from_secs_f64(age).ok());
        let age = shown_age.unwrap_or_else(|| now.saturating_sub(oldest.first_seen_at));
        if age < AGE_MIN {
            return Ok(None);
        }
        let blocker = VacuumBlocker {
            kind: get(row, 0)?,
            pid: get(row, 1)?,
            role: get(row, 2)?,
            name: get(row, 3)?,
            age,
        };
        if !std::mem::replace(&mut oldest.is_logged, true) {
            tracing::warn!(
                kind = blocker.kind,
                pid = blocker.pid,
                role = blocker.role.as_deref(),
                name = blocker.name.as_deref(),
                age_seconds = age.as_secs(),
                "vacuum is blocked, so the queue tables grow; end this session, prepared transaction or replication slot"
            );
        }
        Ok(Some(blocker))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use millpond_test_postgres::Cluster;
    use postgres::{Client, NoTls};

    use super::*;
    use crate::PostgresSettings;
    use crate::connection::Target;

    /// A limit that every table exceeds.
    const ANY: i64 = -1;

    /// Returns the session of a server whose role cannot see the details of others, and an application's.
    fn connect(cluster: &Cluster) -> (Session, Client) {
        let setup = "create role server login; create role app login; create table queue ()";
        cluster.sql("postgres", setup).expect("it runs");
        let url = |role: &str| format!("postgres://{role}@127.0.0.1:{}/postgres", cluster.port());
        let target = Target::parse(&url("server")).expect("it is valid");
        let server = Session::connect(&target, &PostgresSettings::default()).expect("it runs");
        (server, Client::connect(&(url("app") + "?application_name=report"), NoTls).expect("it runs"))
    }

    #[test]
    fn a_long_transaction_of_another_role_is_named_and_logged_once() {
        let cluster =
            Cluster::start_with(&[("max_prepared_transactions", "1")]).expect("PostgreSQL is installed");
        let (server, mut app) = connect(&cluster);
        let log = tempfile::NamedTempFile::new().expect("a file");
        let subscriber = tracing_subscriber::fmt().with_writer(Arc::new(log.reopen().expect("it exists")));
        let _logging = tracing::subscriber::set_default(subscriber.finish());
        let mut blockers = Blockers::default();
        let mut check = |dead_rows, seconds| {
            blockers.check(&server, dead_rows, Duration::from_secs(seconds)).expect("it runs")
        };
        let pid: i32 = app.query_one("select pg_backend_pid()", &[]).expect("it runs").get(0);

        for begin in ["begin isolation level repeatable read; select 1", "begin; select pg_current_xact_id()"]
        {
            app.batch_execute(begin).expect("it runs");
            assert_eq!([check(1_000, 0), check(1_000, 90)], [None, None], "no table has many dead rows");
            assert_eq!([check(ANY, 100), check(ANY, 159)], [None, None], "it is too young");
            for age in [60, 90] {
                let expected = VacuumBlocker {
                    kind: "session".to_owned(),
                    pid: Some(pid),
                    role: Some("app".to_owned()),
                    name: Some("report".to_owned()),
                    age: Duration::from_secs(age),
                };
                assert_eq!(check(ANY, 100 + age), Some(expected));
            }
            app.batch_execute("commit").expect("it runs");
            assert_eq!(check(ANY, 200), None);
        }
        let text = std::fs::read_to_string(log.path()).expect("it exists");
        assert_eq!(
            (text.matches("vacuum is blocked").count(), text.matches("report").count()),
            (2, 2),
            "{text}"
        );

        app.batch_execute("begin; select pg_current_xact_id(); prepare transaction 'forgotten'")
            .expect("it runs");
        let rows = server.query(OLDEST, &[&ANY], "testing").expect("it runs");
        assert_eq!(
            (rows[0].get::<_, &str>(0), rows[0].get::<_, &str>(3)),
            ("prepared_transaction", "forgotten")
        );
    }

    #[test]
    fn an_idle_server_checks_twice_a_minute() {
        let mut blockers = Blockers::default();
        let turns: Vec<_> =
            (1..=90).filter(|second| blockers.take_turn(Duration::from_secs(*second))).collect();
        assert_eq!(turns, [30, 60, 90]);
    }
}
