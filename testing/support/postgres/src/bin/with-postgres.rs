//! `with-postgres [--] COMMAND…` runs a command with a temporary cluster, whose URL is in
//! `MILLPOND_TEST_STORE`. It then removes the cluster and exits with the command's code.

use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use anyhow::Context as _;
use millpond_test_postgres::{Cluster, STORE};

/// The shell's exit code for a command that cannot be run.
const NOT_RUN: u8 = 126;
/// The offset that shells add to a signal number.
const SIGNALLED: i32 = 128;
const DATABASE: &str = "millpond_test";
const SWEEP_INTERVAL: Duration = Duration::from_secs(2);

fn main() -> ExitCode {
    let mut words = std::env::args_os().skip(1).peekable();
    words.next_if(|word| word == "--");
    let Some(program) = words.next() else {
        eprintln!("usage: with-postgres [--] COMMAND…");
        return ExitCode::from(2);
    };
    let mut command = Command::new(program);
    match run(command.args(words)) {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("with-postgres: {error:#}");
            ExitCode::from(NOT_RUN)
        }
    }
}

fn run(command: &mut Command) -> anyhow::Result<u8> {
    let cluster = Cluster::start()?;
    let url = cluster.create_database(DATABASE)?;
    let status = std::thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        let cluster = &cluster;
        scope.spawn(move || {
            while ended.recv_timeout(SWEEP_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Err(error) = drop_leftover_schemas(cluster) {
                    eprintln!("with-postgres: a leftover schema cannot be dropped: {error:#}");
                }
            }
        });
        command.env(STORE, url).status()
    });
    let status = status.with_context(|| format!("{} cannot be run", command.get_program().display()))?;
    let code = status.code().or_else(|| status.signal().map(|signal| SIGNALLED + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX))
}

/// Drops the schemas of tests that exited with their engine running. PostgreSQL looks a function up among those of that
/// name in every schema, so each one that stays slows all later migrations.
fn drop_leftover_schemas(cluster: &Cluster) -> anyhow::Result<()> {
    let schemas = cluster.sql(DATABASE, "select nspname from pg_namespace")?;
    for name in schemas.into_iter().flatten().flatten() {
        if process_of(&name).is_some_and(|process| !Path::new(&format!("/proc/{process}")).exists()) {
            let drop = format!("set lock_timeout to '10s'; drop schema if exists {name} cascade");
            cluster.sql(DATABASE, &drop)?;
        }
    }
    Ok(())
}

/// Returns the process ID in a name that `unique_name` chose.
fn process_of(name: &str) -> Option<u32> {
    name.strip_prefix("millpond_test_")?.split('_').nth(1)?.parse().ok()
}
