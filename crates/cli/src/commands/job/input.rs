//! Reads payloads from arguments, stdin and files.

use std::io::Read as _;
use std::path::Path;

use clap::Args;
use serde_json::value::{RawValue, to_raw_value};

use crate::exit::{Failure, Outcome};
use crate::output::notice;
use crate::records::{Layout, Records, without_position};

/// The maximum size of a command's input. It is validated in memory before anything is sent.
const INPUT_MIB_MAX: u64 = 256;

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
        Some("-") => read(Path::new("-")).await?,
        Some(text) => text.to_owned(),
        None => return Ok(None),
    };
    if let Some(error) = json(&text).err().filter(|_| text.trim_start().starts_with(['{', '['])) {
        notice(&format!("warning: the payload is sent as a string; {error}"));
    }
    Ok(Some(json_or_text(&text)))
}

/// Parses each record of a file; `-` is stdin.
pub(super) async fn records<T>(
    path: &Path,
    layout: Layout,
    parse: impl Fn(&str) -> Result<T, serde_json::Error>,
) -> Outcome<Vec<T>> {
    split(&read(path).await?, &name(path), layout, parse)
}

/// Parses each record of a text, which errors call `name`.
pub(super) fn split<T>(
    text: &str,
    name: &str,
    layout: Layout,
    parse: impl Fn(&str) -> Result<T, serde_json::Error>,
) -> Outcome<Vec<T>> {
    let invalid = |position: String, why: String| {
        Failure::usage(format!("cannot read {position} of {name}"), why)
            .advise("nothing was sent; correct it, then run it again")
    };
    let parsed = Records::new(text.as_bytes(), layout).map(|record| {
        let record =
            record.map_err(|error| invalid(format!("line {}", error.line), error.cause.to_string()))?;
        parse(&record.text).map_err(|error| invalid(record.position.to_string(), without_position(&error)))
    });
    parsed.collect()
}

async fn read(path: &Path) -> Outcome<String> {
    let (own, limit) = (path.to_owned(), INPUT_MIB_MAX << 20);
    // On another thread, so that Ctrl-C works meanwhile.
    let read = tokio::task::spawn_blocking(move || {
        let mut bytes = Vec::new();
        match own.to_str() {
            Some("-") => std::io::stdin().take(limit + 1).read_to_end(&mut bytes)?,
            _ => std::fs::File::open(own)?.take(limit + 1).read_to_end(&mut bytes)?,
        };
        if bytes.len() as u64 > limit {
            return Err(std::io::Error::other(format!("it is larger than {INPUT_MIB_MAX} MiB")));
        }
        millpond_server::text::read(bytes.as_slice())
    });
    let text = read.await.unwrap_or_else(|error| Err(error.into()));
    text.map_err(|error| Failure::usage(format!("cannot read {}", name(path)), error.to_string()))
}

pub(super) fn name(path: &Path) -> String {
    if path == Path::new("-") { "stdin".to_owned() } else { path.display().to_string() }
}
