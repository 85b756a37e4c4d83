//! Checks Rust files for a header, file and function length, bare to-do notes, and sleeps in tests.

use super::{Finding, SourceFile};

/// The maximum lines of a file, excluding its inline tests.
const FILE_LINES_MAX: usize = 800;
/// The maximum lines of a function.
const FUNCTION_LINES_MAX: usize = 70;
/// Files that are exempt from the length limit because they are tables.
const LONG_BY_NATURE: [&str; 0] = [];

pub(super) fn check(file: &SourceFile, findings: &mut Vec<Finding>) {
    let path = file.path.display().to_string();
    let mut report = |line: usize, what: &str| findings.push(Finding(format!("{path}:{line}: {what}")));
    let header = file.text.lines().find(|line| !line.trim().is_empty() && !line.starts_with("#!["));
    if !header.is_some_and(|line| line.starts_with("//!")) {
        report(1, "does not start with //!");
    }
    let production = file.text.lines().take_while(|line| *line != "#[cfg(test)]").count();
    if production > FILE_LINES_MAX && !LONG_BY_NATURE.contains(&path.as_str()) {
        report(1, &format!("has {production} lines, limit {FILE_LINES_MAX}"));
    }
    for (line, name, length) in functions(&file.text) {
        if length > FUNCTION_LINES_MAX {
            report(line, &format!("{name} has {length} lines, limit {FUNCTION_LINES_MAX}"));
        }
    }
    let note = ["TO", "DO"].concat();
    let sleeps = ["thread::", "sleep("].concat();
    let sleeps_async = ["time::", "sleep("].concat();
    for (index, text) in file.text.lines().enumerate() {
        if text.contains(&note) && !text.contains(&format!("{note}(#")) {
            report(index + 1, "a note to self without an issue number");
        }
        let tests = path.contains("/tests/") || index >= production;
        if tests && (text.contains(&sleeps) || text.contains(&sleeps_async)) {
            report(index + 1, "a test that sleeps: move a clock or use eventually()");
        }
    }
}

/// Lists the functions that have a body, with their first line, name and length. A function ends at the first closing
/// brace in its own column.
fn functions(text: &str) -> Vec<(usize, &str, usize)> {
    let lines: Vec<&str> = text.lines().collect();
    let column = |line: &str| line.len() - line.trim_start().len();
    let mut found = Vec::new();
    for (index, first) in lines.iter().enumerate() {
        let Some(name) = function_name(first) else { continue };
        let rest = &lines[index..];
        let signature_end = rest.iter().find(|line| line.ends_with(['{', '}', ';']));
        let has_body = signature_end.is_some_and(|line| line.ends_with('{'));
        let is_end = |line: &&str| column(line) == column(first) && line.trim_start().starts_with('}');
        if has_body && let Some(last) = rest.iter().position(is_end) {
            found.push((index + 1, name, last + 1));
        }
    }
    found
}

/// Returns the name of the function that starts on this line, whatever its visibility and qualifiers.
fn function_name(line: &str) -> Option<&str> {
    let mut line = line.trim_start();
    if line.starts_with("pub(") {
        line = line.split_once(") ")?.1;
    }
    let (qualifiers, rest) = line.split_once("fn ")?;
    let is_abi = |word: &str| word.starts_with('"') && word.ends_with('"');
    let is_qualifier =
        |word: &str| ["pub", "const", "async", "unsafe", "extern"].contains(&word) || is_abi(word);
    rest.split(['(', '<']).next().filter(|_| qualifiers.split_whitespace().all(is_qualifier))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(code: &str) -> Vec<String> {
        let file = SourceFile { path: "a.rs".into(), text: format!("//! A header.\n{code}") };
        let mut findings = Vec::new();
        check(&file, &mut findings);
        findings.into_iter().map(|Finding(text)| text).collect()
    }

    fn function(prefix: &str, length: usize) -> String {
        format!("{prefix}fn long<T>() {{\n{}}}\n", "    step();\n".repeat(length - 2))
    }

    #[test]
    fn the_length_limit_applies_to_every_kind_of_function() {
        for visibility in ["", "pub ", "pub(crate) ", "pub(super) ", "pub(in crate::job) "] {
            for qualifiers in ["", "async ", "const ", "unsafe ", "extern ", "const unsafe extern \"C\" "] {
                let prefix = format!("{visibility}{qualifiers}");
                assert!(findings(&function(&prefix, 70)).is_empty(), "{prefix}");
                assert_eq!(
                    findings(&function(&prefix, 71)),
                    ["a.rs:2: long has 71 lines, limit 70"],
                    "{prefix}"
                );
            }
        }
    }

    #[test]
    fn a_function_without_a_body_does_not_hide_the_next() {
        let before = "trait Store {\n    fn read(\n        &self,\n    );\n}\nfn empty() {}\n// fn old() {\n";
        let code = format!("{before}{}", function("", 71));
        assert_eq!(findings(&code), ["a.rs:9: long has 71 lines, limit 70"]);
    }
}
