//! Reads Python tracebacks, which all begin with the same line and name their exception at the end.

const HEADER: &str = "Traceback (most recent call last):";
const GROUP_HEADER_START: &str = "+ Exception Group ";
/// The margin of an outermost exception group. Those of its members are wider.
const GROUP_MARGIN: &str = "  | ";
/// The starts of the rules above a group's first member, and below each member.
const MEMBERS_START: &str = "+-+-";
const MEMBER_END: &str = "+---";
/// The starts of the lines below an exception that was only being handled, and below one that is a cause.
const AFTER_CONTEXT: &str = "\nDuring handling of the above exception";
const AFTER_CAUSE: &str = "The above exception was the direct cause";

/// Returns the start of a line that ends with the header of a traceback.
pub(super) fn before_header(line: &str) -> Option<&str> {
    line.strip_suffix(HEADER).map(|start| start.trim_end_matches(GROUP_HEADER_START))
}

/// Removes the end of an exception group's message, whose plural would separate related failures.
pub(super) fn without_member_count(line: &str) -> &str {
    let counted = line.strip_suffix(" sub-exception)").or_else(|| line.strip_suffix(" sub-exceptions)"));
    counted.and_then(|start| start.rsplit_once(" (")).map_or(line, |(message, _)| message)
}

/// Returns the line that names the last Python exception in a text, which may lack the start of the traceback.
#[must_use]
pub fn python_exception(text: &str) -> Option<&str> {
    let mut exception = None;
    let mut is_in_frames = false;
    for line in text.lines().map(|line| line.strip_prefix(GROUP_MARGIN).unwrap_or(line)) {
        if line.starts_with("  File \"") {
            is_in_frames = true;
        } else if is_in_frames && line.starts_with(|first: char| !first.is_whitespace()) {
            exception = Some(line);
            is_in_frames = false;
        }
    }
    // If the text was cut before its last exception, an earlier one would mislead.
    exception.filter(|_| !is_in_frames)
}

/// Returns the line that names the innermost cause of a traceback or an exception group, following `raise … from`
/// and each group's first member.
pub(super) fn python_cause(error: &str) -> Option<&str> {
    // Below any other first line, a traceback may be that of a handled error.
    let first = error.trim_start().lines().next()?.trim_end();
    if before_header(first).is_none() && without_member_count(first) == first {
        return None;
    }
    let mut exception = None;
    let mut is_in_frames = false;
    for line in error.rsplit(AFTER_CONTEXT).next()?.lines() {
        let rule = line.trim_start();
        let line = rule.strip_prefix("| ").unwrap_or(line);
        if line.starts_with(AFTER_CAUSE) || rule.starts_with(MEMBER_END) {
            return exception;
        }
        if line.ends_with(HEADER) || rule.starts_with(MEMBERS_START) {
            exception = None;
            is_in_frames = true;
        } else if is_in_frames && line.starts_with(|first: char| !first.is_whitespace()) {
            exception = Some(line);
            is_in_frames = false;
        }
    }
    None
}
