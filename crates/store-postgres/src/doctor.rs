//! Examines a database for `millpond doctor`, with the checks of a starting server and a few more.
//!
//! Invariant: nothing is written. Each check runs in a transaction that is rolled back, so that no setting or prepared
//! statement stays on a connection that a pooler shares with the application.

mod activity;
mod blocked;
mod connections;
mod finding;
mod setup;

use std::time::Duration;

use millpond_store::{StoreCause, StoreError, StoreErrorKind};
use tokio_postgres::Row;

pub use self::finding::{Finding, Verdict};
use crate::connection::Target;
use crate::error::{before_commit, lacks_connections};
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
/// The connection string or the schema's name is invalid, or the database cannot be reached or stops responding.
pub fn examine_database(
    url: &str,
    settings: &PostgresSettings,
    connections_max: Option<usize>,
) -> Result<Vec<Finding>, StoreError> {
    let (target, schema) = (Target::parse(url)?.for_writing(), settings.schema.as_str());
    check_schema_name(schema)?;
    let answer_timeout = settings.answer_timeout.min(STATEMENT_TIMEOUT);
    let settings = &PostgresSettings { answer_timeout, ..settings.clone() };
    let session = &match connect(&target, settings) {
        Err(error) if lacks_connections(&error) => return Ok(vec![connections::none_free(&error)]),
        session => session?,
    };
    let mut findings = activity::round_trip_and_clock(session)?;
    let mut run = |check, work: &dyn Fn() -> Findings| {
        let found = unless_lost(read_only(session, work))?;
        findings.extend(found.unwrap_or_else(|error| vec![not_run(check, &error)]));
        Ok::<(), StoreError>(())
    };
    run("privileges", &|| setup::privileges(session, schema))?;
    run("privileges", &|| setup::public_roles(session, schema))?;
    run("schema", &|| setup::migrations(session, schema))?;
    run("durability", &|| setup::durability(session))?;
    run("vacuum", &|| activity::vacuum(session))?;
    run("locks", &|| blocked::locks(session, schema))?;
    run("intake", &|| blocked::set_aside(session, schema))?;
    run("pg_boss", &|| setup::pg_boss_tables(session))?;
    let owners = unless_lost(read_only(session, || activity::owners(session, schema)))?;
    let has_owner = owners.iter().flatten().any(activity::Owner::holds_lease);
    match owners {
        Ok(owners) => findings.extend(activity::judge_owners(&owners)),
        Err(error) => findings.push(not_run("owner", &error)),
    }
    findings.push(setup::database(session)?);
    findings.extend(connections::examine(session, &target, settings, has_owner, connections_max)?);
    Ok(findings)
}

/// Opens a connection and runs a statement, because a pooler accepts a connection even if it has no backend for it.
fn connect(target: &Target, settings: &PostgresSettings) -> Result<Session, StoreError> {
    let session = Session::connect(target, settings)?;
    let result = session.run(session.client().batch_execute("select")).ok_or_else(|| {
        StoreError::new(StoreErrorKind::Unavailable, NO_BACKEND).with_cause(StoreCause::PoolExhausted)
    })?;
    result.map_err(before_commit("connecting"))?;
    Ok(session)
}

/// Fails if the database has stopped responding. Each further check would wait for its own timeout.
fn unless_lost<T>(result: Result<T, StoreError>) -> Result<Result<T, StoreError>, StoreError> {
    match result {
        Err(error) if error.known_cause() == Some(StoreCause::Unreachable) => Err(error),
        result => Ok(result),
    }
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
    let result = unless_lost(session.batch(begin, CONTEXT).and_then(|()| work()))?;
    session.batch("rollback", CONTEXT)?;
    result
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
