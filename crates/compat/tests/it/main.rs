//! Programs and data of released versions keep working. `fixtures/write` records a release's data. Released routes and flags
//! are checked in the tests of the server and the CLI.

mod contents;
mod pinned;
mod stored;

/// Compiled, not run. If these stop compiling, users' programs do too: change the API, not these files.
#[expect(dead_code, reason = "compiling is the test")]
mod released {
    mod client;
    mod types;
}

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/09e60e5");

fn fixture(name: &str) -> String {
    std::fs::read_to_string(format!("{FIXTURES}/{name}")).expect("the fixture exists")
}
