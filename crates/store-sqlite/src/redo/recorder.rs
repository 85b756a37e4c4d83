//! Runs the statements of one commit, and encodes those that change rows.
//!
//! Invariant: a statement's effect depends only on its values and the stored rows, so that a replay repeats it.

use rusqlite::{CachedStatement, Connection, Error};

use super::format::{Value, put_bytes, put_number};
use super::{Body, ROW_BYTES};

/// Converts [`Parameter`]s to the values of [`Recorder::execute`].
macro_rules! values {
    ($($value:expr),+ $(,)?) => {
        &[$(($value).value()),+]
    };
}
pub(crate) use values;

pub(crate) struct Recorder<'a> {
    connection: &'a Connection,
    /// The connection's own cache hashes a statement's text at each lookup.
    prepared: Vec<(&'static str, CachedStatement<'a>)>,
    defined: &'a mut Vec<&'static str>,
    room: usize,
    /// `None` if the commit bypasses the log.
    body: Option<Body>,
}

impl<'a> Recorder<'a> {
    pub(super) fn new(connection: &'a Connection, defined: &'a mut Vec<&'static str>, room: usize) -> Self {
        let body = Some(Body { bytes: Vec::with_capacity(1 << 10), rows: 0 });
        Self { connection, prepared: Vec::new(), defined, room, body }
    }

    /// Returns the connection, which is only for reading.
    pub(crate) fn connection(&self) -> &'a Connection {
        self.connection
    }

    /// Stops encoding, so that SQLite has to flush this commit.
    pub(crate) fn bypass_log(&mut self) {
        self.body = None;
    }

    /// Runs a statement on as many of the values as it takes, and returns the number of rows that it changed.
    pub(crate) fn execute(&mut self, sql: &'static str, values: &[Value<'_>]) -> Result<usize, Error> {
        let statement = self.prepare(sql)?;
        let expected = statement.parameter_count();
        let values = values.get(..expected).ok_or(Error::InvalidParameterCount(values.len(), expected))?;
        for (index, value) in values.iter().enumerate() {
            statement.raw_bind_parameter(index + 1, value.for_sqlite())?;
        }
        let rows = statement.raw_execute()?;
        if rows > 0 {
            self.encode(sql, values, rows);
        }
        Ok(rows)
    }

    pub(crate) fn finish(self) -> Option<Body> {
        self.body
    }

    fn prepare(&mut self, sql: &'static str) -> Result<&mut CachedStatement<'a>, Error> {
        let found = self.prepared.iter().rposition(|(known, _)| std::ptr::eq(*known, sql));
        let index = found.unwrap_or(self.prepared.len());
        if found.is_none() {
            self.prepared.push((sql, self.connection.prepare_cached(sql)?));
        }
        Ok(&mut self.prepared.get_mut(index).expect("it was found or added").1)
    }

    fn encode(&mut self, sql: &'static str, values: &[Value<'_>], rows: usize) {
        let Some(body) = &mut self.body else { return };
        let out = &mut body.bytes;
        let number = self.defined.iter().position(|known| std::ptr::eq(*known, sql));
        put_number(out, number.unwrap_or(self.defined.len()) as u64);
        if number.is_none() {
            put_bytes(out, sql.as_bytes());
            self.defined.push(sql);
        }
        put_number(out, rows as u64);
        put_number(out, values.len() as u64);
        values.iter().for_each(|value| value.put(out));
        body.rows += rows;
        if out.len().max(body.rows * ROW_BYTES) > self.room {
            self.bypass_log();
        }
    }
}

/// A type that a column stores.
pub(crate) trait Parameter {
    fn value(&self) -> Value<'_>;
}

macro_rules! integers {
    ($($integer:ty),+) => {$(
        impl Parameter for $integer {
            fn value(&self) -> Value<'_> {
                Value::Integer((*self).into())
            }
        }
    )+};
}
integers!(bool, i32, i64, u32);

impl Parameter for str {
    fn value(&self) -> Value<'_> {
        Value::Text(self.as_bytes())
    }
}

impl Parameter for [u8] {
    fn value(&self) -> Value<'_> {
        Value::Blob(self)
    }
}

impl<T: Parameter + ?Sized> Parameter for &T {
    fn value(&self) -> Value<'_> {
        T::value(self)
    }
}

impl<T: Parameter> Parameter for Option<T> {
    fn value(&self) -> Value<'_> {
        self.as_ref().map_or(Value::Null, T::value)
    }
}
