//! Inserts rows in groups.

use rusqlite::{CachedStatement, Connection, Error};

/// The number of rows per insert statement. Its cursors stay at the end of each B-tree, which saves a descent
/// from the root for each row. More than sixteen rows bring no further gain.
const GROUP: usize = 16;

/// The statements that insert one row, and a group of rows.
pub(super) struct Insert {
    columns: usize,
    one: String,
    group: String,
}

impl Insert {
    pub(super) fn into(table: &str, names: &str) -> Self {
        let columns = names.split(',').count();
        let row = format!("({})", vec!["?"; columns].join(", "));
        // `or fail` needs no statement journal. After an error the whole transaction is rolled back.
        let sql = |rows| {
            format!("insert or fail into {table} ({names}) values {}", vec![row.as_str(); rows].join(", "))
        };
        Self { columns, one: sql(1), group: sql(GROUP) }
    }

    /// Inserts full groups with the multi-row statement, and the remainder with the single-row one.
    pub(super) fn run<T>(
        &self,
        connection: &Connection,
        rows: &[T],
        bind: impl Fn(&mut CachedStatement<'_>, usize, &T) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let insert = |sql: &str, rows_at_once: usize, rows: &[T]| {
            if rows.is_empty() {
                return Ok(());
            }
            let mut statement = connection.prepare_cached(sql)?;
            for group in rows.chunks_exact(rows_at_once) {
                for (row, at) in group.iter().zip(0..) {
                    bind(&mut statement, at * self.columns + 1, row)?;
                }
                statement.raw_execute()?;
            }
            Ok(())
        };
        let (groups, rest) = rows.split_at(rows.len() - rows.len() % GROUP);
        insert(&self.group, GROUP, groups)?;
        insert(&self.one, 1, rest)
    }
}
