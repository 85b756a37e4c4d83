//! Extends an intake page to the end of its last transaction, so that the transaction's commands become
//! visible in one commit. A transaction that exceeds the extension limits is split across commits.

use millpond_store::{EXTERNAL_REST_BYTES, EXTERNAL_REST_COMMANDS, StoreError};
use tokio_postgres::Row;

use super::intake_columns;
use crate::row::get;

/// The maximum number of one transaction's rows that are counted or read.
pub(crate) const REST_MAX: i64 = EXTERNAL_REST_COMMANDS.cast_signed() as i64 + 1;

/// Selects the commands of one transaction that follow a given command.
macro_rules! behind {
    ($columns:expr) => {
        concat!(
            "select ",
            $columns,
            " from intake i where environment = $1 and ",
            of_transaction!("$2", "$3"),
            " limit $4"
        )
    };
}

/// The condition and order for one transaction's commands after an ID. The transaction is matched as a range,
/// so that only the index by environment can provide the order.
macro_rules! of_transaction {
    ($transaction:literal, $behind:literal) => {
        concat!(
            "transaction >= ",
            $transaction,
            "::bigint::text::xid8 and transaction <= ",
            $transaction,
            "::bigint::text::xid8 and id > ",
            $behind,
            " order by i.transaction, id"
        )
    };
}
pub(crate) use of_transaction;

/// Counts the commands and bytes in the rest of a transaction. A job command counts once for each of its jobs.
pub(crate) const SIZE: &str = concat!(
    "select coalesce(sum(case b.kind when 7 then b.data_kind else 1 end), 0), coalesce(sum(coalesce(octet_length(b.data), 0) \
     + coalesce(octet_length(b.attributes), 0) + coalesce(octet_length(b.output), 0)), 0)::bigint from (",
    behind!("kind, data_kind, data, attributes, output"),
    ") b"
);
pub(crate) const REST: &str = behind!(intake_columns!());

/// Returns whether the rest of the transaction can be added to the page. `size` is the result of [`SIZE`].
pub(crate) fn fits(size: &Row) -> Result<bool, StoreError> {
    let number = |column| get::<i64>(size, column).map(|size| usize::try_from(size).unwrap_or(usize::MAX));
    let commands = number(0)?;
    Ok((1..=EXTERNAL_REST_COMMANDS).contains(&commands) && number(1)? <= EXTERNAL_REST_BYTES)
}
