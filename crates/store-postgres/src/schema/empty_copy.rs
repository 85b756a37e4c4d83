//! Starts on a schema that has its tables but no rows, as after a schema-only dump or a truncation.
//!
//! The schema is kept, because the application's views can depend on it. Its version is read from the catalogs.

use millpond_store::StoreError;

use super::{STEPS, check_not_later, known, recorded};
use crate::row::get;
use crate::session::{Session, quoted};

const CONTEXT: &str = "examining a schema without rows";

/// The migrations before `schema_version()` at which a release or its upgrade can stop, newest first. Each has the
/// objects that first exist together after it, named as in [`OBJECTS`].
const EARLY_VERSIONS: [(i32, &[&str]); 8] = [
    (18, &["job_queues.fair"]),
    (17, &["delivery.turn", "delivery_listed.queue"]),
    (16, &["delivery.turn"]),
    (14, &["jobs.trace_context"]),
    (13, &["message_job_id.job_id"]),
    (12, &["message.job_id"]),
    (9, &["server.url"]),
    (3, &["refused.queue"]),
];

/// Lists the columns of the schema's tables, views and indexes, and its functions.
const OBJECTS: &str = "select relname || '.' || attname from pg_class c join pg_attribute on attrelid = c.oid \
     where relnamespace = quote_ident($1)::regnamespace \
     union all select proname || '()' from pg_proc where pronamespace = quote_ident($1)::regnamespace";
/// Lists the tables that hold environments and their rows.
const DATA_TABLES: &str = "select format('%I.%I', $1::text, relname) from pg_class c \
     where relnamespace = quote_ident($1)::regnamespace and relkind = 'r' and (relname = 'environment' \
     or exists (select from pg_attribute where attrelid = c.oid and attname = 'environment'))";
/// Lists the types that hold the grants of environments.
const GRANT_TYPES: &str = "select format('%I.%I', $1::text, typname) from pg_type \
     where typnamespace = quote_ident($1)::regnamespace and typname ~ '^environment_[0-9]+(_send)?$'";

/// Returns the number of the schema's last migration, if the schema has no rows.
pub(crate) fn version(session: &Session, schema: &str) -> Result<Option<i32>, StoreError> {
    if recorded(session, schema)? != Some(0) {
        return Ok(None);
    }
    let objects = names(session, OBJECTS, schema)?;
    let has = |name: &str| objects.iter().any(|object| object == name);
    // A dump adds keys after it has loaded the rows, so without this one the rows may still come.
    if !has("migration_pkey.number") {
        return Ok(None);
    }
    for table in names(session, DATA_TABLES, schema)? {
        if !session.query(format!("select from {table} limit 1").as_str(), &[], CONTEXT)?.is_empty() {
            return Ok(None);
        }
    }
    if has("schema_version()") {
        let sql = format!("select {}.schema_version()", quoted(schema));
        return session.query(sql.as_str(), &[], CONTEXT)?.first().map(|row| get(row, 0)).transpose();
    }
    let found = EARLY_VERSIONS.iter().find(|(_, objects)| objects.iter().copied().all(has));
    Ok(found.map(|(number, _)| *number))
}

/// Records the migrations of a schema without rows, and leaves any other alone. After an error, close the session.
pub(super) fn adopt(session: &Session, schema: &str) -> Result<(), StoreError> {
    if recorded(session, schema)? != Some(0) {
        return Ok(());
    }
    // Of several servers that start at once, only the first finds no rows.
    session.batch("begin; lock table migration in exclusive mode", CONTEXT)?;
    if let Some(version) = version(session, schema)? {
        check_not_later(schema, version, known())?;
        // A new environment could get the number, and so the grants, of an old one.
        for name in names(session, GRANT_TYPES, schema)? {
            session.batch(&format!("drop type {name}"), CONTEXT)?;
        }
        for (step, number) in STEPS.iter().zip(1..=version) {
            let sql = "insert into migration (number, name) values ($1, $2)";
            session.query(sql, &[&number, &step.name], CONTEXT)?;
        }
        tracing::warn!(schema, "the schema has no rows, so it starts without queues or SQL grants");
    }
    session.batch("commit", CONTEXT)
}

fn names(session: &Session, sql: &str, schema: &str) -> Result<Vec<String>, StoreError> {
    session.query(sql, &[&schema], CONTEXT)?.iter().map(|row| get(row, 0)).collect()
}
