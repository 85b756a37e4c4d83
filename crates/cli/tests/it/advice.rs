//! Follows the advice of `millpond why`: each row of `advice.toml` causes a reason, and every command that is then
//! printed must work as printed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use millpond_test_wait::eventually;
use serde::Deserialize;
use serde_json::Value;

use crate::process::{Ran, Server, binary, run};

#[derive(Deserialize)]
struct Table {
    prelude: String,
    rows: Vec<Row>,
}

/// A situation and what its advice achieves. Commands are named by their first words after `millpond`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Row {
    kind: String,
    reason: String,
    /// The reason that `why` reports, if the row is about evidence beside it.
    beside: Option<String>,
    /// A script that runs before the server is stopped and the payloads `PAYLOAD-TO-DAMAGE` are damaged.
    before: Option<String>,
    /// The script that causes the reason. It may set `ID`, which fills in `JOB` and `MESSAGE_ID`, and `OTHER`.
    setup: String,
    /// The handler of a job worker that runs meanwhile.
    worker: Option<String>,
    /// The arguments of `why`, unless they follow from `kind`.
    subject: Option<String>,
    /// Text that the advice must contain.
    says: String,
    /// Commands that only inspect, each with the culprit that its output must contain.
    shows: BTreeMap<String, String>,
    /// Commands after each of which the reason must go away.
    clears: Vec<String>,
    /// Commands that `why` must no longer advise after they have run.
    removes: Vec<String>,
}

/// One copy of a row's situation, since each remedy needs its own.
struct Case<'a> {
    row: &'a Row,
    remedy: Option<&'a String>,
    name: String,
    id: String,
    other: String,
}

/// A server, and the directory in which scripts run.
struct Stage<'a> {
    server: Server,
    directory: &'a Path,
    prelude: &'a str,
}

/// A command that runs until it is dropped.
struct Worker(Child);

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn every_command_that_why_advises_works() {
    let Table { prelude, rows } = toml::from_str(include_str!("advice.toml")).unwrap();
    let mut cases = cases(&rows);
    let temporary = tempfile::tempdir().unwrap();
    let directory = temporary.path();
    fs::create_dir(directory.join("bin")).unwrap();
    std::os::unix::fs::symlink(binary(), directory.join("bin/millpond")).unwrap();
    let start =
        |data: &str| Stage { server: Server::start(&directory.join(data)), directory, prelude: &prelude };

    let stage = start("stopped");
    for case in &cases {
        if let Some(script) = &case.row.before {
            stage.succeed(case, script);
        }
    }
    stage.server.signal(libc::SIGTERM);
    assert!(stage.server.ended().0.success());
    damage(&directory.join("stopped"));
    assert!(run(Command::new("cp").args(["-R", "stopped", "data"]).current_dir(directory)).status.success());

    let stage = start("data");
    for case in &mut cases {
        let printed = stage.succeed(case, &format!("{{ {}\n}} >&2; echo \"$ID $OTHER\"", case.row.setup));
        let (id, other) = printed.trim_end_matches('\n').split_once(' ').unwrap();
        (case.id, case.other) = (id.to_owned(), other.to_owned());
    }
    // The first rows wait for a timeout, which has passed by the time that the others are done.
    cases.iter().rev().for_each(|case| stage.follow(case));
}

fn cases(rows: &[Row]) -> Vec<Case<'_>> {
    let mut cases = Vec::new();
    for row in rows {
        let remedies: Vec<_> = row.clears.iter().chain(&row.removes).collect();
        for index in 0..remedies.len().max(1) {
            let (remedy, name) = (remedies.get(index).copied(), format!("q{}", cases.len()));
            cases.push(Case { row, remedy, name, id: String::new(), other: String::new() });
        }
    }
    cases
}

fn damage(directory: &Path) {
    const PAYLOAD: &[u8] = b"PAYLOAD-TO-DAMAGE";
    let entries = walkdir::WalkDir::new(directory).into_iter().map(Result::unwrap);
    for file in entries.filter(|entry| entry.file_type().is_file()) {
        let mut bytes = fs::read(file.path()).unwrap();
        while let Some(start) = bytes.windows(PAYLOAD.len()).position(|window| window == PAYLOAD) {
            bytes[start] = b'p';
        }
        fs::write(file.path(), bytes).unwrap();
    }
}

impl Stage<'_> {
    fn follow(&self, case: &Case<'_>) {
        let row = case.row;
        let subject = match (&row.subject, row.kind.as_str()) {
            (Some(subject), _) => subject.as_str(),
            (None, "group") => "$G",
            (None, "message") => "$Q $ID",
            (None, _) => "$Q",
        };
        let why = || self.succeed(case, &format!("millpond why {subject}"));
        let has_reason = || {
            let answer = self.succeed(case, &format!("millpond why {subject} --json"));
            answer.parse::<Value>().unwrap()["reason"] == *row.beside.as_ref().unwrap_or(&row.reason)
        };
        let _worker = row.worker.as_ref().map(|own| self.spawn(case, &format!("job work $Q --exec '{own}'")));
        eventually(&format!("the reason appears: {row:?}"), has_reason);
        let text = eventually(&format!("the advice appears: {row:?}"), || {
            Some(why()).filter(|text| text.contains(&row.says))
        });
        let commands = advised(&text, row);

        for (name, culprit) in &row.shows {
            let ran = self.run(case, &format!("millpond {}", commands[name]));
            let culprit = culprit.replace("$ID", &case.id).replace("$OTHER", &case.other);
            // Finding damage is a failure for `check`.
            assert_eq!(ran.code, Some(i32::from(name == "check")), "{text}{ran:?}");
            assert!(!culprit.is_empty() && ran.stdout.contains(&culprit), "{culprit}: {text}{ran:?}");
        }
        let Some(remedy) = case.remedy else { return };
        let _advised_worker = self.apply(case, remedy, &commands[remedy]);
        eventually(&format!("`{remedy}` helps: {text}"), || match row.clears.contains(remedy) {
            true => !has_reason(),
            false => !why().contains(&format!("`millpond {remedy} ")),
        });
    }

    /// Runs a remedy and confirms its prompt, or starts it if it is a worker.
    fn apply(&self, case: &Case<'_>, name: &str, command: &str) -> Option<Worker> {
        if name.ends_with("work") {
            return Some(self.spawn(case, command));
        }
        let mut ran = self.run(case, &format!("millpond {command}"));
        if ran.stderr.contains("add --yes to confirm") {
            ran = self.run(case, &format!("millpond {command} --yes"));
        }
        assert_eq!(ran.code, Some(0), "{command}: {ran:?}");
        None
    }

    fn shell(&self, case: &Case<'_>, script: &str) -> Command {
        let path = format!("{}/bin:{}", self.directory.display(), std::env::var("PATH").unwrap());
        let mut shell = Command::new("sh");
        shell.args(["-euc", &format!("{}\n{script}", self.prelude)]).current_dir(self.directory);
        shell.env_clear().env("PATH", path).envs(self.server.variables.iter().cloned());
        shell.env("Q", &case.name).env("ID", &case.id).env("OTHER", &case.other);
        shell
    }

    fn run(&self, case: &Case<'_>, script: &str) -> Ran {
        Ran::of(run(&mut self.shell(case, script)))
    }

    fn succeed(&self, case: &Case<'_>, script: &str) -> String {
        let ran = self.run(case, script);
        assert_eq!(ran.code, Some(0), "{script}: {ran:?}");
        ran.stdout
    }

    fn spawn(&self, case: &Case<'_>, arguments: &str) -> Worker {
        let mut shell = self.shell(case, &format!("exec millpond {arguments}"));
        Worker(shell.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap())
    }
}

/// Returns the arguments of each advised command by its name. They must be exactly the commands of the row.
fn advised(text: &str, row: &Row) -> BTreeMap<String, String> {
    let names: BTreeSet<_> = row.shows.keys().chain(&row.clears).chain(&row.removes).collect();
    let mut commands = BTreeMap::new();
    for command in text.split('`').filter_map(|part| part.strip_prefix("millpond ")) {
        let name = names.iter().find(|name| command.starts_with(&format!("{name} ")));
        let name = name.unwrap_or_else(|| panic!("`{command}` is not followed by {row:?}"));
        commands.insert(String::clone(name), command.split(' ').map(fill_in).collect::<Vec<_>>().join(" "));
    }
    assert_eq!(commands.len(), names.len(), "{text}{row:?}");
    commands
}

fn fill_in(word: &str) -> String {
    match word {
        "CMD" | "COMMAND" => "true".to_owned(),
        "COUNT/DURATION" => "1000/1s".to_owned(),
        "COUNT" | "DATA" | "N" => "100".to_owned(),
        "DIR" => "$Q".to_owned(),
        "JOB" | "MESSAGE_ID" => "$ID".to_owned(),
        _ => word.replace("=N", "=100"),
    }
}
