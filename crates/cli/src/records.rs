//! Splits input into records, one per message or job: JSON Lines, pretty-printed JSON, or lines of text.

use std::fmt;
use std::io::{self, BufRead, Read as _};

use serde::Deserialize as _;
use serde_json::error::Category;
use serde_json::value::RawValue;

/// The maximum size of one record, or of one array that is split. It is held in memory.
const RECORD_MIB_MAX: u64 = 256;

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
    TooLarge,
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
            Self::TooLarge => write!(formatter, "it is larger than {RECORD_MIB_MAX} MiB"),
        }
    }
}

/// An iterator over the records of UTF-8 input. It never reads beyond the last line of a record.
pub(crate) struct Records<R> {
    input: io::Take<R>,
    layout: Layout,
    /// The number of lines read.
    line: u64,
    /// The remaining elements of an array that is being split.
    elements: std::vec::IntoIter<Record>,
}

impl<R: BufRead> Records<R> {
    pub(crate) fn new(input: R, layout: Layout) -> Self {
        Self { input: input.take(0), layout, line: 0, elements: Vec::new().into_iter() }
    }

    fn read(&mut self) -> Result<Option<Record>, Cause> {
        loop {
            if let Some(element) = self.elements.next() {
                return Ok(Some(element));
            }
            self.input.set_limit(RECORD_MIB_MAX << 20);
            self.line += 1;
            let Some(line) = self.read_line()? else { return Ok(None) };
            // Concatenated files may each start with a byte order mark.
            let line = line.trim_start_matches('\u{feff}');
            if line.trim().is_empty() {
                continue;
            }
            let position = Position { line: self.line, element: None };
            if self.layout == Layout::Text {
                return Ok(Some(Record { position, text: line.trim_end_matches(['\r', '\n']).to_owned() }));
            }
            let value = self.read_value(line)?;
            if self.layout == Layout::Json || !value.get().starts_with('[') {
                return Ok(Some(Record { position, text: value.get().to_owned() }));
            }
            let elements: Vec<&RawValue> = serde_json::from_str(value.get()).expect("a validated array");
            let records = elements.into_iter().zip(1..).map(|(element, number)| Record {
                position: Position { element: Some(number), ..position },
                text: element.get().to_owned(),
            });
            self.elements = records.collect::<Vec<_>>().into_iter();
        }
    }

    fn read_line(&mut self) -> Result<Option<String>, Cause> {
        let mut bytes = Vec::new();
        self.input.read_until(b'\n', &mut bytes).map_err(Cause::Io)?;
        if self.input.limit() == 0 {
            return Err(Cause::TooLarge);
        }
        // NUL bytes are valid UTF-8, but here they mean UTF-16 without a byte order mark.
        let line = String::from_utf8(bytes).ok().filter(|line| !line.contains('\0')).ok_or(Cause::NotText)?;
        Ok((!line.is_empty()).then_some(line))
    }

    /// Parses the value that starts on `line`, and reads further lines if it does not end there.
    fn read_value(&mut self, line: &str) -> Result<Box<RawValue>, Cause> {
        let is_nested = line.trim_start().starts_with(['{', '[']);
        match serde_json::from_str(line) {
            Ok(value) => return Ok(value),
            Err(error) if is_nested && error.is_eof() => {}
            Err(_) if !is_nested && has_separators(line) => return Err(Cause::Csv),
            Err(_) if line.trim().contains('\r') => {
                return Err(Cause::Json("lines end in CR alone; save it with LF or CRLF".to_owned()));
            }
            Err(error) => return Err(self.invalid(&error)),
        }
        let mut parser = serde_json::Deserializer::from_reader(line.as_bytes().chain(&mut self.input));
        let value = Box::<RawValue>::deserialize(&mut parser).map_err(|error| self.invalid(&error))?;
        self.line += value.get().matches('\n').count() as u64;
        if self.read_line()?.is_some_and(|rest| !rest.trim().is_empty()) {
            return Err(Cause::Json("trailing characters after the value".to_owned()));
        }
        Ok(value)
    }

    /// Explains an error in the value that starts on the current line.
    fn invalid(&self, error: &serde_json::Error) -> Cause {
        let (why, column) = (without_position(error), error.column());
        match (error.classify(), error.line()) {
            _ if self.input.limit() == 0 => Cause::TooLarge,
            (Category::Io, _) => Cause::Io(io::Error::other(why)),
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

#[cfg(test)]
mod tests {
    use super::*;

    fn records(input: &str, layout: Layout) -> Vec<String> {
        let records = Records::new(input.as_bytes(), layout).map(Result::unwrap);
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
            let error = Records::new(input, Layout::Json).find_map(Result::err).unwrap();
            assert!(error.line == line && error.cause.to_string().contains(cause), "{error:?}");
        }
    }
}
