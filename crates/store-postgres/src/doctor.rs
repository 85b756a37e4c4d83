//! Examines a database for `millpond doctor`, with the checks of a starting server and a few more.
//!
//! Invariant: nothing is written. Each check runs in a transaction that is rolled back, so that no setting or prepared
//! statement stays on a connection that a pooler shares with the application.

mod activity;
mod connections;
mod finding;
mod setup;

use std::time::Duration;

use millpond_store::{StoreError, StoreErrorKind};
use tokio_postgres::Row;

pub use self::finding::{Finding, Verdict};
use crate::connection::Target;
use crate::factory::check_schema_name;
use crate::pool::NO_BACKEND;
use crate::session::Session;
use crate::settings::PostgresSettings;

const CONTEXT: &str = "examining the database";
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);

type Findings = Result<Vec<Finding>, StoreError>;

/// Reports what would go wrong for a server on this database, which may use `connections_max` connections. Blocks.
///
/// # Errors
/// The connection string or the schema's name is invalid, or the database cannot be reached.
pub fn examine_database(
    url: &str,
    settings: &PostgresSettings,
    connections_max: Option<usize>,
) -> Result<Vec<Finding>, StoreError> {
    let (target, schema) = (Target::parse(url)?.for_writing(), settings.schema.as_str());
    check_schema_name(schema)?;
    let settings = &PostgresSettings { answer_timeout: STATEMENT_TIMEOUT, ..settings.clone() };
    let session = &Session::connect(&target, settings)?;
    // A pooler accepts a connection even if it has no backend for it.
    if session.run(session.client().batch_execute("select")).is_none() {
        let remedy = "raise the pooler's pool size, or shrink the application's pools";
        return Ok(vec![Finding::error("connections", NO_BACKEND, remedy)]);
    }
    let mut findings = activity::round_trip_and_clock(session)?;
    let mut run = |check, work: &dyn Fn() -> Findings| {
        findings.extend(read_only(session, work).unwrap_or_else(|error| vec![not_run(check, &error)]));
    };
    run("privileges", &|| setup::privileges(session, schema));
    run("schema", &|| setup::migrations(session, schema));
    run("durability", &|| setup::durability(session));
    run("vacuum", &|| activity::vacuum(session));
    run("pg_boss", &|| setup::pg_boss_tables(session));
    let owners = read_only(session, || activity::owners(session, schema));
    let has_owner = owners.iter().flatten().any(activity::Owner::holds_lease);
    match owners {
        Ok(owners) => findings.extend(activity::judge_owners(&owners)),
        Err(error) => findings.push(not_run("owner", &error)),
    }
    findings.push(setup::database(session));
    findings.extend(connections::examine(session, &target, settings, has_owner, connections_max));
    Ok(findings)
}

fn not_run(check: &'static str, error: &StoreError) -> Finding {
    Finding::skipped(check, error.detail(), "fix the other problems, and run this again as the server's role")
}

fn read_only<T>(session: &Session, work: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
    let begin = "begin read only; set local search_path = pg_catalog; set local lock_timeout = '5s'";
    rolled_back(session, begin, work)
}

/// The result must not contain rows, which would keep their prepared statement beyond the transaction.
fn rolled_back<T>(
    session: &Session,
    begin: &str,
    work: impl FnOnce() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    let result = session.batch(begin, CONTEXT).and_then(|()| work());
    let ended = session.batch("rollback", CONTEXT);
    result.and_then(|value| ended.map(|()| value))
}

fn one_row(session: &Session, sql: &str) -> Result<Row, StoreError> {
    session.query(sql, &[], CONTEXT)?.pop().ok_or_else(no_result)
}

fn no_result() -> StoreError {
    StoreError::new(StoreErrorKind::Unavailable, "the database returned no result")
}

fn or_passed(problems: Vec<Finding>, check: &'static str, detail: &str) -> Vec<Finding> {
    if problems.is_empty() { vec![Finding::ok(check, detail)] } else { problems }
}
