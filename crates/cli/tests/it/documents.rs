//! The documentation matches the command line.

use std::collections::BTreeSet;
use std::path::Path;

use crate::process::{Ran, millpond, run};
use crate::schema;

/// Commands that print no JSON: four servers, a script and psql.
const WITHOUT_JSON: [&str; 7] = ["completions", "dashboard", "demo", "dev", "health", "pg shell", "serve"];

/// Returns every runnable command, with its words joined by spaces, and its help.
fn commands() -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut open = vec![Vec::<String>::new()];
    while let Some(words) = open.pop() {
        let help = Ran::of(run(millpond().args(&words).arg("--help"))).done();
        let below: Vec<String> = match help.split_once("\nCommands:\n") {
            None if words.is_empty() => grouped(&Ran::of(run(millpond().args(["help", "--all"]))).done()),
            None => Vec::new(),
            Some((_, rest)) => {
                let lines = rest.lines().take_while(|line| !line.is_empty());
                lines.filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect()
            }
        };
        // A family of commands that has options of its own also runs without a subcommand.
        if below.is_empty() || help.lines().any(|line| line.trim_start().starts_with("--json")) {
            found.push((words.join(" "), help));
        }
        for name in below.into_iter().filter(|name| name != "help") {
            let mut words = words.clone();
            words.push(name);
            open.push(words);
        }
    }
    found.sort();
    found
}

/// Returns the commands of the main help, which lists them under several headings.
fn grouped(help: &str) -> Vec<String> {
    let (groups, _) = help.split_once("\nOptions:\n").expect("options follow the commands");
    let rows = groups.lines().filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    rows.map(str::to_owned).collect()
}

#[test]
fn the_main_help_groups_commands_by_task() {
    let help = Ran::of(run(millpond().arg("--help"))).done();
    assert!(help.contains("\nRun tasks:\n  dev ") && help.contains("\nRun a server:\n  serve "), "{help}");
}

#[test]
fn the_help_command_prints_the_same_as_the_flag() {
    for words in [&[][..], &["send"], &["queue"], &["job", "send"]] {
        let by_flag = Ran::of(run(millpond().args(words).arg("--help"))).done();
        assert_eq!(Ran::of(run(millpond().arg("help").args(words))).done(), by_flag);
    }
    assert_eq!(Ran::of(run(millpond().args(["help", "nothing"]))).code, Some(2));
}

#[test]
fn every_command_has_its_schema_and_every_schema_its_command() {
    let names: BTreeSet<String> = commands()
        .into_iter()
        .map(|(name, _)| name)
        .filter(|name| !WITHOUT_JSON.contains(&name.as_str()))
        .map(|name| name.replace(' ', "-"))
        .collect();
    let files = std::fs::read_dir(schema::directory()).expect("the schemas");
    let schemas: BTreeSet<String> = files
        .filter_map(|file| Some(Path::new(&file.ok()?.file_name()).file_stem()?.to_str()?.to_owned()))
        .filter(|name| name != schema::DEFINITIONS)
        .collect();
    assert_eq!(names, schemas);
    // Compiling a schema resolves its references.
    for name in &names {
        schema::check(name, "");
    }
    for (name, help) in commands() {
        assert_eq!(help.contains("--json"), !WITHOUT_JSON.contains(&name.as_str()), "{name}");
    }
}

#[test]
fn every_command_has_an_example_in_its_help() {
    for (name, help) in commands() {
        assert!(help.contains(&format!("\nExamples:\n  millpond {name}")), "{help}");
    }
}

#[test]
fn exit_codes_are_documented() {
    let page = include_str!("../../../../docs/reference/cli.md");
    let table = page.split("## Exit codes").nth(1).expect("the section");
    let codes: Vec<&str> = table
        .lines()
        .filter_map(|line| line.strip_prefix("| ")?.split(' ').next())
        .filter(|code| code.parse::<u8>().is_ok())
        .collect();
    assert_eq!(codes, ["0", "1", "2", "3", "4", "130"]);
}
