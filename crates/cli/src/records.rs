//! Splits input into records, one per message or job: JSON Lines, pretty-printed JSON, or lines of text.

mod array;

use std::fmt;
use std::io::{self, BufRead, Read as _};

use serde::Deserialize as _;
use serde_json::error::Category;
use serde_json::value::RawValue;

use self::array::SplitError;
use crate::spool::Replay;

/// The maximum size of an array that is split. It bounds the temporary copy of its elements.
const ARRAY_MIB_MAX: u64 = 256;
/// The room beyond a record's limit for the characters around it.
const MARGIN_BYTES: u64 = 1_024;

/// The way in which input is divided into records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Layout {
    /// A JSON value that starts on a line of its own.
    Json,
    /// As `Json`, except that each element of an array is a record.
    SplitJson,
    /// A line that is not blank.
    Text,
}

/// Where a record starts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) line: u64,
    /// Its number within an array that was split, from 1.
    pub(crate) element: Option<usize>,
}

impl Position {
    /// Returns a short form that is unique within the input.
    pub(crate) fn id(self) -> String {
        self.element.map_or_else(|| self.line.to_string(), |element| format!("{}.{element}", self.line))
    }
}

impl fmt::Display for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.element {
            None => write!(formatter, "line {}", self.line),
            Some(element) => write!(formatter, "element {element} of the array on line {}", self.line),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) position: Position,
    pub(crate) text: String,
}

/// Input that cannot be split into records.
#[derive(Debug)]
pub(crate) struct Unreadable {
    pub(crate) line: u64,
    pub(crate) cause: Cause,
}

#[derive(Debug)]
pub(crate) enum Cause {
    Csv,
    Io(io::Error),
    Json(String),
    NotText,
    TooLarge { mib_max: u64 },
}

impl fmt::Display for Cause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Csv => formatter.write_str("it looks like CSV, not JSON; convert it to JSON Lines"),
            Self::Io(error) => error.fmt(formatter),
            Self::Json(why) => write!(formatter, "it is not JSON: {why}"),
            Self::NotText => {
                formatter.write_str("it is neither UTF-8 nor UTF-16 with a byte order mark; save it as UTF-8")
            }
            Self::TooLarge { mib_max } => write!(formatter, "it is larger than {mib_max} MiB"),
        }
    }
}

/// An iterator over the records of UTF-8 input. It holds one record at a time, and never reads beyond its last line.
pub(crate) struct Records<R> {
    input: io::Take<R>,
    layout: Layout,
    record_mib_max: u64,
    /// The number of lines read.
    line: u64,
    /// The array that is being split: the position of its latest element, and the remaining ones.
    array: Option<(Position, Replay)>,
}

impl<R: BufRead> Records<R> {
    pub(crate) fn new(input: R, layout: Layout, record_mib_max: u64) -> Self {
        Self { input: input.take(0), layout, record_mib_max, line: 0, array: None }
    }

    fn read(&mut self) -> Result<Option<Record>, Cause> {
        loop {
            if let Some((position, elements)) = &mut self.array
                && let Some(text) = elements.next()
            {
                position.element = Some(position.element.unwrap_or(0) + 1);
                return Ok(Some(Record { position: *position, text: text.map_err(Cause::Io)? }));
            }
            self.array = None;
            self.input.set_limit(self.record_bytes_max());
            self.line += 1;
            let (position, mut indent) = (Position { line: self.line, element: None }, Vec::new());
            if self.layout == Layout::SplitJson && self.starts_array(&mut indent).map_err(Cause::Io)? {
                self.array = Some((position, self.read_array(indent)?));
                continue;
            }
            let Some(line) = self.read_line(indent)? else { return Ok(None) };
            let mut text = without_marks(line);
            if text.trim().is_empty() {
                continue;
            }
            if self.layout == Layout::Text {
                text.truncate(text.trim_end_matches(['\r', '\n']).len());
                return Ok(Some(Record { position, text }));
            }
            return Ok(Some(Record { position, text: self.read_value(text)? }));
        }
    }

    fn record_bytes_max(&self) -> u64 {
        (self.record_mib_max << 20) + MARGIN_BYTES
    }

    /// Moves what precedes a line's value to `indent`, and returns whether that value is an array.
    fn starts_array(&mut self, indent: &mut Vec<u8>) -> io::Result<bool> {
        loop {
            let next = self.input.fill_buf()?.first().copied();
            let Some(byte) = next.filter(|byte| " \t\r\u{feff}".as_bytes().contains(byte)) else {
                return Ok(next == Some(b'['));
            };
            indent.push(byte);
            self.input.consume(1);
        }
    }

    fn read_array(&mut self, indent: Vec<u8>) -> Result<Replay, Cause> {
        let indent = without_marks(String::from_utf8(indent).map_err(|_| Cause::NotText)?);
        let element_bytes_max = self.record_bytes_max();
        self.input.set_limit((ARRAY_MIB_MAX << 20) + MARGIN_BYTES);
        let split = array::split(indent.as_bytes().chain(&mut self.input), element_bytes_max);
        let (elements, line_breaks) = split.map_err(|error| match error {
            SplitError::ElementTooLarge => Cause::TooLarge { mib_max: self.record_mib_max },
            SplitError::Json(error) => self.invalid(&error, ARRAY_MIB_MAX),
        })?;
        self.input.set_limit(element_bytes_max);
        self.end_value(line_breaks)?;
        elements.replay().map_err(Cause::Io)
    }

    /// Reads the rest of the line that starts with `bytes`.
    fn read_line(&mut self, mut bytes: Vec<u8>) -> Result<Option<String>, Cause> {
        self.input.read_until(b'\n', &mut bytes).map_err(Cause::Io)?;
        if self.input.limit() == 0 {
            return Err(Cause::TooLarge { mib_max: self.record_mib_max });
        }
        // NUL bytes are valid UTF-8, but here they mean UTF-16 without a byte order mark.
        let line = String::from_utf8(bytes).ok().filter(|line| !line.contains('\0')).ok_or(Cause::NotText)?;
        Ok((!line.is_empty()).then_some(line))
    }

    /// Parses the value that starts on `line`, and reads further lines if it does not end there.
    fn read_value(&mut self, mut line: String) -> Result<String, Cause> {
        let is_nested = line.trim_start().starts_with(['{', '[']);
        match serde_json::from_str::<&RawValue>(&line).map(drop) {
            // The line is trimmed in place, because it can be large.
            Ok(()) => {
                line.truncate(line.trim_end().len());
                line.replace_range(..line.len() - line.trim_start().len(), "");
                return Ok(line);
            }
            Err(error) if is_nested && error.is_eof() => {}
            Err(_) if !is_nested && has_separators(&line) => return Err(Cause::Csv),
            Err(_) if line.trim().contains('\r') => {
                return Err(Cause::Json("lines end in CR alone; save it with LF or CRLF".to_owned()));
            }
            Err(error) => return Err(self.invalid(&error, self.record_mib_max)),
        }
        let mut parser = serde_json::Deserializer::from_reader(line.as_bytes().chain(&mut self.input));
        let value = Box::<RawValue>::deserialize(&mut parser);
        let value = value.map_err(|error| self.invalid(&error, self.record_mib_max))?;
        self.end_value(value.get().matches('\n').count() as u64)?;
        Ok(Box::<str>::from(value).into_string())
    }

    /// Reads the rest of the last line of a value.
    fn end_value(&mut self, line_breaks: u64) -> Result<(), Cause> {
        self.line += line_breaks;
        if self.read_line(Vec::new())?.is_some_and(|rest| !rest.trim().is_empty()) {
            return Err(Cause::Json("trailing characters after the value".to_owned()));
        }
        Ok(())
    }

    /// Explains an error in the value that starts on the current line, and is limited to `mib_max`.
    fn invalid(&self, error: &serde_json::Error, mib_max: u64) -> Cause {
        let (why, column) = (without_position(error), error.column());
        match (error.classify(), error.line()) {
            _ if self.input.limit() == 0 => Cause::TooLarge { mib_max },
            (Category::Data | Category::Io, _) => Cause::Io(io::Error::other(why)),
            (Category::Eof, _) => Cause::Json("the input ends before the value is complete".to_owned()),
            _ if why == "invalid unicode code point" => Cause::NotText,
            (_, 0 | 1) => Cause::Json(format!("{why} at column {column}")),
            (_, line) => {
                Cause::Json(format!("{why} at line {} column {column}", self.line + line as u64 - 1))
            }
        }
    }
}

impl<R: BufRead> Iterator for Records<R> {
    type Item = Result<Record, Unreadable>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read().map_err(|cause| Unreadable { line: self.line, cause }).transpose()
    }
}

/// Removes leading byte order marks. Concatenated files may each start with one.
fn without_marks(mut line: String) -> String {
    line.replace_range(..line.len() - line.trim_start_matches('\u{feff}').len(), "");
    line
}

/// Returns whether a line has several fields. A single JSON value with a trailing comma does not.
fn has_separators(line: &str) -> bool {
    line.trim().trim_end_matches(',').contains([',', ';', '\t'])
}

/// Returns a parser's message without its position, which counts from the record rather than the input.
pub(crate) fn without_position(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let position = format!(" at line {} column {}", error.line(), error.column());
    text.strip_suffix(&position).unwrap_or(&text).to_owned()
}

/// Tells the user about `--split` after an input that was one array became one message or job.
pub(crate) fn suggest_split(name: &str, noun: &str) {
    crate::output::notice(&format!(
        "note: {name} is one JSON array, so it became one {noun}; use --split for one {noun} per element"
    ));
}

/// Warns of an input without records, which a failed export often leaves.
pub(crate) fn warn_of_empty(name: &str) {
    crate::output::notice(&format!("warning: {name} is empty, so there is nothing to send"));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(input: &str, layout: Layout) -> Vec<String> {
        let records = Records::new(input.as_bytes(), layout, 1).map(Result::unwrap);
        records.map(|record| format!("{} {}", record.position.id(), record.text)).collect()
    }

    #[test]
    fn a_value_may_span_lines() {
        let input = "1\r\n\n{\n  \"a\": \"}\"\n} \r\n\u{feff}[\n2,\n[3]]\n[]\n4";
        let (object, array) = ("3 {\n  \"a\": \"}\"\n}", "6 [\n2,\n[3]]");
        assert_eq!(records(input, Layout::Json), ["1 1", object, array, "9 []", "10 4"]);
        assert_eq!(records(input, Layout::SplitJson), ["1 1", object, "6.1 2", "6.2 [3]", "10 4"]);
        assert_eq!(records(" a,b\r\n\n{", Layout::Text), ["1  a,b", "3 {"]);
    }

    #[test]
    fn errors_name_the_line_and_the_cause() {
        for (input, line, cause) in [
            (&b"id,name\n1,Ada\n"[..], 1, "looks like CSV"),
            (b"\"id\";\"name\"\n", 1, "looks like CSV"),
            (b"1\tAda\n", 1, "looks like CSV"),
            (b"1\n{\"a\": 1\n{\"a\": 2}\n", 2, "at line 3 column 1"),
            (b"1\n{\"a\":\n1", 2, "ends before the value is complete"),
            (b"1\r2\r", 1, "lines end in CR alone"),
            (b"{\n},\n", 2, "trailing characters"),
            (b"1\n\"Zo\xeb\"\n", 2, "save it as UTF-8"),
            (b"[\n\"Zo\xeb\"]\n", 1, "save it as UTF-8"),
            (b"1\0\n\0", 1, "save it as UTF-8"),
        ] {
            for layout in [Layout::Json, Layout::SplitJson] {
                let error = Records::new(input, layout, 1).find_map(Result::err).unwrap();
                assert!(error.line == line && error.cause.to_string().contains(cause), "{error:?}");
            }
        }
    }

    #[test]
    fn an_invalid_array_yields_none_of_its_elements() {
        for (input, cause) in [
            (" [1, 2, x]", "expected value at column 9"),
            ("[1,\n2,\nx]", "at line 3 column 1"),
            ("[1, 2", "ends before the value is complete"),
            ("[1, 2] 3", "trailing characters"),
        ] {
            let error = Records::new(input.as_bytes(), Layout::SplitJson, 1).next().unwrap().unwrap_err();
            assert!(error.cause.to_string().contains(cause), "{error:?}");
        }
    }

    #[test]
    fn the_size_limit_applies_to_each_element_of_a_split_array() {
        let text = |kib: usize| format!("\"{}\"", "x".repeat(kib << 10));
        let array = format!("[{},{}]", text(600), text(600));
        assert_eq!(records(&array, Layout::SplitJson).len(), 2);
        for (input, layout) in [(array, Layout::Json), (format!("[1,{}]", text(1_100)), Layout::SplitJson)] {
            let error = Records::new(input.as_bytes(), layout, 1).next().unwrap().unwrap_err();
            assert_eq!(error.cause.to_string(), "it is larger than 1 MiB");
        }
    }
}
