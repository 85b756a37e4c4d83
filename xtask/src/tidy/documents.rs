//! Checks that each document has one title, and that its links lead to files and headings that exist.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use pulldown_cmark::{Event, HeadingLevel, Options, Parser, Tag, TagEnd};

use super::{Finding, SourceFile};

pub(super) fn check(root: &Path, files: &[SourceFile], findings: &mut Vec<Finding>) {
    let documents: BTreeMap<&Path, Document> = files
        .iter()
        .filter(|file| file.path.extension().is_some_and(|extension| extension == "md"))
        .map(|file| (file.path.as_path(), Document::parse(&file.text)))
        .collect();
    for (path, document) in &documents {
        let mut report =
            |line, problem| findings.push(Finding(format!("{}:{line}: {problem}", path.display())));
        if document.titles != 1 {
            report(1, format!("has {} titles, wants one", document.titles));
        }
        for Link { line, target } in &document.links {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let linked = resolve(path, file);
            let page = documents.get(linked.as_path()).or_else(|| documents.get(&*linked.join("README.md")));
            if !root.join(&linked).exists() {
                report(*line, format!("link to {file} leads nowhere"));
            } else if !anchor.is_empty() && page.is_some_and(|page| !page.anchors.contains(anchor)) {
                report(*line, format!("link to {target} names no heading"));
            }
        }
    }
}

#[derive(Default)]
struct Document {
    titles: usize,
    anchors: BTreeSet<String>,
    /// The links and images that point into the repository.
    links: Vec<Link>,
}

struct Link {
    line: usize,
    target: String,
}

impl Document {
    fn parse(text: &str) -> Self {
        let mut document = Self::default();
        let mut heading = String::new();
        for (event, range) in Parser::new_ext(text, Options::ENABLE_TABLES).into_offset_iter() {
            match event {
                Event::Start(Tag::Heading { .. }) => heading.clear(),
                Event::Text(part) | Event::Code(part) => heading.push_str(&part),
                Event::End(TagEnd::Heading(level)) => {
                    document.titles += usize::from(level == HeadingLevel::H1);
                    document.add_anchor(&heading);
                }
                Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. })
                    if !dest_url.contains("://") && !dest_url.starts_with("mailto:") =>
                {
                    let line = text.bytes().take(range.start).filter(|byte| *byte == b'\n').count() + 1;
                    document.links.push(Link { line, target: dest_url.into_string() });
                }
                _ => {}
            }
        }
        document
    }

    /// Adds the anchor that GitHub gives a heading. A repeated one gets a number.
    fn add_anchor(&mut self, heading: &str) {
        let mut slug = heading.to_lowercase().replace(' ', "-");
        slug.retain(|character| character.is_alphanumeric() || matches!(character, '-' | '_'));
        let mut anchor = slug.clone();
        let mut repeats = 0;
        while !self.anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
}

/// Returns the path from the repository's root of a link's file, which is the linking document if it is empty.
fn resolve(document: &Path, file: &str) -> PathBuf {
    let mut path = document.to_path_buf();
    if !file.is_empty() {
        path.pop();
    }
    for component in Path::new(file).components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir if path.file_name().is_some() => _ = path.pop(),
            other => path.push(other),
        }
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: &str =
        "# Jobs\n## `job.step()`, and [more](#jobs)\n## Errors\n## Errors\n```sh\n# Comment\n```\n";

    fn findings_of(guide: &str) -> Vec<String> {
        let root = tempfile::tempdir().unwrap();
        let files = [("guides/run.md", guide), ("reference/README.md", TARGET)]
            .map(|(path, text)| SourceFile { path: path.into(), text: text.into() });
        for file in &files {
            let path = root.path().join(&file.path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, &file.text).unwrap();
        }
        let mut findings = Vec::new();
        check(root.path(), &files, &mut findings);
        findings.into_iter().map(|Finding(text)| text).collect()
    }

    #[test]
    fn links_to_existing_headings_pass() {
        let guide = "# Run\n[a](#run) [b](../reference/README.md#jobstep-and-more) [c](../reference/#errors-1)\n\
            [d](https://example.com/#none) `[e](none.md)`\n";
        assert_eq!(findings_of(guide), [""; 0]);
    }

    #[test]
    fn missing_files_and_headings_are_reported() {
        let guide = "# Run\n[a](#jobs)\n[b](../reference/README.md#comment)\n[c](../reference/#errors-2)\n\n\
            | Table |\n| --- |\n| ![d](none.png) |\n\n# Again\n";
        let expected = [
            "guides/run.md:1: has 2 titles, wants one",
            "guides/run.md:2: link to #jobs names no heading",
            "guides/run.md:3: link to ../reference/README.md#comment names no heading",
            "guides/run.md:4: link to ../reference/#errors-2 names no heading",
            "guides/run.md:8: link to none.png leads nowhere",
        ];
        assert_eq!(findings_of(guide), expected);
    }
}
