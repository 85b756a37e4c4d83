//! Summarizes Python tracebacks, which all begin with the same line and name their exception at the end.

use std::borrow::Cow;

use super::first_line;

const HEADERS: [&str; 2] =
    ["Traceback (most recent call last):", "+ Exception Group Traceback (most recent call last):"];
/// The margin of an outermost exception group. Those of its members are wider.
const GROUP_MARGIN: &str = "  | ";

/// Returns an error whose first line summarizes it, by putting the exception before a Python traceback.
#[must_use]
pub fn with_summary(error: &str) -> Cow<'_, str> {
    let is_traceback = HEADERS.iter().any(|header| error.trim_start().starts_with(header));
    let exception = is_traceback.then(|| python_exception(error)).flatten();
    exception.map_or(error.into(), |line| format!("{}\n{error}", first_line(line)).into())
}

/// Returns the line that names the last Python exception in a text, which may lack the start of the traceback.
#[must_use]
pub fn python_exception(text: &str) -> Option<&str> {
    let (mut exception, mut is_in_frames) = (None, false);
    for line in text.lines().map(|line| line.strip_prefix(GROUP_MARGIN).unwrap_or(line)) {
        if line.starts_with("  File \"") {
            is_in_frames = true;
        } else if is_in_frames && line.starts_with(|first: char| !first.is_whitespace()) {
            (exception, is_in_frames) = (Some(line), false);
        }
    }
    // If the text was cut before its last exception, an earlier one would mislead.
    exception.filter(|_| !is_in_frames)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evidence::SUMMARY_BYTES_MAX;

    const FRAMES: &str = "Traceback (most recent call last):\n  File \"a.py\", line 1\n    f()\n";
    const GROUP: &str = r#"  + Exception Group Traceback (most recent call last):
  |   File "a.py", line 4, in <module>
  | ExceptionGroup: tasks (1 sub-exception)
  +-+---------------- 1 ----------------
    | Traceback (most recent call last):
    |   File "a.py", line 2, in f
    | TypeError: t
    +------------------------------------
"#;

    #[test]
    fn a_traceback_is_headed_by_its_last_exception() {
        let first = format!("{FRAMES}KeyError: 'to'\n");
        let chained = format!("{first}\nDuring handling, another occurred:\n\n{FRAMES}OSError: no\nroute\n");
        let long = "x".repeat(1_000);
        for (traceback, heading) in [
            (&*format!("{FRAMES}{long}"), &long[..SUMMARY_BYTES_MAX]),
            (&*first, "KeyError: 'to'"),
            (&chained, "OSError: no"),
            (GROUP, "ExceptionGroup: tasks (1 sub-exception)"),
        ] {
            assert_eq!(with_summary(traceback), format!("{heading}\n{traceback}"));
        }
    }

    #[test]
    fn an_error_that_has_a_summary_or_no_exception_is_unchanged() {
        let cut = format!("{FRAMES}KeyError: 'to'\n\n{FRAMES}");
        for error in [&format!("exit code 1\n{FRAMES}KeyError: 'to'"), &*cut, "no route"] {
            assert_eq!(with_summary(error), error);
        }
    }
}
