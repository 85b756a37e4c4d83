//! Reads commands sent from SQL out of the intake table.
//!
//! A page is grouped by transaction and ordered by transaction ID. A transaction that committed before
//! another began has the lower ID and comes first.
//!
//! # Caveats
//!
//! - Rows restored from a dump into a cluster with lower transaction IDs can be applied after rows sent there
//!   before the server's first start.
//! - An undecodable row is set aside (`external/set_aside.rs`), and the rest of its transaction is applied.
//! - Reuse of command numbers after a database crash is tested on PostgreSQL 15 and later. It could not be
//!   reproduced on 14 in 120 crashes.

use std::sync::Arc;
use std::time::Duration;

use millpond_rules::LeaseKey;
use millpond_rules::external::{
    External, ExternalAction, ExternalCommand, ExternalId, ExternalSend, ExternalSettle,
};
use millpond_rules::id::{CommitSequence, LeaseGeneration, MessageId, Sequence};
use millpond_rules::queue::{LeaseRef, MessageContent, MessageRef, NewMessage};
use millpond_store::StoreError;
use millpond_store::persisted::{data_kind_of, external_job_from_json};
use tokio_postgres::Row;

use crate::lineage::Seen;
use crate::row::{get, known, time, unsigned};

mod claims;
mod reach;
mod set_aside;
mod together;

pub(crate) use claims::Claims;
#[cfg(test)]
pub(crate) use claims::{CLAIM, CLAIMED};
pub(crate) use reach::{HORIZON, Horizon, Reach, Reached};
pub(crate) use set_aside::set_aside;
pub(crate) use together::{REST, REST_MAX, SIZE, fits, of_transaction};

/// Whether the rows before this one weigh less than 4 MiB. A job command weighs four times its size, plus 1 KiB
/// for each job, because it expands into several records per job.
macro_rules! within_budget {
    ($order:literal) => {
        concat!(
            "coalesce(sum(coalesce(case kind when 7 then 4 * octet_length(data) + 1024 * data_kind \
             else octet_length(data) end, 0) + coalesce(octet_length(attributes), 0) \
             + coalesce(octet_length(output), 0)) over (",
            $order,
            " rows between unbounded preceding and 1 preceding), 0) < 4194304"
        )
    };
}

/// The intake columns that [`command`] decodes, in order.
macro_rules! intake_columns {
    () => {
        intake_columns!("true")
    };
    // Omits the large values of rows beyond the page's byte budget; see `fitting`.
    (in_order $order:literal) => {
        intake_columns!(within_budget!($order))
    };
    ($is_whole:expr) => {
        concat!(
            "id, transaction::text::bigint, kind, queue, partition, sequence, sent_at, nonce, case when ",
            $is_whole,
            " then attributes end, data_kind, case when ",
            $is_whole,
            " then data end, delay, visible_at, priority, time_to_live, key, delivery, generation, case when ",
            $is_whole,
            " then output end, extend_by, ",
            $is_whole
        )
    };
}
pub(crate) use intake_columns;

/// Reads the commands of transactions from [`Reach::since`] onwards. Each row ends with the columns of a [`Head`], and an
/// empty page is one row that has only those. The join keeps the order because it is a nested loop, as `plans.rs` checks.
pub(crate) const PAGE: &str = concat!(
    "select p.*, h.* from (select commit_seq, epoch, transaction::text::bigint, pg_current_snapshot()::text from head \
     where environment = $1 order by commit_seq desc limit 1) h left join (select ",
    intake_columns!(in_order "order by i.transaction, id"),
    " from intake i where environment = $1 and transaction >= $2::bigint::text::xid8 order by i.transaction, id limit $3) p \
     on true"
);
/// Reads the commands of the transactions in [`Reach::earlier`] that have ended. Open ones are skipped,
/// because they may have written any number of rows.
pub(crate) const EARLIER: &str = concat!(
    "select ",
    intake_columns!(in_order ""),
    " from unnest($2::bigint[]) n(number) cross join lateral (select i.* from intake i where environment = $1 and ",
    of_transaction!("n.number", "0"),
    " offset 0) r where pg_visible_in_snapshot(n.number::text::xid8, pg_current_snapshot()) limit $3"
);

/// Reads the [`Reach`] that the previous owner stored.
pub(crate) const REACHED: &str =
    "select since, earlier from intake_reach where environment = $1 order by since desc limit 1";
/// Stores the [`Reach`] by updating the newest version of its row, or inserting one.
pub(crate) const STORE_REACH: &str = "with placed as (select (select r.ctid from intake_reach r where r.environment = $1 \
     order by r.since desc limit 1) as place), changed as (update intake_reach r set since = $2, earlier = $3 \
     from placed n where r.ctid = n.place) insert into intake_reach select $1, $2, $3 from placed where place is null";

/// The kind of a job command.
const JOB: i16 = 7;
/// The kind of a cancellation that sorts before the send of its message or job. It is never ingested at that
/// position.
const EARLY_CANCEL: i16 = 6;
/// Turns early cancellations into ordinary ones, as the last commands of the transactions that sent their
/// messages. Reads cover those transactions for as long as the sends are pending.
pub(crate) const REORDER_EARLY_CANCELS: &str = "update intake c set kind = case when c.data is null then 4 else 7 end, \
     transaction = coalesce((select s.transaction from intake s \
     where s.id >= c.sequence and s.id <= c.sequence order by s.id), c.transaction) \
     where ctid = any(array(select t.place from unnest($1::bigint[]) n(id) cross join lateral \
     (select t.ctid as place, t.kind from intake t where t.id >= n.id and t.id <= n.id order by t.id offset 0) t where t.kind = 6))";

/// The state of an environment in the snapshot of a [`PAGE`].
pub(crate) struct Head {
    pub(crate) seen: Seen,
    /// It ends at the owner's last commit.
    pub(crate) horizon: Horizon,
}

impl Head {
    /// Decodes it, and leaves only commands in the page. Returns `None` if the environment is gone.
    pub(crate) fn take(page: &mut Vec<Row>) -> Result<Option<Self>, StoreError> {
        let Some(row) = page.first() else { return Ok(None) };
        let seen = Seen { commit: CommitSequence(unsigned(row, 21)?), epoch: get(row, 22)? };
        let horizon = Horizon::read(get(row, 24)?)?.up_to(get(row, 23)?);
        if get::<Option<i64>>(row, 0)?.is_none() {
            page.clear();
        }
        Ok(Some(Self { seen, horizon }))
    }
}

/// Returns the IDs of a page's early cancellations, for [`REORDER_EARLY_CANCELS`].
pub(crate) fn early_cancels(rows: &[Row]) -> Result<Vec<i64>, StoreError> {
    let mut ids = Vec::new();
    for row in rows {
        if get::<i16>(row, 2)? == EARLY_CANCEL {
            ids.push(get(row, 0)?);
        }
    }
    Ok(ids)
}

/// Returns how many rows of a page were read whole, which always includes the first. A send can hold 256 KiB and a
/// job command 16 MiB, so a limit on rows alone would not bound the memory or the duration of a commit.
pub(crate) fn fitting(rows: &[Row]) -> Result<usize, StoreError> {
    for (position, row) in rows.iter().enumerate() {
        if !get::<bool>(row, 20)? {
            return Ok(position);
        }
    }
    Ok(rows.len())
}

/// Decodes a row of a page.
pub(crate) fn command(row: &Row) -> Result<External, StoreError> {
    let command = match get::<i16>(row, 2)? {
        0 => ExternalCommand::Send(Box::new(send(row)?)),
        1 => {
            let action = ExternalAction::Complete { output: optional_written(row, 18)? };
            ExternalCommand::Settle(ExternalSettle { lease: lease(row)?, action })
        }
        2 => {
            let action = ExternalAction::Fail { output: optional_written(row, 18)?, delay: millis(row, 11)? };
            ExternalCommand::Settle(ExternalSettle { lease: lease(row)?, action })
        }
        3 => ExternalCommand::Extend {
            queue: written(row, 3)?,
            lease: lease(row)?,
            by: known(19, millis(row, 19)?)?,
        },
        4 => ExternalCommand::Cancel(MessageRef { queue: written(row, 3)?, message: message(row)? }),
        5 => ExternalCommand::AllowSettle { queue: written(row, 3)? },
        JOB => ExternalCommand::Job(Box::new(known(10, external_job_from_json(get(row, 10)?))?), claim(row)?),
        _ => known(2, None)?,
    };
    Ok(External { id: ExternalId(unsigned(row, 0)?), command })
}

fn send(row: &Row) -> Result<ExternalSend, StoreError> {
    let content = MessageContent {
        attributes: written(row, 8)?,
        data_kind: known(9, data_kind_of(get::<i16>(row, 9)?.into()))?,
        data: get::<&[u8]>(row, 10)?.into(),
    };
    let content = NewMessage {
        content: Arc::new(content),
        delay: millis(row, 11)?,
        priority: get(row, 13)?,
        time_to_live: millis(row, 14)?,
    };
    Ok(ExternalSend {
        queue: written(row, 3)?,
        partition: optional_written(row, 4)?,
        message: message(row)?,
        content,
        visible_at: get::<Option<i64>>(row, 12)?.map(millpond_rules::time::Timestamp::from_millis),
        key: optional_written(row, 15)?,
    })
}

/// Reads text that was written from SQL. It is not unescaped, so the escape for U+0000 is taken literally.
fn written(row: &Row, column: usize) -> Result<Box<str>, StoreError> {
    get::<String>(row, column).map(Into::into)
}

fn optional_written(row: &Row, column: usize) -> Result<Option<Box<str>>, StoreError> {
    get::<Option<String>>(row, column).map(|text| text.map(Into::into))
}

fn message(row: &Row) -> Result<MessageId, StoreError> {
    Ok(MessageId { sent_at: time(row, 6)?, sequence: Sequence(unsigned(row, 5)?), nonce: unsigned(row, 7)? })
}

/// Returns the lease that a job command claimed, if it claimed one.
fn claim(row: &Row) -> Result<Option<LeaseKey>, StoreError> {
    if get::<Option<i64>>(row, 16)?.is_none() {
        return Ok(None);
    }
    Ok(Some(LeaseKey {
        delivery: Sequence(unsigned(row, 16)?),
        generation: LeaseGeneration(unsigned(row, 17)?),
    }))
}

fn lease(row: &Row) -> Result<LeaseRef, StoreError> {
    Ok(LeaseRef {
        delivery: Sequence(unsigned(row, 16)?),
        message: message(row)?,
        generation: LeaseGeneration(unsigned(row, 17)?),
    })
}

/// Reads a duration. A negative one counts as zero.
fn millis(row: &Row, column: usize) -> Result<Option<Duration>, StoreError> {
    Ok(get::<Option<i64>>(row, column)?.map(|millis| Duration::from_millis(millis.max(0).cast_unsigned())))
}
