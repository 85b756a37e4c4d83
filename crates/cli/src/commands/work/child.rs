//! Runs the command for one message: its stdin, environment variables and termination.

use std::convert::Infallible;
use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::os::fd::AsFd as _;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use millpond_client::{CancellationToken, Client, Delivery, ErrorCode, LeasedMessage};
use rustix::process::Signal;
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, Command};

use super::groups::Groups;
use super::stderr::{self, Tail};
use crate::commands::reader::Reader;

/// The grace period between SIGTERM and SIGKILL.
const TERMINATE_GRACE: Duration = Duration::from_secs(5);
/// How often the process groups are checked for remaining processes during that period.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The delay before a failed payload download is retried.
const DOWNLOAD_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The variables that name a message's source. Which of them are set depends on the source.
const OF_READER: [&str; 4] = ["MILLPOND_QUEUE", "MILLPOND_TOPIC", "MILLPOND_GROUP", "MILLPOND_DELIVERY"];

pub(crate) const LEASE_LOST: &str = "its lease was lost";
pub(crate) const WORKER_STOPPED: &str = "the worker was stopped";

/// The command and the settings with which it runs.
pub(super) struct Runner {
    /// The program and its arguments.
    pub(super) command: Vec<OsString>,
    pub(super) reader: Reader,
    /// The connection settings for nested `millpond` commands.
    pub(super) environment: Vec<(&'static str, String)>,
    /// Whether the command's stdout is redirected to stderr, because the worker's stdout carries JSON.
    pub(super) keep_stdout: bool,
    pub(super) kill: CancellationToken,
    pub(super) client: Client,
}

/// How a command ended.
#[derive(Debug)]
pub(crate) struct Ended {
    /// Its exit code, if it had one.
    pub(crate) code: Option<i32>,
    /// Success, or the reason for the failure.
    pub(crate) result: Result<(), String>,
    /// Whether the failure is local and would affect every message.
    pub(crate) is_fault: bool,
    /// The signal that killed it, unless the worker sent that.
    signal: Option<i32>,
    /// Whether the worker terminated it.
    is_terminated: bool,
}

impl Ended {
    fn not_run(reason: String) -> Self {
        Self { code: None, result: Err(reason), is_fault: false, signal: None, is_terminated: false }
    }

    fn fault(reason: String) -> Self {
        Self { is_fault: true, ..Self::not_run(reason) }
    }

    pub(crate) fn not_spawned(program: &str, error: &std::io::Error) -> Self {
        let reason = format!("{program} cannot be run: {error}");
        if is_of_message(error.kind()) { Self::not_run(reason) } else { Self::fault(reason) }
    }

    pub(crate) fn not_begun(reason: &str) -> Self {
        Self::not_run(format!("the command was not started because {reason}"))
    }

    fn of(status: ExitStatus) -> Self {
        // Shells and `env` reserve these two codes. Every other message would fail in the same way.
        let fault = match status.code() {
            Some(126) => Some("a program is not executable"),
            Some(127) => Some("a program was not found"),
            _ => None,
        };
        let result = match fault {
            Some(why) => Err(format!("the command failed with {status}: {why}")),
            None if status.success() => Ok(()),
            None => Err(format!("the command failed with {status}")),
        };
        Self {
            code: status.code(),
            result,
            is_fault: fault.is_some(),
            signal: status.signal(),
            is_terminated: false,
        }
    }

    /// Returns the error to record for the attempt, or `None` if the command succeeded.
    pub(crate) fn error(&self, stderr: &Tail) -> Option<String> {
        let reason = self.result.as_ref().err()?;
        Some(stderr.error(&match (self.code, self.signal) {
            (Some(code), _) if !self.is_terminated => format!("exit code {code}"),
            (_, Some(signal)) => format!("signal {signal}"),
            _ => reason.clone(),
        }))
    }
}

impl Runner {
    pub(super) async fn run(&self, delivery: Delivery) -> (Ended, Tail) {
        let stop = || async {
            tokio::select! {
                biased;
                () = delivery.lost.cancelled() => LEASE_LOST,
                () = self.kill.cancelled() => WORKER_STOPPED,
            }
        };
        let data = tokio::select! {
            biased;
            reason = stop() => Err(Ended::not_begun(reason)),
            data = self.data_of(&delivery.message) => data,
        };
        let started = data.and_then(|data| {
            let child = self.command_for(&delivery.message).and_then(|mut command| command.spawn());
            Ok((child.map_err(|error| Ended::not_spawned(&self.command[0].to_string_lossy(), &error))?, data))
        });
        match started {
            Ok((child, data)) => stderr::supervise(child, &data, stop).await,
            Err(ended) => (ended, Tail::default()),
        }
    }

    fn command_for(&self, message: &LeasedMessage) -> std::io::Result<Command> {
        let mut command = command(&self.command[0], &self.environment);
        command.args(&self.command[1..]).envs(variables(&self.reader, message));
        continue_trace(&mut command, |name| message.event.extensions.get(name).map(ToString::to_string));
        if self.keep_stdout {
            command.stdout(Stdio::from(std::io::stderr().as_fd().try_clone_to_owned()?));
        }
        Ok(command)
    }

    /// Returns the payload, downloading it if it is not inline. Retries while the server is unavailable.
    async fn data_of(&self, message: &LeasedMessage) -> Result<Vec<u8>, Ended> {
        let Some(data) = &message.event.data else { return Ok(Vec::new()) };
        if let Some(bytes) = data.bytes() {
            return Ok(bytes.into_owned());
        }
        let generation = Some(message.lease.lease_generation);
        loop {
            let fetched =
                self.client.message_data(self.reader.home(), &message.message_id, generation, None).await;
            let error = match fetched {
                Ok(fetched) => return Ok(fetched.bytes.to_vec()),
                Err(error) => error,
            };
            let reason = format!("its payload cannot be read: {error}");
            match error.code() {
                Some(ErrorCode::LeaseStale | ErrorCode::MessageNotFound | ErrorCode::UnsuitedResource) => {
                    return Err(Ended::not_run(reason));
                }
                _ if error.is_retryable() => {
                    tokio::time::sleep(DOWNLOAD_RETRY_DELAY.max(error.retry_after().unwrap_or_default()))
                        .await;
                }
                _ => return Err(Ended::fault(reason)),
            }
        }
    }
}

/// Returns a command that runs in its own process group, with the worker's connection settings.
pub(crate) fn command(program: &OsStr, environment: &[(&'static str, String)]) -> Command {
    let mut command = Command::new(program);
    // This worker may itself be another message's command.
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_of_one_message(name)) {
        command.env_remove(name);
    }
    command
        .env_remove(crate::access_arguments::ADMIN_KEY)
        .env_remove(crate::region_arguments::REGION_KEY)
        .envs(environment.iter().cloned());
    command.stdin(Stdio::piped()).stderr(Stdio::piped()).process_group(0).kill_on_drop(true);
    command
}

/// Sets the variables from which OpenTelemetry SDKs read a W3C trace context. Without a `traceparent`, the command
/// inherits the worker's.
pub(crate) fn continue_trace(command: &mut Command, context: impl Fn(&str) -> Option<String>) {
    let Some(parent) = context("traceparent") else { return };
    command.env("TRACEPARENT", parent).env_remove("TRACESTATE");
    command.envs(context("tracestate").map(|state| ("TRACESTATE", state)));
}

/// Writes `data` to the child's stdin and waits for it to exit. Terminates it if `stop` returns a reason.
pub(super) async fn supervise(
    mut child: Child,
    data: &[u8],
    stop: impl Future<Output = &'static str>,
) -> Ended {
    let mut groups = Groups::of(&child);
    let mut stdin = child.stdin.take();
    let feed = async {
        if let Some(stdin) = &mut stdin {
            // A command need not read its whole payload.
            let _: std::io::Result<()> = stdin.write_all(data).await;
        }
        drop(stdin.take());
        // Wait only for the command's exit, because a background process may keep its stdin open.
        std::future::pending::<Infallible>().await
    };
    let status = tokio::select! {
        status = child.wait() => status,
        never = feed => match never {},
        reason = stop => return ended(child, groups, reason).await,
    };
    groups.let_go();
    match status {
        Ok(status) => Ended::of(status),
        Err(error) => Ended::fault(format!("waiting for the command failed: {error}")),
    }
}

/// Terminates the command's process groups with SIGTERM, and with SIGKILL after the grace period.
async fn ended(mut child: Child, mut groups: Groups, reason: &str) -> Ended {
    groups.signal(Signal::TERM);
    // The shell may exit long before its children, or after them. Each check drops the groups that have emptied.
    let emptied = async {
        while groups.have_processes() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let over = async { tokio::join!(child.wait(), emptied).0 };
    let status = if let Ok(status) = tokio::time::timeout(TERMINATE_GRACE, over).await {
        groups.let_go();
        status
    } else {
        drop(groups);
        child.wait().await
    };
    let code = status.ok().and_then(|status| status.code());
    Ended {
        code,
        is_terminated: true,
        ..Ended::not_run(format!("the command was terminated because {reason}"))
    }
}

/// Returns whether a spawn failed because of the message: its attributes are too long for the environment or
/// contain a NUL.
fn is_of_message(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::ArgumentListTooLong | ErrorKind::InvalidInput)
}

const EXTENSION: &str = "MILLPOND_EXTENSION_";
const JOB: &str = "MILLPOND_JOB_";
/// Variables that every message has.
const REQUIRED: [&str; 6] = [
    "MILLPOND_MESSAGE_ID",
    "MILLPOND_DELIVERY_COUNT",
    "MILLPOND_LEASE_EXPIRE_TIME",
    "MILLPOND_EVENT_ID",
    "MILLPOND_SOURCE",
    "MILLPOND_TYPE",
];
/// Variables that only some messages have.
const OPTIONAL: [&str; 4] =
    ["MILLPOND_SUBJECT", "MILLPOND_TIME", "MILLPOND_CONTENT_TYPE", "MILLPOND_DATA_SCHEMA"];

/// Returns whether a variable describes one message or job and may be absent for another.
fn is_of_one_message(name: &OsStr) -> bool {
    let own = |name: &str| OF_READER.contains(&name) || REQUIRED.contains(&name) || OPTIONAL.contains(&name);
    name.to_str().is_some_and(|name| name.starts_with(EXTENSION) || name.starts_with(JOB) || own(name))
}

/// Returns the environment variables that describe a message to its command.
fn variables(reader: &Reader, message: &LeasedMessage) -> Vec<(OsString, OsString)> {
    let event = &message.event;
    let expires = humantime::format_rfc3339_millis(message.lease_expire_time).to_string();
    let mut variables = vec![
        ("MILLPOND_MESSAGE_ID".to_owned(), message.message_id.clone()),
        ("MILLPOND_DELIVERY_COUNT".to_owned(), message.delivery_count.to_string()),
        ("MILLPOND_LEASE_GENERATION".to_owned(), message.lease.lease_generation.to_string()),
        ("MILLPOND_LEASE_EXPIRE_TIME".to_owned(), expires),
        ("MILLPOND_EVENT_ID".to_owned(), event.id.clone()),
        ("MILLPOND_SOURCE".to_owned(), event.source.clone()),
        ("MILLPOND_TYPE".to_owned(), event.kind.clone()),
    ];
    let [queue, topic, group, delivery] = OF_READER.map(str::to_owned);
    match reader {
        Reader::Queue(name) => variables.push((queue, name.clone())),
        Reader::Group { topic: name, group: id, .. } => {
            variables.extend([(topic, name.clone()), (group, id.clone())]);
            variables.extend(message.lease.delivery.map(|number| (delivery, number.to_string())));
        }
    }
    let optional = [&event.subject, &event.time, &event.data_content_type, &event.data_schema];
    variables.extend(
        OPTIONAL.iter().zip(optional).filter_map(|(name, value)| Some(((*name).to_owned(), value.clone()?))),
    );
    for (name, value) in &event.extensions {
        variables.push((format!("{EXTENSION}{}", name.to_ascii_uppercase()), value.to_string()));
    }
    variables.into_iter().map(|(name, value)| (name.into(), value.into())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spawn_errors_are_attributed_to_the_message_or_the_machine() {
        let spawn =
            |value: String| Command::new("true").env("X", value).spawn().expect_err("too long").kind();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
        runtime.block_on(async {
            assert!(is_of_message(spawn("x".repeat(16 << 20))));
            assert!(is_of_message(spawn("a\0b".to_owned())));
        });
        assert!(!is_of_message(ErrorKind::NotFound) && !is_of_message(ErrorKind::OutOfMemory));
    }
}
