//! Checks that the lower modules of the server import only each other, so that none depends on the routes that use it.

use super::{Finding, SourceFile};

const LOWER: [&str; 12] = [
    "access",
    "error",
    "http",
    "metrics::http",
    "metrics::names",
    "metrics::text",
    "name",
    "operation",
    "pushes",
    "request",
    "shutdown",
    "text",
];

pub(super) fn check(file: &SourceFile, findings: &mut Vec<Finding>) {
    let path = file.path.display().to_string();
    if !path.strip_prefix("crates/server/src/").is_some_and(|module| is_lower(&module.replace('/', "::"))) {
        return;
    }
    for (index, line) in file.text.lines().enumerate() {
        if !line.split("crate::").skip(1).all(is_lower) {
            findings.push(Finding(format!(
                "{path}:{}: may import only from {}",
                index + 1,
                LOWER.join(", ")
            )));
        }
    }
}

fn is_lower(path: &str) -> bool {
    LOWER.iter().filter_map(|module| path.strip_prefix(module)).any(|rest| rest.starts_with([':', ';', '.']))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_upward_import_is_reported() {
        for (module, import, count) in [
            ("http/extract", "routes::router", 1),
            ("access", "app::App", 1),
            ("request", "metrics::Metrics", 1),
            ("access", "operation::Mount", 0),
            ("routes/router", "app::App", 0),
        ] {
            let path = format!("crates/server/src/{module}.rs").into();
            let mut findings = Vec::new();
            check(&SourceFile { path, text: format!("use crate::{import};") }, &mut findings);
            assert_eq!(findings.len(), count, "{module} imports {import}");
        }
    }
}
