//! One function of textual MIR: its locals, its basic blocks, and which locals are still read after a call.

use std::collections::{BTreeMap, BTreeSet};

use super::split_list;

pub(super) struct Function<'a> {
    pub(super) name: &'a str,
    types: BTreeMap<&'a str, &'a str>,
    /// The statements of each block. The last is its terminator.
    blocks: BTreeMap<&'a str, Vec<&'a str>>,
}

impl<'a> Function<'a> {
    pub(super) fn parse(lines: &'a [String]) -> Self {
        let header = lines.first().map_or("", String::as_str);
        let name =
            header.split_once("(_1: ").or(header.split_once("() -> ")).map_or(header, |(name, _)| name);
        let mut function = Self { name, types: BTreeMap::new(), blocks: BTreeMap::new() };
        let parameters = header[name.len()..].strip_prefix('(').and_then(|rest| rest.rsplit_once(") -> "));
        let parameters = split_list(parameters.map_or("", |(list, _)| list));
        function.types.extend(parameters.filter_map(|parameter| parameter.split_once(": ")));
        let mut block = None;
        for line in lines.iter().map(|line| line.trim()) {
            if line.starts_with("bb") && line.ends_with(": {") {
                block = words(line).next();
            } else if let Some((block, statement)) = block.zip(line.strip_suffix(';')) {
                // Comments describe debug information, which reads nothing.
                if !statement.starts_with("//") {
                    function.blocks.entry(block).or_default().push(statement);
                }
            } else if let Some((local, kind)) =
                line.strip_prefix("let ").and_then(|rest| rest.split_once(": "))
            {
                function.types.insert(local.trim_start_matches("mut "), kind.trim_end_matches(';'));
            }
        }
        function
    }

    pub(super) fn terminators(&self) -> impl Iterator<Item = &'a str> {
        self.blocks.values().filter_map(|statements| statements.last().copied())
    }

    pub(super) fn type_of(&self, local: &str) -> Option<&'a str> {
        self.types.get(local).copied()
    }

    /// Returns whether some path from `terminator` reads `local` before assigning it.
    pub(super) fn is_read_after(&self, terminator: &'a str, local: &str) -> bool {
        let mut pending: Vec<&str> = successors(terminator).collect();
        let mut visited = BTreeSet::new();
        while let Some(block) = pending.pop() {
            let Some(statements) = self.blocks.get(block).filter(|_| visited.insert(block)) else { continue };
            match statements.iter().find(|statement| words(statement).any(|word| word == local)) {
                Some(statement) if reads(statement, local) => return true,
                Some(_) => {}
                None => pending.extend(statements.last().into_iter().flat_map(|last| successors(last))),
            }
        }
        false
    }
}

/// Returns whether a statement that mentions `local` reads it, rather than replacing it or ending its storage.
fn reads(statement: &str, local: &str) -> bool {
    let assigned = statement.strip_prefix(local).and_then(|rest| rest.strip_prefix(" = "));
    !statement.starts_with("Storage") && words(assigned.unwrap_or(statement)).any(|word| word == local)
}

fn successors(terminator: &str) -> impl Iterator<Item = &str> {
    words(terminator.rsplit_once(" -> ").map_or("", |(_, targets)| targets))
        .filter(|word| word.starts_with("bb"))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|character: char| !character.is_alphanumeric() && character != '_')
}
