//! Reads a project configuration file and reports errors with their location in it.

use std::path::{Path, PathBuf};

use serde_json::{Map, Value};

use crate::exit::{Failure, Outcome};

/// The maximum size of a configuration file.
const BYTES_MAX: u64 = 1 << 20;

/// A configuration file.
#[derive(Clone, Debug)]
pub(super) struct Source {
    path: PathBuf,
}

impl Source {
    pub(super) fn new(directory: &Path, name: &str) -> Self {
        Self::at(directory.join(name))
    }

    pub(super) fn at(path: PathBuf) -> Self {
        Self { path }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the file's name without its directory.
    pub(super) fn name(&self) -> String {
        self.path.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Parses the file, if it exists: as TOML if it has that extension, otherwise as JSON.
    pub(super) fn value(&self) -> Outcome<Option<Value>> {
        let Some(text) = self.text()? else { return Ok(None) };
        let parsed = match self.path.extension().is_some_and(|extension| extension == "toml") {
            true => toml::from_str(&text).map_err(|error| {
                let before = error.span().and_then(|span| text.get(..span.start));
                let line = before.map(|text| format!("line {}: ", text.matches('\n').count() + 1));
                format!("{}{}", line.unwrap_or_default(), error.message())
            }),
            false => serde_json::from_str(&text).map_err(|error| invalid_json(&text, &error)),
        };
        parsed.map(Some).map_err(|why| self.unreadable(&why))
    }

    /// Returns the file's contents, if it exists.
    pub(super) fn text(&self) -> Outcome<Option<String>> {
        if !self.path.try_exists().map_err(|error| self.unreadable(&error.to_string()))? {
            return Ok(None);
        }
        let read = std::fs::metadata(&self.path).and_then(|metadata| {
            if metadata.len() > BYTES_MAX {
                return Err(std::io::Error::other(format!(
                    "has {} bytes, limit {BYTES_MAX}",
                    metadata.len()
                )));
            }
            millpond_server::text::read(std::fs::read(&self.path)?.as_slice())
        });
        let text = read.map_err(|error| self.unreadable(&error.to_string()))?;
        if text.contains('\0') {
            let why = "contains zero bytes, like UTF-32 or UTF-16 without a byte order mark";
            return Err(self.unreadable(why).advise("save it as UTF-8"));
        }
        Ok(Some(text))
    }

    /// Returns an error about the file as a whole.
    fn unreadable(&self, why: &str) -> Failure {
        Failure::usage(format!("cannot read {}", self.path.display()), why)
    }

    /// Returns an error about a location in the file. `why` completes a sentence about it.
    pub(super) fn refuse(&self, place: &str, why: impl AsRef<str>) -> Failure {
        let why = format!("{place} {}", why.as_ref());
        Failure::usage(format!("cannot use {}", self.path.display()), why)
    }

    /// Returns the value at `place` as an object.
    pub(super) fn object<'a>(&self, place: &str, value: &'a Value) -> Outcome<&'a Map<String, Value>> {
        value.as_object().ok_or_else(|| self.wrong_kind(place, value, "an object"))
    }

    /// Returns the value at `place` as an array.
    pub(super) fn list<'a>(&self, place: &str, value: &'a Value) -> Outcome<&'a [Value]> {
        value.as_array().map(Vec::as_slice).ok_or_else(|| self.wrong_kind(place, value, "a list"))
    }

    /// Returns a required, non-empty string field.
    pub(super) fn text_of<'a>(
        &self,
        place: &str,
        fields: &'a Map<String, Value>,
        name: &str,
    ) -> Outcome<&'a str> {
        match fields.get(name) {
            None => Err(self.refuse(place, format!("has no {name}"))),
            Some(Value::String(text)) if !text.is_empty() => Ok(text),
            Some(other) => Err(self.wrong_kind(&format!("{place}.{name}"), other, "a non-empty string")),
        }
    }

    /// Rejects unknown fields.
    pub(super) fn only(&self, place: &str, fields: &Map<String, Value>, known: &[&str]) -> Outcome<()> {
        match fields.keys().find(|name| !known.contains(&name.as_str())) {
            None => Ok(()),
            Some(name) => {
                let failure = self.refuse(place, format!("has the unknown key {name}"));
                Err(failure.advise(format!("correct or remove it; valid keys are {}", known.join(", "))))
            }
        }
    }

    fn wrong_kind(&self, place: &str, value: &Value, expected: &str) -> Failure {
        let found = match value {
            Value::Null => "null",
            Value::Bool(_) => "a boolean",
            Value::Number(_) => "a number",
            Value::String(text) if text.is_empty() => "an empty string",
            Value::String(_) => "a string",
            Value::Array(_) => "a list",
            Value::Object(_) => "an object",
        };
        self.refuse(place, format!("is {found}, expected {expected}"))
    }
}

fn invalid_json(text: &str, error: &serde_json::Error) -> String {
    let line = text.lines().nth(error.line().saturating_sub(1)).unwrap_or_default();
    let rest = line.get(error.column().saturating_sub(1)..).unwrap_or_default();
    match rest.starts_with("//") || rest.starts_with("/*") {
        true => format!("line {} has a comment, which JSON does not allow", error.line()),
        false => format!("invalid JSON: {error}"),
    }
}
