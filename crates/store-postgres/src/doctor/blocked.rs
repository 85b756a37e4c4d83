//! Checks for work that a server cannot do: writes to a locked table, and SQL commands that it has set aside.

use super::{CONTEXT, Finding, Findings, or_passed};
use crate::row::get;
use crate::session::{Session, quoted};

/// The locks that block writes to the schema's tables, except brief ones. Another role's `xact_start` can be hidden, but
/// `waitstart` never is. A prepared transaction has no process.
const LOCKS: &str = "select l.pid, string_agg(distinct c.relname::text, ', ') from pg_locks l \
     join pg_class c on c.oid = l.relation and c.relkind = 'r' join pg_namespace n on n.oid = c.relnamespace \
     where n.nspname = $1 and l.granted and l.database = (select oid from pg_database where datname = current_database()) \
     and l.mode in ('ShareLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock') \
     and (l.pid is null or l.pid in (select pid from pg_stat_activity where xact_start < now() - interval '10 seconds') \
     or exists (select from pg_locks w where (w.database, w.relation) = (l.database, l.relation) \
     and w.waitstart < now() - interval '1 second')) group by l.pid order by l.pid";

pub(super) fn locks(session: &Session, schema: &str) -> Findings {
    let mut problems = Vec::new();
    for row in session.query(LOCKS, &[&schema], CONTEXT)? {
        let (holder, remedy) = match get::<Option<i32>>(&row, 0)? {
            Some(pid) => (
                format!("session {pid}"),
                format!(
                    "let it finish, or run `select pg_terminate_backend({pid})`; create indexes concurrently"
                ),
            ),
            None => {
                ("a prepared transaction".to_owned(), "find it in pg_prepared_xacts, and end it".to_owned())
            }
        };
        let detail = format!("{holder} blocks writes to these tables: {}", get::<&str>(&row, 1)?);
        problems.push(Finding::error("locks", detail, &remedy));
    }
    Ok(or_passed(problems, "locks", "no lock blocks writes"))
}

pub(super) fn set_aside(session: &Session, schema: &str) -> Findings {
    let table = format!("{}.intake", quoted(schema));
    if session.query("select where to_regclass($1) is not null", &[&table], CONTEXT)?.is_empty() {
        return Ok(Vec::new());
    }
    let rows = format!("from {table} where environment < 0");
    let mut problems = Vec::new();
    for row in session.query(format!("select count(*) {rows} having count(*) > 0").as_str(), &[], CONTEXT)? {
        let detail = format!("{} unreadable SQL command(s) were set aside", get::<i64>(&row, 0)?);
        let remedy =
            format!("read them with `select * {rows}`, repeat those that you need, and run `delete {rows}`");
        problems.push(Finding::warning("intake", detail, &remedy));
    }
    Ok(or_passed(problems, "intake", "no SQL command is set aside"))
}
