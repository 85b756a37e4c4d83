//! Commands, flags, environment variables and exit codes of released versions still exist.

use crate::process::{Ran, Server, millpond, run};

#[test]
fn every_flag_of_0_1_is_still_there() {
    assert_declared("09e60e5");
}

#[test]
fn every_flag_of_0_2_is_still_there() {
    assert_declared("4facaf1");
}

#[test]
fn every_flag_of_0_3_is_still_there() {
    assert_declared("db819ce7");
}

#[test]
fn every_flag_of_0_4_is_still_there() {
    assert_declared("9cddc695");
}

#[test]
fn every_flag_of_0_5_is_still_there() {
    assert_declared("02ef5819");
}

#[test]
fn commands_exit_with_the_codes_of_every_release_since_0_3() {
    let codes = fixture("02ef5819", "exit-codes.txt");
    for earlier in ["db819ce7", "9cddc695"] {
        assert!(codes.starts_with(&fixture(earlier, "exit-codes.txt")), "{earlier}");
    }
    let directory = tempfile::tempdir().unwrap();
    let server = Server::start(directory.path());
    for line in codes.lines() {
        let words: Vec<_> = line.split(' ').collect();
        let ran = server.run(&words[1..]);
        assert_eq!(ran.code, Some(words[0].parse().unwrap()), "{line}: {ran:?}");
    }
}

fn fixture(commit: &str, name: &str) -> String {
    let path = format!("{}/../../testing/compat/fixtures/{commit}/{name}", env!("CARGO_MANIFEST_DIR"));
    std::fs::read_to_string(path).unwrap()
}

fn assert_declared(commit: &str) {
    for line in fixture(commit, "commands.txt").lines() {
        let (command, names) = line.split_once(':').unwrap();
        let help = Ran::of(run(millpond().args(command.split_whitespace()).arg("-h"))).done();
        // Only declarations count, not mentions in descriptions or examples.
        let flags =
            help.lines().flat_map(|line| line.split_whitespace().take_while(|word| word.starts_with('-')));
        let notes = |label| help.split(label).skip(1).filter_map(|rest| rest.split(['=', ']']).next());
        let aliases = notes("[alias").flat_map(|list| list.split_whitespace().skip(1));
        let declared: Vec<_> =
            flags.chain(aliases).map(|flag| flag.trim_end_matches(',')).chain(notes("[env: ")).collect();
        for name in names.split_whitespace() {
            assert!(declared.contains(&name), "millpond {command} has lost {name}");
        }
    }
}
