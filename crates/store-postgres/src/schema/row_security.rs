//! Refuses tables whose rows are hidden by row-level security. Intact data would otherwise look missing.

use millpond_store::{StoreError, StoreErrorKind};

use crate::row::get;
use crate::session::Session;

const RESTRICTED_TABLES: &str = "select format('%I.%I', n.nspname, c.relname), quote_ident(current_user) \
     from pg_class c join pg_namespace n on n.oid = c.relnamespace \
     where n.nspname = $1 and c.relrowsecurity and row_security_active(c.oid)";
/// Role 0 is `public`.
const HAS_POLICY: &str = "exists (select from pg_policy p, unnest(p.polroles) role \
     where p.polrelid = c.oid and p.polpermissive and (role = 0 or pg_has_role(role, 'usage')))";

/// Checks that each table on which row-level security applies to this role has a policy for it.
pub(crate) fn check_policies(session: &Session, schema: &str) -> Result<(), StoreError> {
    refuse_any(session, schema, &format!("{RESTRICTED_TABLES} and not {HAS_POLICY}"))
}

/// Checks that row-level security does not apply to this role, so that a table that looks empty is empty.
pub(super) fn check_inactive(session: &Session, schema: &str) -> Result<(), StoreError> {
    refuse_any(session, schema, RESTRICTED_TABLES)
}

fn refuse_any(session: &Session, schema: &str, sql: &str) -> Result<(), StoreError> {
    let rows = session.query(sql, &[&schema], "checking for row-level security")?;
    let Some(first) = rows.first() else { return Ok(()) };
    let table: &str = get(first, 0)?;
    let role: &str = get(first, 1)?;
    let what = format!(
        "row-level security hides the rows of {} of Millpond's tables from role {role}: turn it off for each, as in \
         `alter table {table} disable row level security`, or run `alter role {role} bypassrls`",
        rows.len()
    );
    Err(StoreError::new(StoreErrorKind::Unavailable, what))
}
