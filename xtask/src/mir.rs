//! Finds closure calls that rustc 1.77 to at least 1.95 miscompiles in optimised builds (rust-lang/rust#155241).
//!
//! A closure takes its arguments as one tuple, and may modify or drop a large argument in place. The optimiser
//! nevertheless shares one tuple between calls whose arguments are equal, so a later call sees what an earlier one left.
//! To fix a finding, pass the argument by reference or call a function instead of a closure.

mod function;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::process::ExitCode;

use function::Function;

const TRAITS: [&str; 3] = ["Fn<", "FnMut<", "FnOnce<"];
const METHODS: [&str; 4] = [">::call(", ">::call_mut(", ">::call_once(", ">::async_call"];
const SCALARS: [&str; 19] = [
    "()",
    "!",
    "bool",
    "char",
    "f32",
    "f64",
    "i8",
    "i16",
    "i32",
    "i64",
    "i128",
    "isize",
    "u8",
    "u16",
    "u32",
    "u64",
    "u128",
    "usize",
    "std::time::Duration",
];
/// Types of dependencies that are shared between calls, and were checked to be at most 16 bytes: chrono's date, the
/// table entries of unicode-normalization, and the state ID of regex-automata.
const SMALL_TYPES: [&str; 3] = ["naive::date::NaiveDate", "KV", "util::primitives::StateID"];

/// Scans files written by `rustc --emit=mir`, and prints each suspect call.
pub(crate) fn run(paths: &[String]) -> ExitCode {
    let mut total = Scan::default();
    for path in paths {
        let scan = match File::open(path).and_then(|file| scan(BufReader::new(file))) {
            Ok(scan) => scan,
            Err(error) => {
                eprintln!("{path}: {error}");
                return ExitCode::from(2);
            }
        };
        for finding in &scan.findings {
            println!("{path}: {finding}");
        }
        total.calls += scan.calls;
        total.findings.extend(scan.findings);
    }
    println!("{} files, {} closure calls, {} findings", paths.len(), total.calls, total.findings.len());
    // No calls at all means that the format of MIR has changed.
    if total.calls > 0 && total.findings.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

#[derive(Default)]
struct Scan {
    calls: usize,
    findings: Vec<String>,
}

fn scan(mir: impl BufRead) -> io::Result<Scan> {
    let (mut scan, mut lines) = (Scan::default(), Vec::new());
    for line in mir.lines() {
        let line = line?;
        if line == "}" {
            scan_function(&Function::parse(&lines), &mut scan);
            lines.clear();
        } else if !lines.is_empty() || line.starts_with("fn ") {
            lines.push(line);
        }
    }
    Ok(scan)
}

fn scan_function(function: &Function<'_>, scan: &mut Scan) {
    for terminator in function.terminators() {
        let Some(tuple) = argument_tuple(terminator) else { continue };
        scan.calls += 1;
        // The optimiser makes a tuple a constant only if it fits in registers.
        let Some(("copy" | "move", place)) = tuple.split_once(' ') else { continue };
        let (types, is_shared) = match function.type_of(place) {
            Some(types) => (types, function.is_read_after(terminator, place)),
            // Such as a field or a dereference, whose owner may still use it.
            None => (place, true),
        };
        if is_shared && !elements(types).all(is_in_registers) {
            scan.findings.push(format!("{} shares the closure arguments {types}", function.name));
        }
    }
}

/// Returns the second operand of a closure call, such as `copy _7`.
fn argument_tuple(terminator: &str) -> Option<&str> {
    let (callee, _) = METHODS.iter().find_map(|method| terminator.split_once(method))?;
    if !TRAITS.iter().any(|name| callee.contains(name)) {
        return None;
    }
    let (operands, _) = terminator[callee.len()..].split_once('(')?.1.rsplit_once(") -> ")?;
    split_list(operands).nth(1)
}

/// Returns the element types of a tuple type. Anything else is one element.
fn elements(types: &str) -> impl Iterator<Item = &str> {
    split_list(types.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')).unwrap_or(types))
}

/// Splits at the commas outside brackets.
fn split_list(list: &str) -> impl Iterator<Item = &str> {
    let (mut depth, mut previous) = (0, ' ');
    let items = list.split(move |character| {
        match character {
            '(' | '<' | '[' | '{' => depth += 1,
            '>' if previous == '-' => {}
            ')' | '>' | ']' | '}' => depth -= 1,
            _ => {}
        }
        previous = character;
        character == ',' && depth == 0
    });
    items.map(str::trim).filter(|item| !item.is_empty())
}

/// Returns whether the callee gets its own copy. MIR does not show sizes, so every other type counts as large.
fn is_in_registers(name: &str) -> bool {
    name.starts_with(['&', '*']) || SCALARS.contains(&name) || SMALL_TYPES.contains(&name)
}
