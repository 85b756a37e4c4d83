//! Repeats the commits of a redo log that a database lacks.
//!
//! Invariant: no record is skipped. The log ends at the first that is not the intact next commit, and an intact one that
//! cannot be applied is an error.

use millpond_rules::id::CommitSequence;
use millpond_store::{StoreError, StoreErrorKind};
use rusqlite::{Connection, Error, Statement, Transaction, TransactionBehavior};

use super::format::{Input, Origin};
use crate::error::before_commit;
use crate::row::known;

const CONTEXT: &str = "replaying the redo log";

/// Commits the records that follow the database's last commit.
pub(crate) fn recover(connection: &Connection, log: &[u8]) -> Result<(), StoreError> {
    if log.is_empty() {
        return Ok(());
    }
    let transaction = Transaction::new_unchecked(connection, TransactionBehavior::Immediate)
        .map_err(before_commit(CONTEXT))?;
    replay(&transaction, log)?;
    transaction.commit().map_err(before_commit(CONTEXT))
}

/// Begins a transaction that sees those records. It writes no file, and must not be committed.
pub(crate) fn begin_reading(connection: &Connection, log: &[u8]) -> Result<(), StoreError> {
    let begin = "pragma query_only = off; pragma cache_spill = off; begin";
    connection.execute_batch(begin).map_err(before_commit("starting a read transaction"))?;
    replay(connection, log)
}

/// Applies the records that follow the database's last commit, in the caller's transaction.
pub(crate) fn replay(connection: &Connection, log: &[u8]) -> Result<(), StoreError> {
    if log.is_empty() {
        return Ok(());
    }
    let (origin, last) = Origin::read(connection).map_err(before_commit(CONTEXT))?;
    let mut log = Input(log);
    let mut statements = Vec::new();
    for commit in (last.0 + 1..).map(CommitSequence) {
        let Some(mut calls) = origin.take_record(&mut log, commit) else { break };
        while !calls.0.is_empty() {
            match repeat_call(connection, &mut statements, &mut calls).map_err(before_commit(CONTEXT)) {
                Ok(true) => {}
                Ok(false) => {
                    return Err(StoreError::new(StoreErrorKind::Corrupt, damage(connection, commit)));
                }
                Err(error) if error.kind == StoreErrorKind::Corrupt => {
                    return Err(StoreError { context: damage(connection, commit), ..error });
                }
                Err(error) => return Err(error),
            }
        }
    }
    Ok(())
}

fn damage(connection: &Connection, commit: CommitSequence) -> String {
    let database = connection.path().filter(|path| !path.is_empty()).unwrap_or("the database");
    format!(
        "{database} is damaged, so commit {commit} of its redo log cannot be applied. Restore a backup, or move its -redo \
         file away, which loses about the last second of commits"
    )
}

/// Returns whether the call changed as many rows as it did the first time.
fn repeat_call<'a>(
    connection: &'a Connection,
    statements: &mut Vec<Statement<'a>>,
    calls: &mut Input<'_>,
) -> Result<bool, Error> {
    let number = known(0, calls.count())?;
    if number == statements.len() {
        let sql = calls.bytes().and_then(|bytes| std::str::from_utf8(bytes).ok());
        statements.push(connection.prepare(known(0, sql)?)?);
    }
    let statement = known(0, statements.get_mut(number))?;
    let rows = known(0, calls.count())?;
    for index in 1..=known(0, calls.count())? {
        statement.raw_bind_parameter(index, known(index, calls.value())?.for_sqlite())?;
    }
    Ok(statement.raw_execute()? == rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Commits 8 and 9 in version 1 of the format, which every later version has to replay.
    const RECORDS: [&[u8]; 2] = [
        b"mpr1\x01\x02ab\x01\x03\x08\0\0\0\0\0\0\0,\0\0\0\0\0\0\0\0\x01\x1e\
          insert into t values (?, ?, ?)\x01\x01\x01\x03\0\x0a\x01\x01x\x0b\0\x37(l\xb4",
        b"mpr1\x01\x02ab\x01\x03\x09\0\0\0\0\0\0\0\x12\0\0\0\0\0\0\0\0\x01\x01\x01\x03\
          \x08\xff\xff\xff\xff\xff\xff\xff\xff\x09\x02\x02\x01\xbd\xc0\xf9S",
    ];

    fn rows_after(change: &str, log: &[u8]) -> Result<Vec<String>, StoreError> {
        let connection = Connection::open_in_memory().unwrap();
        let tables = "create table environment as select 'ab' lineage, 3 epoch, 7 commit_seq; create table t (a, b, c)";
        connection.execute_batch(&format!("{tables}; {change}")).unwrap();
        replay(&connection, log)?;
        let mut select =
            connection.prepare("select concat_ws(' ', quote(a), quote(b), quote(c)) from t").unwrap();
        Ok(select.query_map([], |row| row.get(0)).unwrap().map(Result::unwrap).collect())
    }

    #[test]
    fn version_1_is_replayed() {
        assert_eq!(rows_after("", &RECORDS.concat()).unwrap(), ["0 'x' X''", "-1 NULL 258"]);
    }

    #[test]
    fn the_log_ends_before_a_torn_or_damaged_record() {
        let whole = RECORDS.concat();
        for offset in 0..whole.len() {
            let mut damaged = whole.clone();
            damaged[offset] ^= 0x80;
            for log in [&damaged, &whole[..offset]] {
                assert_eq!(
                    rows_after("", log).unwrap().len(),
                    usize::from(offset >= RECORDS[0].len()),
                    "{offset}"
                );
            }
        }
    }

    #[test]
    fn the_log_of_another_database_owner_or_commit_is_ignored() {
        for other in ["lineage = 'ac'", "epoch = 4", "commit_seq = 6", "commit_seq = 9"] {
            assert!(
                rows_after(&format!("update environment set {other}"), &RECORDS.concat()).unwrap().is_empty()
            );
        }
    }

    #[test]
    fn a_record_that_does_not_match_the_rows_is_an_error() {
        let ignore = "create trigger ignoring before insert on t begin select raise(ignore); end";
        assert_eq!(rows_after(ignore, &RECORDS.concat()).unwrap_err().kind, StoreErrorKind::Corrupt);
    }
}
