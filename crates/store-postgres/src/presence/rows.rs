//! Reads the table `server` without taking a lock, whether or not the schema has been migrated.

use millpond_store::StoreError;
use tokio_postgres::Row;

use super::{OVERDUE_AFTER, STOPPED};
use crate::process;
use crate::row::get;
use crate::session::Session;

const ALL: &str = "select id::text, name, process, abs(extract(epoch from clock_timestamp() - seen_at))::float8, \
     (extract(epoch from started_at) * 1000)::bigint, (extract(epoch from seen_at) * 1000)::bigint, \
     j ->> 'url', coalesce(j ->> 'version', ''), coalesce((j ->> 'term')::bigint, 0), \
     array(select jsonb_array_elements_text(j -> 'yielded_to')::bigint), \
     coalesce((j ->> 'open_environments')::integer, 0) from server s, to_jsonb(s) j order by started_at, id";

#[derive(Clone, Debug, Default)]
pub(crate) struct ServerRow {
    pub(crate) id: String,
    pub(crate) name: String,
    /// It has stopped, or was a process on this machine that has exited.
    pub(crate) has_ended: bool,
    /// It has missed a renewal, or its last one lies in the future because the clock was set back.
    pub(crate) is_overdue: bool,
    pub(crate) started_at_ms: i64,
    pub(crate) seen_at_ms: i64,
    /// `None` if its lease is exclusive.
    pub(crate) url: Option<String>,
    pub(crate) version: String,
    pub(crate) term: i64,
    pub(crate) yielded_to: Vec<i64>,
    pub(crate) open_environments: i32,
}

impl ServerRow {
    /// Returns the rows, oldest first.
    pub(crate) fn read_all(session: &Session) -> Result<Vec<Self>, StoreError> {
        session.query(ALL, &[], "reading the list of servers")?.iter().map(Self::read).collect()
    }

    pub(crate) fn is_alive(&self) -> bool {
        !self.has_ended && !self.is_overdue
    }

    fn read(row: &Row) -> Result<Self, StoreError> {
        Ok(Self {
            id: get(row, 0)?,
            name: get(row, 1)?,
            has_ended: has_ended(get(row, 2)?),
            is_overdue: get::<f64>(row, 3)? > OVERDUE_AFTER.as_secs_f64(),
            started_at_ms: get(row, 4)?,
            seen_at_ms: get(row, 5)?,
            url: get(row, 6)?,
            version: get(row, 7)?,
            term: get(row, 8)?,
            yielded_to: get(row, 9)?,
            open_environments: get(row, 10)?,
        })
    }
}

pub(crate) fn has_ended(process: &str) -> bool {
    process == STOPPED || process::is_gone(process)
}
