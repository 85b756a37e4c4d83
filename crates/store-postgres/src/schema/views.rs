//! Replaces views when they are free, so that an upgrade does not wait for `pg_dump`, which locks them until it ends.
//!
//! A migration only creates a procedure, `replace_views_N`, that replaces them. It is called and dropped in one
//! transaction, so what is pending survives a restart, a dump and a schema-only copy. See `sql/README.md`.

use std::time::{Duration, Instant};

use millpond_store::StoreError;

use crate::pool::Pool;
use crate::row::get;
use crate::session::Session;

const CONTEXT: &str = "replacing views";
/// The delay before the second attempt. It doubles, because readers of a view queue behind each attempt.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Calls and drops the pending procedures, oldest first, or changes nothing if a view is in use. An attempt ends before
/// PostgreSQL would abort a reader for a deadlock. The short lock timeout lasts until the transaction ends.
pub(super) fn replace_if_free(session: &Session) -> Result<(), StoreError> {
    let sql = format!(
        "do $$ declare pending pg_catalog.regprocedure; begin set local lock_timeout = '100ms'; \
         for pending in {} order by length(proname), proname loop \
         execute format('call %s; drop procedure %1$s', pending); end loop; \
         exception when lock_not_available or deadlock_detected then null; end $$",
        pending_in("current_schema()")
    );
    session.batch(&sql, CONTEXT)
}

/// Returns whether some views still have the definitions of an earlier version.
pub(crate) fn are_pending(session: &Session, schema: &str) -> Result<bool, StoreError> {
    let sql = format!("select exists ({})", pending_in("$1"));
    session.query(sql.as_str(), &[&schema], CONTEXT)?.first().map_or(Ok(false), |row| get(row, 0))
}

/// Returns the query for the pending procedures of the schema that an SQL expression names.
fn pending_in(schema: &str) -> String {
    format!(
        "select p.oid from pg_proc p join pg_namespace n on n.oid = pronamespace \
         where nspname = {schema} and proname ~ '^replace_views_[0-9]+$'"
    )
}

/// A running server's attempts to replace the views that were in use during their migration.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) enum Replacement {
    #[default]
    Unchecked,
    Waiting {
        until: Instant,
        delay: Duration,
    },
    Done,
}

impl Replacement {
    /// Makes an attempt, if one is due.
    pub(crate) fn advance(&mut self, pool: &Pool) {
        let last_delay = match *self {
            Self::Unchecked => None,
            Self::Waiting { until, delay } if until <= Instant::now() => Some(delay),
            Self::Waiting { .. } | Self::Done => return,
        };
        let attempt = |session: &mut Session| {
            replace_if_free(session)?;
            are_pending(session, &pool.settings().schema)
        };
        match pool.with(attempt) {
            Ok(false) => {
                if last_delay.is_some() {
                    tracing::info!("the SQL views are up to date");
                }
                *self = Self::Done;
                return;
            }
            Ok(true) if last_delay.is_some() => {}
            Ok(true) => tracing::warn!(
                "some SQL views lack this version's changes until the transaction that uses them ends, such as pg_dump's"
            ),
            Err(error) => tracing::warn!(error = error.detail(), "cannot update the SQL views; retrying"),
        }
        let delay = last_delay.map_or(RETRY_MIN, |delay| RETRY_MAX.min(delay * 2));
        *self = Self::Waiting { until: Instant::now() + delay, delay };
    }
}

#[cfg(test)]
mod tests {
    use millpond_store_conformance::rows::{Owner, delivery};
    use millpond_test_postgres::Cluster;
    use millpond_test_wait::eventually;

    use super::*;
    use crate::connection::Target;
    use crate::schema::{applied, known, migrate_to};
    use crate::{PostgresFactory, PostgresSettings, Verdict, examine_database};

    /// The last migration that needs the views to be free.
    const LAST_BLOCKING: i32 = 19;

    /// Takes the locks that `pg_dump` can hold until it ends.
    const DUMP: &str = "begin; do $$ begin execute (select format('lock table %s in access share mode', \
         string_agg(oid::regclass::text, ', ')) from pg_class \
         where relnamespace = 'millpond'::regnamespace and relkind in ('r', 'v')); end $$";

    /// Two further migrations, which each add a column to a view. The second fails unless the first has run.
    const MIGRATIONS: &str = "create view sample as select 1 as a; \
         create procedure replace_views_100() language plpgsql as $$ begin \
         perform b from sample; create or replace view sample as select 1 as a, 2 as b, 3 as c; end $$; \
         create procedure replace_views_99() language plpgsql as $$ begin \
         create or replace view sample as select 1 as a, 2 as b; end $$";

    #[test]
    fn an_upgrade_during_a_dump_serves_at_once_and_replaces_the_views_afterwards() {
        let cluster = Cluster::start().unwrap();
        let (url, settings) = (cluster.url("postgres"), PostgresSettings::default());
        let session =
            Pool::new(Target::parse(&url).unwrap(), settings.clone(), String::new()).connect().unwrap();
        migrate_to(&session, "millpond", LAST_BLOCKING).unwrap();
        session.batch(MIGRATIONS, "").unwrap();
        let mut dump = postgres::Client::connect(&url, postgres::NoTls).unwrap();
        dump.batch_execute(DUMP).unwrap();
        let columns = || cluster.sql("postgres", "table millpond.sample").unwrap()[0].len();
        let verdict = || {
            let findings = examine_database(&url, &settings, None).unwrap();
            findings.iter().find(|finding| finding.check == "schema").unwrap().verdict
        };

        let upgraded =
            PostgresFactory::open(&url, settings.clone()).expect("no migration waits for the dump");
        Owner::open(&upgraded).send([delivery(1)]);
        assert_eq!(
            (applied(&session, "millpond").unwrap(), columns(), verdict()),
            (known(), 1, Verdict::Warning)
        );
        drop(upgraded);

        let _restarted = PostgresFactory::open(&url, settings.clone()).unwrap();
        let mut replacement = Replacement::default();
        replacement.advance(&Pool::new(Target::parse(&url).unwrap(), settings.clone(), String::new()));
        assert!(matches!(replacement, Replacement::Waiting { .. }), "{replacement:?}");
        dump.batch_execute("commit").unwrap();
        eventually("the server replaces the views", || columns() == 3);
        assert_eq!(verdict(), Verdict::Ok);
    }
}
