//! Sets aside an intake row that cannot be decoded, as after a manual edit. It would otherwise stop its environment.
//!
//! The row stays in `intake`. Its environment becomes `-environment`, so no read returns it, and its kind becomes
//! `-1 - kind`, so no view or function parses it.

use millpond_store::{LossKind, StoreError};
use tokio_postgres::Row;

use crate::factory::FactoryState;
use crate::row::{get, text};

/// Also deletes the claim of a command that would have ended a lease, which could otherwise never expire. An extension
/// (kind 3) names a lease without claiming it.
const SET_ASIDE: &str = "with moved as (update intake set environment = -environment, kind = -1 - kind \
     where id = $2 and environment = $1 returning delivery, generation, kind), \
     released as (delete from settlement s using moved m where s.environment = $1 and s.delivery = m.delivery \
     and s.generation = m.generation and not s.owner and s.ended_by is null and -1 - m.kind <> 3) \
     select e.name from moved, environment e where e.number = $1";

/// Sets aside, logs and counts the row whose decoding returned `error`.
pub(crate) fn set_aside(
    shared: &FactoryState,
    environment: i32,
    row: &Row,
    error: &StoreError,
) -> Result<(), StoreError> {
    let id: i64 = get(row, 0)?;
    let context = "setting aside an unreadable SQL command";
    for moved in shared.pool.with(|session| session.query(SET_ASIDE, &[&environment, &id], context))? {
        let name = text(&moved, 0)?;
        tracing::error!(
            environment = &*name,
            id,
            error = error.detail(),
            "set aside an unreadable SQL command; run `millpond doctor` on the database"
        );
        shared.losses.add(&name, LossKind::CommandsSetAside, 1);
    }
    Ok(())
}
