//! Reads who holds the ownership lease, without taking a lock.

use millpond_store::StoreError;

use super::STOPPED;
use crate::process;
use crate::row::get;
use crate::session::Session;

pub(crate) struct Holder {
    pub(crate) id: String,
    pub(crate) name: String,
    /// It has missed a renewal, or its last one lies in the future because the clock was set back.
    pub(crate) is_overdue: bool,
}

impl Holder {
    /// Returns `None` if there is no holder, or if it is known to have stopped.
    pub(crate) fn read(session: &Session) -> Result<Option<Self>, StoreError> {
        let sql = "select id::text, name, process, abs(extract(epoch from clock_timestamp() - seen_at)) > 1.8 \
                   from server order by seen_at desc limit 1";
        let rows = session.query(sql, &[], "reading the ownership lease")?;
        let Some(row) = rows.first() else { return Ok(None) };
        let process: String = get(row, 2)?;
        if process == STOPPED || process::is_gone(&process) {
            return Ok(None);
        }
        Ok(Some(Self { id: get(row, 0)?, name: get(row, 1)?, is_overdue: get(row, 3)? }))
    }
}
