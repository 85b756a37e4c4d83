//! Checks how the database is set up: its version and settings, the role's privileges, and the schemas in it.

use millpond_store::StoreError;

use super::{CONTEXT, Finding, Findings, one_row, or_passed, rolled_back, unless_lost};
use crate::row::get;
use crate::schema;
use crate::schema::owners::{check_objects, check_owner};
use crate::session::{Session, quoted};

/// The settings that must not be off, and what happens otherwise.
const DURABILITY: [(&str, &str); 3] = [
    ("fsync", "a power failure can lose acknowledged writes, unless the provider's storage prevents it"),
    ("full_page_writes", "a power failure can corrupt tables, unless the storage writes pages atomically"),
    ("synchronous_commit", "a crash can lose jobs sent from SQL, but not the server's own commits"),
];

/// Millpond's stand-ins have the same names, but are views.
const PG_BOSS_SCHEMAS: &str = "select nspname::text, quote_ident(nspname) from pg_namespace n \
     where exists (select from pg_type where typnamespace = n.oid and typname = 'job_state') \
     and 2 = (select count(*) from pg_class where relnamespace = n.oid and relname in ('job', 'version') \
     and relkind in ('r', 'p')) order by 1";

/// Returns the roles that can use a table of the schema, among those that Supabase, Neon and PostgREST give to web clients.
/// `public` stands for every role.
const PUBLIC_ROLES: &str = "select name::text from (select 'public'::name union all select rolname from pg_roles \
     where rolname in ('anon', 'anonymous', 'authenticated', 'web_anon')) roles (name), pg_namespace n \
     where n.nspname = $1 and has_schema_privilege(name, n.oid, 'usage') and exists (select from pg_class c \
     where c.relnamespace = n.oid and c.relkind in ('r', 'p') \
     and has_table_privilege(name, c.oid, 'select, insert, update, delete, truncate')) order by 1";

pub(super) fn database(session: &Session) -> Result<Finding, StoreError> {
    // A read-only transaction would look like a read-only database.
    let version = rolled_back(session, "begin", || {
        schema::check_version(session)?;
        get::<String>(&one_row(session, "select current_setting('server_version')")?, 0)
    });
    Ok(match unless_lost(version)? {
        Ok(version) => Finding::ok("database", format!("PostgreSQL {version}, UTF8, writable")),
        Err(error) => Finding::error(
            "database",
            error.detail(),
            "use a writable UTF8 database on PostgreSQL 14 or later",
        ),
    })
}

pub(super) fn privileges(session: &Session, schema: &str) -> Findings {
    let is_missing =
        session.query("select from pg_namespace where nspname = $1", &[&schema], CONTEXT)?.is_empty();
    let (checked, verb, remedy) = if is_missing {
        let remedy = "run one of these statements, or connect as a role that can create schemas";
        (schema::check_may_create(session, schema), "can create", remedy)
    } else {
        let remedy = "connect every host as the role that owns the schema, and let no other role own or create objects in it";
        (check_owner(session, schema).and_then(|()| check_objects(session, schema)), "owns", remedy)
    };
    Ok(vec![match unless_lost(checked)? {
        Ok(()) => Finding::ok("privileges", format!("the role {verb} the schema {schema}")),
        Err(error) => Finding::error("privileges", error.detail(), remedy),
    }])
}

pub(super) fn public_roles(session: &Session, schema: &str) -> Findings {
    let rows = session.query(PUBLIC_ROLES, &[&schema], CONTEXT)?;
    let roles = rows.iter().map(|row| get(row, 0)).collect::<Result<Vec<&str>, _>>()?.join(", ");
    if roles.is_empty() {
        return Ok(Vec::new());
    }
    let detail = format!("these roles have privileges on Millpond's tables, which expose every job: {roles}");
    let remedy = format!(
        "run `revoke all on all tables in schema {} from {roles}`, and use grant_send for a role that enqueues",
        quoted(schema)
    );
    Ok(vec![Finding::warning("privileges", detail, &remedy)])
}

pub(super) fn migrations(session: &Session, schema: &str) -> Findings {
    let known = schema::known();
    let applied = match unless_lost(schema_version(session, schema))? {
        Ok(applied) => applied,
        Err(error) => {
            let remedy = "fix this, and run the check again as the schema's owner";
            return Ok(vec![Finding::error("schema", error.detail(), remedy)]);
        }
    };
    let detail = format!("the schema has {applied} migrations, and this version has {known}");
    Ok(vec![match applied {
        0 => Finding::ok("schema", "the first start creates the tables"),
        _ if applied > known => Finding::error("schema", detail, "upgrade Millpond on this host"),
        _ if applied < known => {
            let remedy =
                "back up first: this version migrates the schema, and earlier ones then cannot serve it";
            Finding::warning("schema", detail, remedy)
        }
        _ if schema::views::are_pending(session, schema)? => Finding::warning(
            "schema",
            "some SQL views lack this version's changes, because a transaction was using them",
            "let that transaction end, such as pg_dump's: a running server then replaces them within 30 s",
        ),
        _ => Finding::ok("schema", "the schema is up to date"),
    }])
}

/// Returns the number of migrations that a starting server would find.
pub(super) fn schema_version(session: &Session, schema: &str) -> Result<i32, StoreError> {
    schema::row_security::check_policies(session, schema)?;
    schema::empty_copy::version(session, schema)?.map_or_else(|| schema::applied(session, schema), Ok)
}

pub(super) fn durability(session: &Session) -> Findings {
    let mut problems = Vec::new();
    for (setting, risk) in DURABILITY {
        problems.extend(warn_if_off(session, "durability", setting, risk)?);
    }
    Ok(or_passed(problems, "durability", "commits are flushed"))
}

pub(super) fn warn_if_off(session: &Session, check: &'static str, setting: &str, risk: &str) -> Findings {
    let rows = session.query("select where current_setting($1) = 'off'", &[&setting], CONTEXT)?;
    let remedy = format!("set {setting} = on in the database's configuration");
    Ok(rows.iter().map(|_| Finding::warning(check, format!("{setting} is off: {risk}"), &remedy)).collect())
}

pub(super) fn pg_boss_tables(session: &Session) -> Findings {
    let mut problems = Vec::new();
    for row in session.query(PG_BOSS_SCHEMAS, &[], CONTEXT)? {
        let (name, quoted): (&str, &str) = (get(&row, 0)?, get(&row, 1)?);
        // The import gives the tables' schema this suffix.
        let remedy = if name.ends_with("_old") {
            format!("once you have checked the import, run `drop schema {quoted} cascade`")
        } else {
            format!("stop pg-boss, and run `npx millpond import-pg-boss --schema {quoted} --replace-tables`")
        };
        let detail = format!("the schema {name} has pg-boss's tables, whose jobs Millpond does not run");
        problems.push(Finding::warning("pg_boss", detail, &remedy));
    }
    Ok(or_passed(problems, "pg_boss", "no pg-boss tables"))
}
