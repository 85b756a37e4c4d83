//! Summarizes an error in one line: its first meaningful line, its code and its innermost cause.
//!
//! Invariant: summarizing is idempotent, because a client, a job's rules and the history may each do it.

use std::borrow::Cow;

use serde_json::{Deserializer, Value};

use super::traceback::{before_header, python_cause, python_exception, without_member_count};
use super::{SUMMARY_BYTES_MAX, first_line, truncated};

/// Starts each cause in an error's text, the outermost first.
pub(super) const CAUSE_LINE: &str = "\nCaused by: ";
/// Starts the code of the error or cause above it.
pub(super) const CODE_LINE: &str = "\nCode: ";
const CAUSE_MARK: &str = " (caused by ";
const CODE_MARK: &str = " [code ";
const CODE_BYTES_MAX: usize = 40;
/// The shares of an error and its cause in a summary that cannot hold all of both.
const OWN_BYTES: usize = 72;
const CAUSE_BYTES: usize = SUMMARY_BYTES_MAX - OWN_BYTES - CAUSE_MARK.len() - ")".len();
/// A generous average, by which a limit in bytes becomes one in words.
const WORD_BYTES: usize = 8;

const _: () = assert!(CODE_MARK.len() + CODE_BYTES_MAX < OWN_BYTES && OWN_BYTES < CAUSE_BYTES);

/// Returns an error whose first line summarizes it.
#[must_use]
pub fn with_summary(error: &str) -> Cow<'_, str> {
    summary(error).map_or(error.into(), |summary| headed(&summary, error).into())
}

/// Puts a summary before an error, or in place of a first line that it merely extends.
pub(super) fn headed(summary: &str, error: &str) -> String {
    let (first, rest) = error.trim_start().split_once('\n').unwrap_or((error, ""));
    format!("{summary}\n{}", if summary.starts_with(first.trim_end()) { rest } else { error })
}

/// Returns an error's summary, unless its first line already is one.
pub(super) fn summary(error: &str) -> Option<String> {
    let first = first_line(error);
    if first.contains(CAUSE_MARK) || first.contains(CODE_MARK) {
        return None;
    }
    let outermost = error.split(CAUSE_LINE).next().unwrap_or_default();
    let own = Part::of(outermost);
    let cause = error.rsplit_once(CAUSE_LINE).map(|(_, cause)| cause).or_else(|| python_cause(outermost));
    let summary = match cause.map(Part::of) {
        Some(cause) if own.quotes(&cause) => {
            Part { code: own.code.or(cause.code), line: own.line }.within(SUMMARY_BYTES_MAX)
        }
        Some(cause) => own.caused_by(&cause),
        None => own.within(SUMMARY_BYTES_MAX),
    };
    (summary != first).then_some(summary)
}

/// Returns whether a text is short enough to be a code, and is one word.
pub(super) fn is_code(text: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    (1..=CODE_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_legal)
}

/// An error or one of its causes.
struct Part<'a> {
    line: String,
    code: Option<&'a str>,
}

impl<'a> Part<'a> {
    fn of(text: &'a str) -> Self {
        let code = text.rsplit_once(CODE_LINE).map(|(_, rest)| first_line(rest));
        Self { line: headline(text), code: code.filter(|code| is_code(code)) }
    }

    /// Returns whether it already has the message of its cause, as many wrappers do.
    fn quotes(&self, cause: &Part<'_>) -> bool {
        self.line.contains(cause.line.split_once(": ").map_or(cause.line.as_str(), |(_, message)| message))
    }

    fn caused_by(&self, cause: &Part<'_>) -> String {
        let join = |own_bytes, cause_bytes| {
            format!("{}{CAUSE_MARK}{})", named(&self.within(own_bytes)), cause.within(cause_bytes))
        };
        let whole = join(SUMMARY_BYTES_MAX, SUMMARY_BYTES_MAX);
        if whole.len() <= SUMMARY_BYTES_MAX { whole } else { join(OWN_BYTES - ":".len(), CAUSE_BYTES) }
    }

    /// Returns its line and code in at most `bytes`.
    fn within(&self, bytes: usize) -> String {
        let line = shortened(&self.line, bytes);
        // Grouping masks a word with a digit unless it is marked as a code.
        let is_shown = |code: &str| line.contains(code) && !code.contains(|own: char| own.is_ascii_digit());
        let Some(code) = self.code.filter(|code| !is_shown(code)) else { return line.to_owned() };
        let suffix = format!("{CODE_MARK}{code}]");
        format!("{}{suffix}", shortened(&named(&self.line), bytes - suffix.len()))
    }
}

/// Ends a bare name with a colon, up to which clients read an exception's class.
fn named(line: &str) -> String {
    if line.contains([':', ' ']) { line.to_owned() } else { format!("{line}:") }
}

/// Cuts a long line after a fixed number of words, so that the length of an ID in it does not move the cut.
fn shortened(line: &str, bytes: usize) -> &str {
    let space = line.match_indices(' ').nth(bytes / WORD_BYTES).filter(|_| line.len() > bytes);
    truncated(line, space.map_or(bytes, |(end, _)| end.min(bytes))).trim_end()
}

/// Returns the first line of an error, completed from the later ones if it only introduces them.
pub(super) fn headline(error: &str) -> String {
    let error = error.trim_start();
    let first = error.lines().next().unwrap_or_default().trim_end();
    let completed = if let Some(name) = before_header(first) {
        python_exception(error).map(|exception| format!("{name}{exception}"))
    } else if let Some(name) = first.strip_suffix(['[', '{']) {
        // Only the first item of a list is parsed, because the others may have been cut.
        let json = &error[if first.ends_with('[') { first.len() } else { name.len() }..];
        json_message(json).or_else(|| next_line(error)).map(|message| format!("{name}{message}"))
    } else if first.ends_with(':') || prisma_call(first).is_some() {
        prisma_headline(error).or_else(|| next_line(error).map(|message| format!("{first} {message}")))
    } else {
        None
    };
    without_member_count(first_line(completed.as_deref().unwrap_or(first))).to_owned()
}

/// Iterates over the lines of an error's message, which end at its stack or its code.
fn message_lines(error: &str) -> impl Iterator<Item = &str> {
    let is_frame = |line: &str| line.starts_with(char::is_whitespace) && line.trim_start().starts_with("at ");
    error.lines().take_while(move |line| {
        !is_frame(line) && !line.starts_with(CODE_LINE.trim_start()) && before_header(line).is_none()
    })
}

/// Returns the first line after the heading that has words and is not another introduction.
fn next_line(error: &str) -> Option<String> {
    let mut lines = message_lines(error).skip(1).map(str::trim);
    let found = lines.find(|line| line.contains(char::is_alphabetic) && !line.ends_with([':', '[', '{']));
    found.map(str::to_owned)
}

/// Returns the `message` of the JSON object that starts a text, after its `path` if it has one, as zod's issues do.
fn json_message(text: &str) -> Option<String> {
    let object = Deserializer::from_str(text).into_iter::<Value>().next()?.ok()?;
    let message = object.get("message")?.as_str()?;
    // Indexes are left out, because they differ between related failures.
    let path: Vec<_> = object
        .get("path")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .collect();
    Some(if path.is_empty() { message.to_owned() } else { format!("{}: {message}", path.join(".")) })
}

/// Splits the line that starts a message of Prisma into the text before it, and the call that failed.
fn prisma_call(line: &str) -> Option<(&str, &str)> {
    let quoted = line.strip_suffix("` invocation:").or_else(|| line.strip_suffix("` invocation in"))?;
    quoted.split_once("Invalid `")
}

/// Returns Prisma's call and reason. Between them it prints the location, the source and the arguments.
fn prisma_headline(error: &str) -> Option<String> {
    let mut lines = message_lines(error).map(str::trim_end).filter(|line| !line.is_empty());
    let first = lines.next()?;
    let (name, invocation) = match prisma_call(first) {
        Some((name, _)) => (name.to_owned(), first),
        None => (format!("{first} "), lines.next()?),
    };
    let (_, call) = prisma_call(invocation)?;
    let mut reasons = lines.skip(usize::from(invocation.ends_with(" in")));
    let reason = reasons.find(|line| line.starts_with(char::is_alphabetic) && !line.ends_with(':'))?;
    Some(format!("{name}{call}: {reason}"))
}

#[cfg(test)]
mod tests;
