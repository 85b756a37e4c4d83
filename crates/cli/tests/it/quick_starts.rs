//! The quick starts on PostgreSQL, of the README and of its page, are pasted as they stand: in one terminal up to the server, in
//! another from there on. Only ports are others.

use std::path::Path;
use std::process::Command;

use millpond_test_postgres::Cluster;

use crate::process::{Server, millpond};

/// Where the pages have PostgreSQL, and where they have the server listen.
const DATABASE_PORT: &str = "5432";
const ADDRESS: &str = "127.0.0.1:8410";

/// The blocks for a shell, one after the other.
fn pasted(page: &str, from: &str, to: &str) -> Vec<String> {
    let (_, section) = page.split_once(from).expect("the section");
    let section = section.split(to).next().unwrap_or_default();
    let blocks = section.split("```sh\n").skip(1).filter_map(|block| block.split("```").next());
    blocks.map(str::to_owned).collect()
}

/// What a shell shows of them, its errors too. It stops at the first that fails, which a terminal would not.
fn shown(directory: &Path, lines: &str) -> String {
    let mut shell = Command::new("sh");
    shell.args(["-euc", &format!("exec 2>&1\n{lines}")]).current_dir(directory);
    let output = shell.env_remove("MILLPOND_ENVIRONMENT").output().expect("sh runs");
    let shown = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{lines}\n{shown}");
    shown
}

/// Does all of it; what the second terminal shows.
fn follow(blocks: &[String]) -> String {
    let cluster = Cluster::start().expect("PostgreSQL is installed");
    let directory = tempfile::tempdir().expect("a directory");
    let programs = directory.path().join("target/release");
    std::fs::create_dir_all(&programs).expect("it is made");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_millpond"), programs.join("millpond")).expect("linked");
    let port = cluster.port().to_string();
    let (first, rest) = blocks.split_first().expect("a block");
    let first = first.replace(DATABASE_PORT, &port);
    let (before, serve) = first.trim_end().rsplit_once('\n').expect("lines");
    shown(directory.path(), before);
    let serve = serve.strip_prefix("millpond ").expect("the server comes last");
    let words = serve.split(' ').map(|word| if word == ADDRESS { "127.0.0.1:0" } else { word });
    let server = Server::start_by(millpond().args(words));
    let rest = rest.concat().replace(DATABASE_PORT, &port).replace(ADDRESS, &server.address);
    shown(directory.path(), &rest)
}

#[test]
fn the_one_of_the_readme_works() {
    let readme = include_str!("../../../../README.md");
    let shown = follow(&pasted(readme, "\n**In PostgreSQL**", "\n**Keep it**"));
    assert!(
        shown.contains("\n{\"order\": 7}\n") && shown.contains("mail: 1 done, 0 failed, 0 lost"),
        "{shown}"
    );
}

#[test]
fn the_one_of_the_page_completes_a_message_with_its_result() {
    let page = include_str!("../../../../docs/operations/postgresql.md");
    let shown = follow(&pasted(page, "\n## Quick start\n", "\n## "));
    assert!(shown.contains("post: 1 done, 0 failed, 0 lost"), "{shown}");
    assert!(shown.ends_with(" sale \n------\n    7\n(1 row)\n\n"), "{shown}");
}
