//! Reads payloads from arguments, stdin and files.

use std::io::BufRead;

use clap::Args;
use serde_json::value::{RawValue, to_raw_value};

use crate::exit::{Failure, Outcome};
use crate::output::notice;
use crate::reading;
use crate::records::{Cause, Record, Records, Unreadable, warn_of_empty};

#[derive(Debug, Args)]
pub(crate) struct Payload {
    /// Payload, sent as JSON if it parses and as a JSON string otherwise; - reads it from stdin
    #[arg(allow_negative_numbers = true)]
    pub(super) data: Option<String>,
}

impl Payload {
    pub(crate) async fn read(&self) -> Outcome<Option<Box<RawValue>>> {
        payload(self.data.as_deref()).await
    }
}

/// Returns `text` if it is JSON, and otherwise a JSON string that contains it.
pub(super) fn json_or_text(text: &str) -> Box<RawValue> {
    serde_json::from_str(text).unwrap_or_else(|_| to_raw_value(text).expect("a string is valid JSON"))
}

/// Parses an argument that must be JSON.
pub(super) fn json(text: &str) -> Result<Box<RawValue>, String> {
    serde_json::from_str(text).map_err(|error| format!("expected JSON: {error}"))
}

/// Returns the payload that an argument gives; `-` reads it from stdin.
pub(crate) async fn payload(argument: Option<&str>) -> Outcome<Option<Box<RawValue>>> {
    let text = match argument {
        Some("-") => reading::stdin_text().await?,
        Some(text) => text.to_owned(),
        None => return Ok(None),
    };
    if let Some(error) = json(&text).err().filter(|_| text.trim_start().starts_with(['{', '['])) {
        notice(&format!("warning: the payload is sent as a string; {error}"));
    }
    Ok(Some(json_or_text(&text)))
}

/// Iterates over the records of an input, which errors call `name`, and warns if it has none.
pub(super) fn checked<R: BufRead>(records: Records<R>, name: &str) -> impl Iterator<Item = Outcome<Record>> {
    let mut records = records.peekable();
    if records.peek().is_none() {
        warn_of_empty(name);
    }
    records.map(move |record| {
        record.map_err(|Unreadable { line, cause }| match cause {
            Cause::Io(error) => reading::unreadable(name, &error),
            cause => invalid(&format!("line {line}"), name, cause.to_string()),
        })
    })
}

/// Returns the failure for an invalid record. Inputs are validated before anything is sent.
pub(super) fn invalid(position: &str, name: &str, why: String) -> Failure {
    Failure::usage(format!("cannot read {position} of {name}"), why)
        .advise("nothing was sent; correct it, then run it again")
}
