//! Checks who owns the schema and its objects. A restore gives them to the restoring role if the server's does not exist yet.

use millpond_store::{StoreError, StoreErrorKind};

use super::{body_quote, literal};
use crate::row::get;
use crate::session::{Session, quoted};

/// Lists each role that owns objects of the schema, other than its owner and this role, with their number and an example.
/// Indexes and row types follow their tables. An extension's objects are not Millpond's.
const OTHER_OWNERS: &str = "select pg_get_userbyid(role)::text, count(*), min(name)::text from ( \
     select oid, relnamespace, relowner, relname from pg_class where relkind in ('r', 'v', 'S') \
     union all select oid, pronamespace, proowner, proname from pg_proc \
     union all select oid, typnamespace, typowner, typname from pg_type where typtype = 'd') object (id, namespace, role, name) \
     join pg_namespace n on n.oid = namespace where nspname = $1 and role <> nspowner and pg_get_userbyid(role) <> current_user \
     and not exists (select from pg_depend where objid = id and deptype = 'e') group by role order by 1";

/// Rejects a schema that another role controls. A role that owns it or can create objects in it could run
/// code with the privileges of its functions.
pub(crate) fn check_owner(session: &Session, schema: &str) -> Result<(), StoreError> {
    let context = "checking the schema's owner";
    let sql = "select o.rolname, o.rolname = current_user or (not u.rolsuper and pg_has_role(o.oid, 'usage')), \
               (select string_agg(distinct case role when 0 then 'everybody' else pg_get_userbyid(role) end, ', ') from ( \
               select a.grantee from aclexplode(n.nspacl) a where a.privilege_type = 'CREATE' \
               union all select proowner from pg_proc where pronamespace = n.oid \
               union all select typowner from pg_type where typnamespace = n.oid \
               union all select oprowner from pg_operator where oprnamespace = n.oid) others(role) \
               where role not in (o.oid, u.oid) and not exists (select from pg_roles where oid = role and rolsuper)) \
               from pg_namespace n join pg_roles o on o.oid = n.nspowner join pg_roles u on u.rolname = current_user where n.nspname = $1";
    let rows = session.query(sql, &[&schema], context)?;
    let Some(row) = rows.first() else { return Ok(()) };
    let (owner, is_own, others): (String, bool, Option<String>) = (get(row, 0)?, get(row, 1)?, get(row, 2)?);
    let what = match others {
        _ if !is_own => format!(
            "the schema {schema} belongs to role {owner}, which could modify its contents: it must belong to \
             the server's role. {}",
            advice_after_restore(session, schema)?
        ),
        Some(others) => format!(
            "other roles can create or already own functions in the schema {schema}, and could override \
             Millpond's: {others} (revoke create on schema {} from …). {}",
            quoted(schema),
            advice_after_restore(session, schema)?
        ),
        None => return Ok(()),
    };
    Err(StoreError::new(StoreErrorKind::Unavailable, what))
}

/// Rejects objects that belong to another role, even a superuser. The server cannot migrate or vacuum them, and such
/// functions run with that role's privileges.
pub(crate) fn check_objects(session: &Session, schema: &str) -> Result<(), StoreError> {
    match describe_others(session, schema)? {
        Some(what) => Err(StoreError::new(StoreErrorKind::Unavailable, what)),
        None => Ok(()),
    }
}

/// Adds the objects of other roles to a failure without a known cause. They do not stop a server by themselves, because
/// it may have been granted all that it needs.
pub(super) fn explain(session: &Session, schema: &str, error: StoreError) -> StoreError {
    if error.known_cause().is_some() {
        return error;
    }
    match describe_others(session, schema) {
        Ok(Some(what)) => StoreError::new(error.kind, format!("{}; {what}", error.detail())),
        Ok(None) | Err(_) => error,
    }
}

fn describe_others(session: &Session, schema: &str) -> Result<Option<String>, StoreError> {
    let mut owners = Vec::new();
    for row in session.query(OTHER_OWNERS, &[&schema], "checking the owners of the schema's objects")? {
        let (role, count, example): (&str, i64, &str) = (get(&row, 0)?, get(&row, 1)?, get(&row, 2)?);
        owners.push(format!("role {role} owns {count}, such as {example}"));
    }
    if owners.is_empty() {
        return Ok(None);
    }
    Ok(Some(format!(
        "the objects of the schema {schema} must belong to the server's role, but {}. {}",
        owners.join(", and "),
        advice_after_restore(session, schema)?
    )))
}

/// Returns a statement that gives this role the schema and everything in it. `reassign owned` would take the application's
/// tables too, and refuses the role `postgres`. A table's sequence has to come after it.
fn advice_after_restore(session: &Session, schema: &str) -> Result<String, StoreError> {
    let rows = session.query("select current_user::text", &[], "reading the server's role")?;
    let role: &str = rows.first().map_or(Ok(""), |row| get(row, 0))?;
    let quote = body_quote(&format!("{schema} {role}"));
    Ok(format!(
        "After a restore by another role, run this as a superuser, and then repeat grant_access and grant_send: \
         `do {quote} declare o record; begin alter schema {} owner to {}; \
         for o in select i.* from pg_depend, pg_identify_object(classid, objid, 0) i \
         where refclassid = 'pg_namespace'::regclass and refobjid = quote_ident({})::regnamespace \
         and i.type in ('table', 'view', 'sequence', 'function', 'procedure', 'type') order by i.type = 'sequence' \
         loop execute format('alter %s %s owner to %I', o.type, o.identity, {}); end loop; end {quote}`",
        quoted(schema),
        quoted(role),
        literal(schema),
        literal(role)
    ))
}
