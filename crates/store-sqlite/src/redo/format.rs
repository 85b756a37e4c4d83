//! The stored format of the redo log. A change needs a new [`MAGIC`], a new layout, and this decoder for older logs.
//!
//! ```text
//! record     magic, lineage: bytes, epoch: number, commit: u64, length: u64, call…, CRC-32 of all that: u32
//! call       statement: number, [its SQL: bytes], rows changed: number, count: number, value…
//! value      number | NULL | TEXT bytes | BLOB bytes
//! bytes      length: number, the bytes
//! number     a byte from 0 to 8, and that many bytes
//! ```
//!
//! Integers are little-endian. Statements are numbered from 0 in each log, and the first call of each has its SQL. A later
//! version therefore replays a log without knowing its tables, before it migrates them.
//!
//! Older records, and so payloads, follow the last record. The random lineage keeps a payload from posing as the next.

use millpond_rules::id::CommitSequence;
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Error};

const MAGIC: &[u8] = b"mpr1";
const NULL: u8 = 9;
const TEXT: u8 = 10;
const BLOB: u8 = 11;

/// The start of every record that one owner of one database writes.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Origin(Vec<u8>);

impl Origin {
    /// Returns the origin of a database's last owner, and its last commit.
    pub(super) fn read(connection: &Connection) -> Result<(Self, CommitSequence), Error> {
        connection.query_row("select lineage, epoch, commit_seq from environment", [], |row| {
            let mut start = MAGIC.to_vec();
            put_bytes(&mut start, row.get_ref(0)?.as_bytes()?);
            put_number(&mut start, row.get(1)?);
            Ok((Self(start), CommitSequence(row.get::<_, i64>(2)?.cast_unsigned())))
        })
    }

    pub(super) fn record_bytes(&self, body: &[u8]) -> usize {
        self.0.len() + 2 * size_of::<u64>() + body.len() + size_of::<u32>()
    }

    pub(super) fn put_record(&self, out: &mut Vec<u8>, commit: CommitSequence, body: &[u8]) {
        let start = out.len();
        out.extend_from_slice(&self.0);
        out.extend_from_slice(&commit.0.to_le_bytes());
        out.extend_from_slice(&(body.len() as u64).to_le_bytes());
        out.extend_from_slice(body);
        let checksum = crc32fast::hash(out.split_at(start).1);
        out.extend_from_slice(&checksum.to_le_bytes());
    }

    /// Returns the calls of the next record, or `None` unless that is an intact record of this commit.
    pub(super) fn take_record<'a>(&self, log: &mut Input<'a>, commit: CommitSequence) -> Option<Input<'a>> {
        let rest = log.0.strip_prefix(&*self.0)?.strip_prefix(&commit.0.to_le_bytes())?;
        let (length, rest) = rest.split_first_chunk()?;
        let body = rest.get(..usize::try_from(u64::from_le_bytes(*length)).ok()?)?;
        let (covered, checksum) = log.take(self.record_bytes(body))?.split_last_chunk()?;
        (crc32fast::hash(covered) == u32::from_le_bytes(*checksum)).then_some(Input(body))
    }
}

/// A parameter of a statement.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Value<'a> {
    Null,
    Integer(i64),
    Text(&'a [u8]),
    Blob(&'a [u8]),
}

impl<'a> Value<'a> {
    pub(super) fn for_sqlite(self) -> ValueRef<'a> {
        match self {
            Self::Null => ValueRef::Null,
            Self::Integer(number) => ValueRef::Integer(number),
            Self::Text(bytes) => ValueRef::Text(bytes),
            Self::Blob(bytes) => ValueRef::Blob(bytes),
        }
    }

    pub(super) fn put(self, out: &mut Vec<u8>) {
        let (tag, bytes) = match self {
            Self::Null => return out.push(NULL),
            Self::Integer(number) => return put_number(out, number.cast_unsigned()),
            Self::Text(bytes) => (TEXT, bytes),
            Self::Blob(bytes) => (BLOB, bytes),
        };
        out.push(tag);
        put_bytes(out, bytes);
    }
}

pub(super) fn put_number(out: &mut Vec<u8>, number: u64) {
    let unused = (number.leading_zeros() / 8) as u8;
    out.push(8 - unused);
    out.extend_from_slice(&number.to_le_bytes());
    out.truncate(out.len() - usize::from(unused));
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_number(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// The bytes that are still to be decoded. Its methods return `None` for malformed input.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, count: usize) -> Option<&'a [u8]> {
        self.0.split_off(..count)
    }

    fn number(&mut self) -> Option<u64> {
        let length = usize::from(*self.0.split_off_first()?);
        let mut bytes = [0; 8];
        bytes.get_mut(..length)?.copy_from_slice(self.take(length)?);
        Some(u64::from_le_bytes(bytes))
    }

    pub(super) fn count(&mut self) -> Option<usize> {
        self.number()?.try_into().ok()
    }

    pub(super) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.count()?;
        self.take(length)
    }

    pub(super) fn value(&mut self) -> Option<Value<'a>> {
        if *self.0.first()? < NULL {
            return Some(Value::Integer(self.number()?.cast_signed()));
        }
        match *self.0.split_off_first()? {
            NULL => Some(Value::Null),
            TEXT => self.bytes().map(Value::Text),
            BLOB => self.bytes().map(Value::Blob),
            _ => None,
        }
    }
}
