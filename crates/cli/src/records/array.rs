//! Splits a JSON array while it is read. No element is released before the whole array is known to be valid.

use std::cell::Cell;
use std::fmt;
use std::io::{self, Read};

use serde::de::{Deserializer as _, Error as _, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::spool::Spool;

pub(super) enum SplitError {
    ElementTooLarge,
    /// A failure of the spool has the category `Data`.
    Json(serde_json::Error),
}

/// Reads one array and nothing after it. Returns its elements and the number of line breaks in it.
pub(super) fn split(input: impl Read, element_bytes_max: u64) -> Result<(Spool, u64), SplitError> {
    let element_bytes = Cell::new(0);
    let mut input = Metered { input, element_bytes: &element_bytes, element_bytes_max, line_breaks: 0 };
    let parsed = serde_json::Deserializer::from_reader(&mut input).deserialize_seq(Elements(&element_bytes));
    match parsed {
        Ok(elements) => Ok((elements, input.line_breaks)),
        Err(_) if element_bytes.get() > element_bytes_max => Err(SplitError::ElementTooLarge),
        Err(error) => Err(SplitError::Json(error)),
    }
}

/// A reader that counts lines, and fails when the parser has buffered too much of one element.
struct Metered<'a, R> {
    input: R,
    element_bytes: &'a Cell<u64>,
    element_bytes_max: u64,
    line_breaks: u64,
}

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.input.read(buffer)?;
        self.line_breaks += buffer[..count].iter().filter(|byte| **byte == b'\n').count() as u64;
        self.element_bytes.set(self.element_bytes.get() + count as u64);
        if self.element_bytes.get() > self.element_bytes_max {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        Ok(count)
    }
}

/// A visitor that spools each element, and then resets the count of its bytes.
struct Elements<'a>(&'a Cell<u64>);

impl<'de> Visitor<'de> for Elements<'_> {
    type Value = Spool;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut array: A) -> Result<Spool, A::Error> {
        let mut spool = Spool::default();
        while let Some(element) = array.next_element::<Box<RawValue>>()? {
            spool.push(element.get()).map_err(A::Error::custom)?;
            self.0.set(0);
        }
        Ok(spool)
    }
}
