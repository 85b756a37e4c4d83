//! Reads payloads from arguments, stdin and files.

use std::io::Read as _;
use std::path::Path;

use clap::Args;
use serde_json::value::{RawValue, to_raw_value};

use crate::exit::{Failure, Outcome};
use crate::output::tell;

/// The most input that a command reads. It is validated in memory before anything is sent.
const INPUT_MIB_MAX: u64 = 256;

#[derive(Debug, Args)]
pub(crate) struct Payload {
    /// Payload, sent as JSON if it parses and as a JSON string otherwise; - reads it from stdin
    #[arg(allow_negative_numbers = true)]
    data: Option<String>,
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
        tell(&format!("warning: the payload is sent as a string; {error}"));
    }
    Ok(Some(json_or_text(&text)))
}

/// Parses each line of a JSON Lines file that is not blank; `-` is stdin.
pub(super) async fn lines<T>(
    path: &Path,
    parse: impl Fn(&str) -> Result<T, serde_json::Error>,
) -> Outcome<Vec<T>> {
    let text = read(path).await?;
    let invalid = |index: usize, error: serde_json::Error| {
        // The parser sees one line at a time, so its own line number is always 1.
        let why = error.to_string().replace(" at line 1 column ", " at column ");
        Failure::usage(format!("cannot read line {} of {}", index + 1, name(path)), why)
            .advise("write each job on one line, not in an array; nothing was sent")
    };
    let lines = text.lines().enumerate().filter(|(_, line)| !line.trim().is_empty());
    lines.map(|(index, line)| parse(line).map_err(|error| invalid(index, error))).collect()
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
        String::from_utf8(bytes).map_err(std::io::Error::other)
    });
    let text = read.await.unwrap_or_else(|error| Err(error.into()));
    let text =
        text.map_err(|error| Failure::usage(format!("cannot read {}", name(path)), error.to_string()))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

fn name(path: &Path) -> String {
    if path == Path::new("-") { "stdin".to_owned() } else { path.display().to_string() }
}
