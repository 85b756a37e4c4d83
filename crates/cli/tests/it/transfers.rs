//! `backup`, `restore`, `export` and `import`: on a running server, on offline directories, and their errors.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::process::{Ran, Server, binary, millpond, run};
use crate::schema;

const HOME: &str = "orgs/default/projects/default/envs/default";

/// Starts a server with a topic and a queue of three messages. One is large and one is leased.
fn filled(directory: &Path) -> Server {
    let server = Server::start(directory);
    server.run(&["queue", "create", "mail"]).done();
    server.run(&["topic", "create", "news"]).done();
    let large = directory.join("large");
    fs::write(&large, vec![7; 700_000]).expect("it is written");
    server.run(&["send", "mail", "--data-file", text(&large)]).done();
    server.run(&["send", "mail", "[1]"]).done();
    server.run(&["send", "mail", "[2]"]).done();
    server.run(&["send", "--topic", "news", "[3]"]).done();
    server.run(&["lease", "mail", "--max", "1", "--visibility-timeout", "1h"]).done();
    server
}

fn text(path: &Path) -> &str {
    path.to_str().expect("utf-8")
}

/// Runs an offline command.
fn local(arguments: &[&str]) -> Ran {
    Ran::of(run(millpond().args(arguments)))
}

#[track_caller]
fn local_json(command: &str, arguments: &[&str]) -> Value {
    let words: Vec<&str> = [&[command], arguments, &["--json"]].concat();
    let mut lines = schema::check(command, &local(&words).done());
    assert_eq!(lines.len(), 1, "{lines:?}");
    lines.remove(0)
}

fn stop(server: Server) {
    server.signal(libc::SIGTERM);
    let (status, log) = server.ended();
    assert!(status.success(), "{log}");
}

fn ready(server: &Server) -> Value {
    server.json_one("queue-show", &["mail"])["status"]["ready_count"].clone()
}

/// Leases the three messages and asserts that there is no fourth. Invalidated leases return theirs soon after
/// startup.
#[track_caller]
fn take_three(server: &Server, more: &[&str]) -> Vec<Value> {
    let words = ["mail", "--max", "3", "--min", "3", "--wait", "20s", "--max-wait", "20s"];
    let taken = server.json("lease", &[&words, more].concat());
    assert_eq!(taken.len(), 3, "{taken:?}");
    let shown = server.json_one("queue-show", &[&["mail"], more].concat());
    assert_eq!(
        (&shown["status"]["ready_count"], &shown["status"]["leased_count"]),
        (&json!("0"), &json!("3"))
    );
    taken
}

#[test]
fn restoring_an_online_backup_invalidates_its_leases() {
    let directory = tempfile::tempdir().expect("a directory");
    let (data, other) = (directory.path().join("data"), directory.path().join("other"));
    let server = filled(&data);
    let made = server.json_one("backup", &[]);
    let backup = made["directory"].as_str().expect("a path").to_owned();
    assert!(Path::new(&backup).starts_with(data.join("backups")), "{backup}");
    let environments = &made["environments"];
    assert_eq!((&environments[0]["name"], &environments[0]["delivery_count"]), (&json!(HOME), &json!("4")));
    let (status, shown) = server.get(&format!("/v1/backups/{}", backup.rsplit('/').next().expect("an id")));
    assert_eq!((status, &shown["state"]), (200, &json!("done")));
    server.run(&["send", "mail", "[4]"]).done();
    assert_eq!(ready(&server), "3");
    stop(server);

    let elsewhere = local_json("restore", &["--from", &backup, "--data-dir", text(&other)]);
    assert_eq!(elsewhere["environments"][0]["replaced"], false);
    let refused = local(&["restore", "--from", &backup, "--data-dir", text(&data)]).failed(2);
    assert!(refused.contains(&format!("\n    {HOME}\n")) && refused.contains("--yes"), "{refused}");
    let there = local_json("restore", &["--from", &backup, "--data-dir", text(&data), "--yes"]);
    assert_eq!(there["environments"][0]["replaced"], true);
    for place in [&data, &other] {
        let server = Server::start(place);
        take_three(&server, &[]);
        let topic = server.json_one("topic-show", &["news"]);
        assert_eq!(topic["status"]["ready_count"], "1", "{topic}");
    }
}

#[test]
fn an_offline_directory_is_backed_up_and_exported_without_changing_it() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| text(&directory.path().join(name)).to_owned();
    stop(filled(&directory.path().join("data")));
    let (data, backup, file) = (path("data"), path("backup"), path("export.jsonl"));
    local_json("backup", &["--data-dir", &data, "--to", &backup, "--environment", HOME]);
    let of_backup = local_json("export", &["--data-dir", &backup, "--to", &file]);
    let of_data = local_json("export", &["--data-dir", &data, "--to", &path("other.jsonl")]);
    assert_eq!(of_backup["rows"], of_data["rows"]);
    assert_eq!(of_backup["rows"]["delivery"], "4");

    let moved = local_json("import", &["--from", &file, "--data-dir", &path("target")]);
    assert_eq!((&moved["rows"], &moved["sha256"]), (&of_backup["rows"], &of_backup["sha256"]));
    let name = "orgs/a/projects/b/envs/c";
    local(&["import", "--from", &file, "--data-dir", &path("target"), "--environment", name]).done();
    let server = Server::start(&directory.path().join("target"));
    take_three(&server, &["--environment", name]);
    let taken = take_three(&server, &[]);
    let ids = taken.iter().filter_map(|message| message["lease"]["message_id"].as_str());
    let shown = ids.map(|id| server.json_one("message-show", &["mail", id]));
    let sizes = shown.map(|message| message["size_bytes"].as_str().expect("a size").parse::<u64>());
    let large = sizes.filter(|size| *size.as_ref().expect("a number") >= 700_000).count();
    assert_eq!(large, 1, "{taken:?}");
}

#[test]
fn an_interrupted_import_is_not_served_and_can_be_resumed() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| text(&directory.path().join(name)).to_owned();
    stop(filled(&directory.path().join("data")));
    let (file, torn, target) = (path("export.jsonl"), path("torn.jsonl"), path("target"));
    local(&["export", "--data-dir", &path("data"), "--to", &file]).done();
    let whole = fs::read(&file).expect("it is there");
    fs::write(&torn, &whole[..whole.len() - 20]).expect("it is written");
    let refused = local(&["import", "--from", &torn, "--data-dir", &target]).failed(1);
    assert!(
        refused.contains("the line is truncated") && refused.contains("resumes where it stopped"),
        "{refused}"
    );

    let server = Server::start(Path::new(&target));
    let refused = server.run(&["queue", "show", "mail"]).failed(1);
    assert!(refused.contains("storage_corrupt"), "{refused}");
    let held = local(&["import", "--from", &file, "--data-dir", &target]).failed(1);
    assert!(held.contains("another process serves"), "{held}");
    stop(server);

    local(&["import", "--from", &file, "--data-dir", &target]).done();
    take_three(&Server::start(Path::new(&target)), &[]);
    let refused = local(&["import", "--from", &file, "--data-dir", &target]).failed(1);
    assert!(refused.contains("is not empty"), "{refused}");

    let mut altered = whole.clone();
    let at = altered.windows(6).rposition(|bytes| bytes == b"\"nonce").expect("it is there");
    altered[at + 10] ^= 1;
    fs::write(&torn, altered).expect("it is written");
    let refused = local(&["import", "--from", &torn, "--data-dir", &path("third")]).failed(1);
    assert!(refused.contains("checksum mismatch"), "{refused}");
}

#[test]
fn an_export_goes_through_a_pipe() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| text(&directory.path().join(name)).to_owned();
    stop(filled(&directory.path().join("data")));
    let mut export = millpond();
    export
        .args(["export", "--data-dir", &path("data"), "--to", "-"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut export = export.spawn().expect("it runs");
    let piped = export.stdout.take().expect("it is piped");
    let mut import = millpond();
    import.args(["import", "--from", "-", "--data-dir", &path("target"), "--json"]).stdin(piped);
    let imported = Ran::of(import.output().expect("it runs")).done();
    assert!(export.wait().expect("it ends").success());
    assert_eq!(schema::check("import", &imported)[0]["file"], "-");
    let head = Command::new("sh")
        .args(["-c", "\"$0\" export --data-dir \"$1\" --to - | head -c 100"])
        .args([binary(), &path("data")])
        .output()
        .expect("it runs");
    assert_eq!(head.stdout.len(), 100);
    let told = String::from_utf8(head.stderr).expect("text");
    assert!(!told.contains("millpond: "), "{told}");
}

#[test]
fn backup_export_and_import_errors_come_with_advice() {
    let directory = tempfile::tempdir().expect("a directory");
    let path = |name: &str| text(&directory.path().join(name)).to_owned();
    let (data, none) = (path("data"), path("none"));
    let server = filled(Path::new(&data));
    for (words, advice) in [
        (["backup", "--data-dir", &data, "--to", &none], "backup --server"),
        (["export", "--data-dir", &data, "--to", &none], "backup --server"),
        (["import", "--data-dir", &data, "--from", "/dev/null"], "then run this again"),
    ] {
        let refused = local(&words).failed(1);
        assert!(refused.contains("another process serves") && refused.contains(advice), "{refused}");
        assert!(refused.contains("what to do: stop the server first"), "{refused}");
    }
    let refused = server.run(&["backup", "--environment", "orgs/a/projects/b/envs/c"]).failed(1);
    assert!(refused.contains("environment orgs/a/projects/b/envs/c does not exist"), "{refused}");
    assert!(server.run(&["backup", "--environment", "mail"]).code == Some(2));
    stop(server);
    assert!(!Path::new(&none).exists());
    local(&["export", "--data-dir", &none, "--to", "-"]).failed(1);
    local(&["restore", "--from", &data, "--data-dir", &none]).failed(1);
    let refused =
        local(&["export", "--data-dir", &data, "--to", "-", "--environment", "orgs/a/projects/b/envs/c"]);
    assert!(refused.failed(1).contains(&format!("\n    {HOME}\n")));
    local(&["export", "--data-dir", &data, "--to", "-", "--json"]).failed(2);
    local(&["export", "--data-dir", &data, "--to", &path("file")]).done();
    let refused = local(&["export", "--data-dir", &data, "--to", &path("file")]).failed(1);
    assert!(refused.contains("already exists"), "{refused}");
    // Simulates an export that is running or was killed.
    fs::write(path("other.part"), "of somebody else").expect("it is written");
    let refused = local(&["export", "--data-dir", &data, "--to", &path("other")]).failed(1);
    assert!(refused.contains("other.part already exists"), "{refused}");
    assert_eq!(fs::read(path("other.part")).expect("it is left alone"), b"of somebody else");
    local(&["backup", "--data-dir", &data, "--to", &path("backup")]).done();
    let refused = local(&["backup", "--data-dir", &data, "--to", &path("backup")]).failed(1);
    assert!(refused.contains("already exists") && refused.contains("choose another directory"), "{refused}");
    fs::create_dir(path("killed.part")).expect("it is made");
    let refused = local(&["backup", "--data-dir", &data, "--to", &path("killed")]).failed(1);
    assert!(
        refused.contains("killed.part already exists") && refused.contains("remove the directory"),
        "{refused}"
    );
    let served = Server::start(Path::new(&data));
    let restore = ["restore", "--from", &path("backup"), "--data-dir", &data, "--yes"];
    let refused = local(&restore).failed(1);
    assert!(refused.ends_with("what to do: stop the server first, then run this again\n"), "{refused}");
    stop(served);
    let far = ["restore", "--from", &path("backup"), "--data-dir", &none, "--after", "2060-01-01T00:00:00Z"];
    assert!(local(&far).failed(2).contains("before 2054"));

    // A flipped bit is detected, and nothing is replaced.
    let copy = directory.path().join("backup/1.sqlite");
    let mut bytes = fs::read(&copy).expect("it is there");
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    fs::write(&copy, bytes).expect("it is written");
    let refused = local(&["restore", "--from", &path("backup"), "--data-dir", &data, "--yes"]).failed(1);
    assert!(refused.contains("is not what was backed up"), "{refused}");
    let refused = local(&["export", "--data-dir", &path("backup"), "--to", "-"]).failed(1);
    assert!(refused.contains("is not what was backed up"), "{refused}");
    assert_eq!(ready(&Server::start(Path::new(&data))), "2", "the lease lives on");
}

#[test]
fn a_directory_of_a_newer_version_asks_for_an_upgrade() {
    let directory = tempfile::tempdir().expect("a directory");
    stop(Server::start(directory.path()));
    let export = || local(&["export", "--data-dir", text(directory.path()), "--to", "-"]);
    assert_eq!(export().code, Some(0));
    let catalogue = directory.path().join("catalogue.sqlite");
    let mut bytes = fs::read(&catalogue).expect("it is there");
    // The layout is the `user_version` of SQLite's file header.
    bytes[60..64].copy_from_slice(&9_999_u32.to_be_bytes());
    fs::write(&catalogue, bytes).expect("it is written");
    let refused = export().failed(1);
    assert!(refused.ends_with("what to do: upgrade Millpond; nothing was changed\n"), "{refused}");
}

#[test]
fn other_users_read_neither_data_nor_backups_nor_exports() {
    let directory = tempfile::tempdir().expect("a directory");
    let [data, backup, file, restored] =
        ["data", "backup", "file", "restored"].map(|name| directory.path().join(name));
    stop(filled(&data));
    local(&["backup", "--data-dir", text(&data), "--to", text(&backup)]).done();
    local(&["export", "--data-dir", text(&data), "--to", text(&file)]).done();
    local(&["restore", "--from", text(&backup), "--data-dir", text(&restored)]).done();
    for path in [data, backup, file, restored] {
        let mode = fs::metadata(&path).expect("it is there").permissions().mode();
        assert_eq!(mode & 0o077, 0, "{}: {mode:o}", path.display());
    }
}

#[test]
fn backup_keep_deletes_the_older_backups_also_after_a_restart() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut made = Vec::new();
    for count in [1, 2] {
        let mut command = millpond();
        command.args(["serve", "--listen", "127.0.0.1:0", "--backup-keep", "2", "--data-dir"]);
        let server = Server::start_by(command.arg(directory.path()));
        for _ in 0..count {
            made.push(server.json_one("backup", &[])["directory"].as_str().expect("a path").to_owned());
        }
    }
    assert_eq!(made.iter().map(|path| Path::new(path).exists()).collect::<Vec<_>>(), [false, true, true]);
}
