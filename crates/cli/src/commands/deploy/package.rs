//! Inspects a JavaScript app's directory without running any of its code.

use std::path::Path;

use super::source::Source;

const CONFIG_EXTENSIONS: [&str; 6] = ["ts", "mts", "cts", "js", "mjs", "cjs"];

/// Returns whether `package.json` lists a dependency. An unreadable file lists none, since it is only a hint.
pub(super) fn depends_on(directory: &Path, package: &str) -> bool {
    let manifest = Source::new(directory, "package.json").value().ok().flatten().unwrap_or_default();
    ["dependencies", "devDependencies"].iter().any(|section| !manifest[section][package].is_null())
}

/// A tool's configuration program, such as `next.config.ts`.
#[derive(Debug)]
pub(super) struct ToolConfig {
    pub(super) name: String,
    text: String,
}

impl ToolConfig {
    /// Reads `TOOL.config.*`, if there is one.
    pub(super) fn read(directory: &Path, tool: &str) -> Option<Self> {
        CONFIG_EXTENSIONS.iter().find_map(|extension| {
            let name = format!("{tool}.config.{extension}");
            let text = Source::new(directory, &name).text().ok()??;
            Some(Self { name, text })
        })
    }

    /// Returns whether an identifier occurs outside of line comments.
    pub(super) fn mentions(&self, identifier: &str) -> bool {
        let code = self.text.lines().filter(|line| !line.trim_start().starts_with("//"));
        let mut words = code.flat_map(|line| line.split(|character: char| !character.is_alphanumeric()));
        words.any(|word| word == identifier)
    }
}
