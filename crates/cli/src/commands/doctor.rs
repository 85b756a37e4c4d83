//! `millpond doctor`: reports what would go wrong on a database, data directory or server, with the remedies.
//!
//! Invariants: it changes nothing, ends within [`TIME_LIMIT`], and prints no password, even from a URL that is passed to
//! the wrong option.

mod directory;
mod environments;
mod server;

use std::path::PathBuf;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use clap::Args;
use millpond_client::Client;
use millpond_store::{StoreCause, StoreError};
use serde::Serialize;

use super::offline::database_advice;
use crate::connection::{DEFAULT_URL, Trust};
use crate::exit::{Exit, Failure, Outcome};
use crate::given::Given;
use crate::output::{Format, Table, count_of, safe};
use crate::serve_arguments::DatabaseArguments;
use crate::wiring::{self, CONNECTIONS_MIN, Finding, Verdict};

/// The limit for all checks together. Each request has a shorter timeout, with a more specific finding.
const TIME_LIMIT: Duration = Duration::from_secs(30);
/// The timeout of one call to a server, including its retries.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct Doctor {
    #[command(flatten)]
    database: DatabaseArguments,

    /// Number of connections that the server may use, at least 6 [default: 6]
    #[arg(long, env = "MILLPOND_MAX_DATABASE_CONNECTIONS", value_name = "COUNT")]
    max_database_connections: Option<usize>,

    /// Data directory to examine; it may be in use, or not exist yet
    #[arg(long, env = "MILLPOND_DATA_DIR", value_name = "DIR")]
    data_dir: Option<PathBuf>,

    /// Server to examine; its access key is read from MILLPOND_API_KEY
    #[arg(long, visible_alias = "url", env = "MILLPOND_URL", value_name = "URL", hide_env_values = true)]
    server: Option<String>,

    /// Refused here, because clap's own error would repeat a URL with its password.
    #[arg(hide = true)]
    stray: Vec<String>,

    #[command(flatten)]
    trust: Trust,

    #[command(flatten)]
    format: Format,
}

/// The options that select a target, each with those that apply only to it.
const TARGETS: [(&str, &[&str]); 3] = [
    ("--database-url", &["--database-schema", "--max-database-connections"]),
    ("--server", &["--ca-file"]),
    ("--data-dir", &[]),
];

#[derive(Serialize)]
struct Report<'a> {
    target: &'a str,
    status: &'static str,
    findings: Vec<Shown<'a>>,
}

#[derive(Serialize)]
struct Shown<'a> {
    check: &'static str,
    status: &'static str,
    detail: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    remedy: Option<&'a str>,
}

impl Given<Doctor> {
    pub(crate) fn run(&self) -> Outcome {
        let doctor = &self.arguments;
        match self.target()? {
            "--database-url" => doctor.of_database(),
            "--data-dir" => doctor.of_directory(),
            _ => super::run(doctor.of_server()),
        }
    }

    /// Returns the option that selects the target. The command line overrides environment variables.
    fn target(&self) -> Outcome<&'static str> {
        let doctor = &self.arguments;
        if !doctor.stray.is_empty() {
            return Err(usage("an argument has no option"));
        }
        let target = match TARGETS.iter().find(|(flag, _)| self.any_of(&[flag]).is_some()) {
            Some((flag, _)) => *flag,
            None if doctor.database.database().is_some() => "--database-url",
            None if doctor.server.is_none() && doctor.data_dir.is_some() => "--data-dir",
            None => "--server",
        };
        let mut others = TARGETS.iter().filter(|(flag, _)| *flag != target);
        match others.find_map(|(flag, options)| self.any_of(&[flag]).or(self.any_of(options))) {
            Some(flag) => Err(usage(&format!("{flag} cannot be used with {target}"))),
            None => Ok(target),
        }
    }
}

impl Doctor {
    fn of_database(&self) -> Outcome {
        let database = self.database.database().ok_or_else(|| usage("--database-url is empty"))?;
        let most = self.max_database_connections;
        if let Some(most) = most.filter(|most| *most < CONNECTIONS_MIN) {
            let why = format!("--max-database-connections is {most}, expected at least {CONNECTIONS_MIN}");
            return Err(Failure::usage("cannot run the checks", why));
        }
        let settings = wiring::postgres_settings(&database, false);
        let url = wiring::address(&database);
        match within(TIME_LIMIT, move || wiring::examine_database(&url?, &settings, most)) {
            Some(Ok(findings)) => self.report(&wiring::location(&database).unwrap_or_default(), findings),
            // The address is left out: in a malformed URL, part of the password can pass for the database's name.
            Some(Err(error)) => self.report(&database.to_string(), vec![judge_failure(&error)]),
            None => self.report(&database.to_string(), unfinished("database")),
        }
    }

    fn of_directory(&self) -> Outcome {
        let path = self.data_dir.clone().unwrap_or_default();
        let shown = path.display().to_string();
        if shown.contains("://") || shown.contains("password=") {
            return Err(usage("--data-dir is an address, expected a path"));
        }
        let findings = within(TIME_LIMIT, move || directory::examine(&path));
        self.report(&format!("data directory {shown}"), findings.unwrap_or_else(|| unfinished("directory")))
    }

    async fn of_server(&self) -> Outcome {
        let url = self.server.as_deref().unwrap_or(DEFAULT_URL);
        let is_http = url.starts_with("http") && !url.contains(['@', '?']);
        if !is_http && !url.starts_with("unix:") {
            return Err(usage(
                "--server must be http://HOST:PORT, https://HOST:PORT or unix:PATH, without credentials",
            ));
        }
        let client = self.trust.build(Client::builder(url))?.with_timeout(CALL_TIMEOUT);
        let findings = tokio::time::timeout(TIME_LIMIT, server::examine(&client)).await;
        self.report(&format!("server {url}"), findings.unwrap_or_else(|_| unfinished("server")))
    }

    /// Prints the findings, with the worst last, and fails if one is an error.
    fn report(&self, target: &str, mut findings: Vec<Finding>) -> Outcome {
        findings.sort_by_key(|finding| (finding.verdict, finding.check));
        let worst = findings.last().map(|finding| finding.verdict).filter(|worst| *worst != Verdict::Skipped);
        let shown = findings.iter().map(|finding| Shown {
            check: finding.check,
            status: name_of(finding.verdict),
            detail: &finding.detail,
            remedy: finding.remedy.as_deref(),
        });
        let report =
            Report { target, status: name_of(worst.unwrap_or(Verdict::Ok)), findings: shown.collect() };
        match self.format.show(&report, || report.text()) {
            Err(failure) if !failure.is_unread() => Err(failure),
            _ if worst == Some(Verdict::Error) => Ok(Exit::Refused),
            _ => Ok(Exit::Done),
        }
    }
}

impl Report<'_> {
    fn text(&self) -> String {
        let mut table = Table::new(&["STATUS", "CHECK", "DETAIL"]);
        for finding in &self.findings {
            table.row([finding.status, finding.check, finding.detail].map(str::to_owned));
            if let Some(remedy) = finding.remedy {
                table.row([String::new(), String::new(), format!("what to do: {remedy}")]);
            }
        }
        let [errors, warnings] = [Verdict::Error, Verdict::Warning].map(name_of).map(|status| {
            count_of(self.findings.iter().filter(|finding| finding.status == status).count() as u64, status)
        });
        format!("{}\n\n{}: {errors}, {warnings}", table.render(), safe(self.target))
    }
}

/// Runs blocking work on another thread, which is abandoned after `limit`.
fn within<T: Send + 'static>(limit: Duration, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, result) = mpsc::channel();
    let thread = std::thread::spawn(move || drop(sender.send(work())));
    match result.recv_timeout(limit) {
        Ok(value) => Some(value),
        Err(RecvTimeoutError::Timeout) => None,
        Err(RecvTimeoutError::Disconnected) => {
            std::panic::resume_unwind(thread.join().expect_err("only a panic sends nothing"))
        }
    }
}

fn unfinished(check: &'static str) -> Vec<Finding> {
    let detail = format!("the checks did not finish within {} s", TIME_LIMIT.as_secs());
    vec![Finding::error(check, detail, "check its load and the network, and run this again")]
}

fn judge_failure(error: &StoreError) -> Finding {
    let remedy = match error.known_cause() {
        Some(StoreCause::Unreachable) => {
            "check the address, and that the database is running and reachable from this host"
        }
        cause => database_advice(cause),
    };
    Finding::error("database", error.detail(), remedy)
}

fn name_of(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Ok => "ok",
        Verdict::Skipped => "skipped",
        Verdict::Warning => "warning",
        Verdict::Error => "error",
    }
}

fn usage(why: &str) -> Failure {
    Failure::usage("cannot run the checks", why)
        .advise("pass one of --database-url URL, --data-dir DIR and --server URL")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_that_hang_are_abandoned() {
        let (_sender, never) = mpsc::channel::<()>();
        assert_eq!(within(Duration::from_millis(1), move || never.recv()), None);
        assert_eq!(within(TIME_LIMIT, || 1), Some(1));
    }
}
