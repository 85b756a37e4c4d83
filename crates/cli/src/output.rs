//! Output formatting: JSON, tables and text, with control characters made safe for terminals.

use std::fmt::Write as _;
use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, SystemTime};

use clap::Args;
use millpond_client::{Data, Event};
use serde::Serialize;

use crate::exit::{Exit, Failure, Outcome};

/// The number of payload characters that a table shows.
const DATA_SHOWN_CHARS: usize = 60;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Format {
    /// Print JSON, one object per line (schemas in docs/schemas/)
    #[arg(long, help_heading = None)]
    pub(crate) json: bool,
}

impl Format {
    /// Prints one object, as JSON or as text.
    pub(crate) fn show<T: Serialize>(self, value: &T, for_people: impl FnOnce() -> String) -> Outcome<()> {
        if self.json { print_json(value) } else { print(&for_people()) }
    }

    /// Prints a list as JSON lines or as a table. In text mode, an empty list prints `empty` on stderr.
    pub(crate) fn list<T: Serialize>(self, items: &[T], table: &Table, empty: &str) -> Outcome {
        match (self.json, items) {
            (true, _) => items.iter().try_for_each(print_json)?,
            (false, []) => notice(empty),
            (false, _) => print(&table.render())?,
        }
        Ok(Exit::Done)
    }
}

/// Prints a notice on stderr. Write errors are ignored.
pub(crate) fn notice(text: &str) {
    let _: io::Result<()> = writeln!(io::stderr(), "{}", safe(text));
}

/// Prints lines of text and a newline, with control characters made safe for a terminal.
pub(crate) fn print(text: &str) -> Outcome<()> {
    write_stdout((safe_lines(text) + "\n").as_bytes())
}

/// Like [`print()`], without the newline.
pub(crate) fn print_part(text: &str) -> Outcome<()> {
    write_stdout(safe_lines(text).as_bytes())
}

/// Prints bytes unchanged, unless stdout is a terminal.
pub(crate) fn print_bytes(bytes: &[u8]) -> Outcome<()> {
    if io::stdout().is_terminal() {
        return write_stdout(safe_lines(&String::from_utf8_lossy(bytes)).as_bytes());
    }
    write_stdout(bytes)
}

fn write_stdout(bytes: &[u8]) -> Outcome<()> {
    let mut stdout = io::stdout().lock();
    let written = stdout.write_all(bytes).and_then(|()| stdout.flush());
    written.map_err(|error| match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::unread(),
        _ => Failure::new(Exit::Refused, "cannot write to stdout", error.to_string()),
    })
}

/// Prints one line of JSON.
pub(crate) fn print_json<T: Serialize>(value: &T) -> Outcome<()> {
    write_stdout((json_line(value) + "\n").as_bytes())
}

/// Serializes a value as one line of JSON. Payloads are raw JSON, so they can contain the sender's line breaks.
fn json_line<T: Serialize>(value: &T) -> String {
    let json = serde_json::to_string(value).expect("responses are structs and maps with string keys");
    let (mut line, mut in_string, mut escaped) = (String::with_capacity(json.len()), false, false);
    for character in json.chars() {
        if !in_string && character.is_ascii_whitespace() {
            continue;
        }
        if is_control(character) {
            // JSON itself escapes only the control characters below U+0020.
            for unit in character.encode_utf16(&mut [0; 2]) {
                let _ = write!(line, "\\u{unit:04x}");
            }
            continue;
        }
        line.push(character);
        in_string ^= character == '"' && !escaped;
        escaped = in_string && !escaped && character == '\\';
    }
    line
}

/// A table whose columns fit their widest cell. The first line is the header.
pub(crate) struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    pub(crate) fn new(header: &[&str]) -> Self {
        Self { rows: vec![header.iter().map(|&name| name.to_owned()).collect()] }
    }

    /// Adds a row, with control characters made safe for a terminal.
    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        self.rows.push(cells.into_iter().map(|cell| safe(&cell)).collect());
    }

    /// Adds a last column with one cell for each row, unless all are empty.
    pub(crate) fn optional_column(&mut self, name: &str, cells: Vec<String>) {
        if cells.iter().any(|cell| !cell.is_empty()) {
            for (row, cell) in self.rows.iter_mut().zip(std::iter::once(name.to_owned()).chain(cells)) {
                row.push(safe(&cell));
            }
        }
    }

    pub(crate) fn render(&self) -> String {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            self.rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max()
        };
        let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0)).collect();
        let mut text = String::new();
        for row in &self.rows {
            let mut line = String::new();
            for (cell, width) in row.iter().zip(&widths) {
                let _ = write!(line, "{cell:width$}  ");
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text.trim_end().to_owned()
    }
}

/// Formats one name and value per line, with control characters made safe for a terminal.
pub(crate) fn fields(pairs: &[(&str, String)]) -> String {
    let width = pairs.iter().map(|(name, _)| name.len()).max().unwrap_or(0);
    let lines = pairs.iter().filter(|(_, value)| !value.is_empty());
    lines.map(|(name, value)| format!("{name:width$}  {}", safe(value))).collect::<Vec<_>>().join("\n")
}

/// Returns the names and values of policies or job options for [`fields`], with durations as `--set` accepts them.
pub(crate) fn settings<T: Serialize>(value: &T) -> Vec<(String, String)> {
    let value = serde_json::to_value(value).expect("a struct can be written as JSON");
    value
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, value)| (name.clone(), setting(name, value)))
        .collect()
}

/// Formats one value of [`settings`].
pub(crate) fn setting(name: &str, value: &serde_json::Value) -> String {
    match value.as_str() {
        // The name of a queue or limit can look like a duration.
        Some(text) if name.starts_with("dead_letter") || name.starts_with("on_") || name == "limit" => {
            text.to_owned()
        }
        Some(text) => crate::value::duration(text).map_or_else(|_| text.to_owned(), duration),
        None => value.to_string(),
    }
}

/// Formats a duration exactly, in days, hours, minutes and seconds: `14d`, `1h 30m`, `1.5s`.
pub(crate) fn duration(length: Duration) -> String {
    let seconds = length.as_secs();
    if seconds < 60 {
        return crate::value::seconds(length);
    }
    let units = [
        (seconds / 86_400, "d"),
        (seconds / 3_600 % 24, "h"),
        (seconds / 60 % 60, "m"),
        (seconds % 60, "s"),
        (length.subsec_millis().into(), "ms"),
    ];
    let parts = units.iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count}{unit}"));
    parts.collect::<Vec<_>>().join(" ")
}

/// Formats a count with its noun: `1 message`, `2 messages`.
pub(crate) fn count_of(count: u64, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}

/// Formats a time with its distance from now.
pub(crate) fn when(time: SystemTime) -> String {
    let absolute = humantime::format_rfc3339_seconds(time);
    match time.duration_since(SystemTime::now()) {
        Ok(ahead) => format!("{absolute} (in {})", roughly(ahead)),
        Err(_) => format!("{absolute} ({})", ago(time)),
    }
}

/// Returns the age of a past time, such as `5m 3s ago`.
pub(crate) fn ago(time: SystemTime) -> String {
    format!("{} ago", roughly(time.elapsed().unwrap_or_default()))
}

/// Formats a duration in its two largest units.
fn roughly(duration: Duration) -> String {
    let whole = humantime::format_duration(Duration::from_secs(duration.as_secs())).to_string();
    whole.split(' ').take(2).collect::<Vec<_>>().join(" ")
}

/// The type of the event that the server shows in place of a damaged message.
pub(crate) const DAMAGED_TYPE: &str = "millpond.damaged";

/// Returns the start of an event's payload, on one line.
pub(crate) fn data_line(event: &Event) -> String {
    let text = match &event.data {
        None if event.kind == DAMAGED_TYPE => return "(the stored payload is damaged)".to_owned(),
        None => return String::new(),
        Some(Data::Url(url)) => return format!("(at {url})"),
        Some(Data::Bytes(bytes)) => return format!("({})", count_of(bytes.len() as u64, "byte")),
        Some(Data::Json(json)) => json.get(),
        Some(Data::Text(text)) => text,
    };
    abbreviated(text)
}

/// Returns the start of a text, on one line.
pub(crate) fn abbreviated(text: &str) -> String {
    abbreviated_to(text, DATA_SHOWN_CHARS)
}

pub(crate) fn abbreviated_to(text: &str, chars_max: usize) -> String {
    let mut shown: String = text.chars().take(chars_max).map(printable).collect();
    if text.chars().count() > chars_max {
        shown.push('…');
    }
    shown
}

/// Returns whether a character can control a terminal, or reorder or hide text. Besides the C0 and C1 controls and
/// the line separators, these are Unicode's invisible characters, except the variation selectors that emoji use.
fn is_control(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{ad}'
                | '\u{34f}'
                | '\u{61c}'
                | '\u{115f}'..='\u{1160}'
                | '\u{17b4}'..='\u{17b5}'
                | '\u{180b}'..='\u{180f}'
                | '\u{200b}'..='\u{200f}'
                | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}'
                | '\u{3164}'
                | '\u{feff}'
                | '\u{ffa0}'
                | '\u{fff0}'..='\u{fffb}'
                | '\u{13430}'..='\u{1343f}'
                | '\u{1bca0}'..='\u{1bca3}'
                | '\u{1d173}'..='\u{1d17a}'
                | '\u{e0000}'..='\u{e0fff}'
        )
}

/// Replaces a control character, because a terminal would interpret it and the text is untrusted.
fn printable(character: char) -> char {
    if is_control(character) { ' ' } else { character }
}

/// Like [`safe`], but keeps line breaks and tabs.
fn safe_lines(text: &str) -> String {
    text.chars().map(|own| if matches!(own, '\n' | '\t') { own } else { printable(own) }).collect()
}

/// Makes untrusted text safe for a terminal.
pub(crate) fn safe(text: &str) -> String {
    text.chars().map(printable).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(&["QUEUE", "READY"]);
        table.row(["mail".to_owned(), "7".to_owned()]);
        table.row(["ünvoices".to_owned(), String::new()]);
        assert_eq!(table.render(), "QUEUE     READY\nmail      7\nünvoices");
    }

    #[test]
    fn a_payload_is_shown_on_one_line_and_sanitized() {
        let event = Event::new("/s", "t").text("a\nb\u{1b}[2J");
        assert_eq!(data_line(&event), "a b [2J");
        let long = Event::new("/s", "t").text("x".repeat(61));
        assert_eq!(data_line(&long), format!("{}…", "x".repeat(60)));
        assert_eq!(data_line(&Event::new("/s", "t").bytes("image/png", [0])), "(1 byte)");
        assert_eq!(data_line(&Event::new("/s", "t")), "");
    }

    #[test]
    fn json_is_one_line_and_the_same_value() {
        let data = "{\r\n\t\"a \\\"\\\\\" : [ 1.00 , 1e400,\n 12345678901234567890123 ],\n\"\u{9b}2J\u{7f}\": \" \" }";
        let raw: Box<serde_json::value::RawValue> = serde_json::from_str(data).expect("JSON");
        let line = json_line(&serde_json::json!({ "data": "x" })).replace("\"x\"", &json_line(&raw));
        assert_eq!(line, r#"{"data":{"a \"\\":[1.00,1e400,12345678901234567890123],"\u009b2J\u007f":" "}}"#);
    }

    #[test]
    fn untrusted_text_is_sanitized_for_the_terminal() {
        assert_eq!(fields(&[("labels", "a=\u{1b}[2J\nb".to_owned())]), "labels  a= [2J b");
        let mut table = Table::new(&["QUEUE"]);
        table.row(["\u{9b}2J".to_owned()]);
        assert_eq!(table.render(), "QUEUE\n 2J");
    }

    #[test]
    fn bidirectional_and_invisible_characters_are_replaced_in_text_and_escaped_in_json() {
        for hidden in "\u{ad}\u{61c}\u{200b}\u{200f}\u{2028}\u{202e}\u{2066}\u{feff}\u{e0041}".chars() {
            let text = format!("a{hidden}b");
            assert_eq!([safe(&text), safe_lines(&text), abbreviated(&text)], ["a b"; 3]);
            let line = json_line(&text);
            assert!(line.is_ascii() && serde_json::from_str::<String>(&line).unwrap() == text, "{line}");
        }
        let visible = "Zoë\tשלום\n日本 ❤\u{fe0f}";
        assert_eq!(safe_lines(visible), visible);
    }

    #[test]
    fn settings_show_durations_in_a_form_that_parses() {
        for (api, shown) in [
            ("1209600s", "14d"),
            ("5400s", "1h 30m"),
            ("0s", "0s"),
            ("1.5s", "1.5s"),
            ("3.470s", "3.47s"),
            ("60.250s", "1m 250ms"),
        ] {
            let found = settings(&serde_json::json!({ "dead_letter": api, "retention": api }));
            assert_eq!([found[0].1.as_str(), found[1].1.as_str()], [api, shown]);
            assert_eq!(crate::value::duration(shown), crate::value::duration(api));
        }
    }

    #[test]
    fn durations_are_shown_in_their_two_largest_units() {
        assert_eq!(roughly(Duration::from_millis(90_061_500)), "1day 1h");
        assert_eq!(roughly(Duration::from_millis(400)), "0s");
    }
}
