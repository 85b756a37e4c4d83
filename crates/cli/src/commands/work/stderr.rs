//! Copies a command's stderr to the worker's, and turns its end into the error of a failed attempt.
//!
//! A background process can hold the pipe open forever, so nothing waits for the pipe to close.

use std::io::Write as _;
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use millpond_client::{CancellationToken, ERROR_BYTES_MAX};
use millpond_rules::evidence::python_exception;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, ChildStderr};

use super::child::{self, Ended};

/// How much of the end of stderr is kept.
const BYTES_KEPT: usize = 4 << 10;
/// The longest line of stderr in an error's summary.
const SUMMARY_CHARS_MAX: usize = 300;
/// How long a stopped command's last output may wait for a stalled reader of the worker's stderr.
const LAST_WRITE: Duration = Duration::from_secs(1);
/// How often a `cat` that copies for a background process is checked for having exited.
const REAP_EVERY: Duration = Duration::from_secs(1);
/// The beginnings of lines that runtimes and build tools print after the actual error.
const TRAILERS: &[&str] = &[
    "note: ",
    "stack backtrace:",
    "Node.js v",
    "exit status ",
    "make: ***",
    "npm error ",
    "Stack trace:",
    "Execution halted",
];
/// The beginnings of lines that continue the error of a PostgreSQL client or SQLAlchemy.
const CONTINUATIONS: &[&str] =
    &["DETAIL: ", "HINT: ", "CONTEXT: ", "LINE ", "[SQL: ", "[parameters: ", "(Background on this error"];

/// The end of a command's stderr.
#[derive(Default)]
pub(crate) struct Tail(Vec<u8>);

/// Runs a child whose stderr is piped, as [`child::supervise`] does.
pub(crate) async fn supervise<Stop: Future<Output = &'static str>>(
    mut child: Child,
    data: &[u8],
    stop: impl Fn() -> Stop,
) -> (Ended, Tail) {
    let mut pipe = child.stderr.take().expect("the caller pipes stderr");
    let (exited, mut tail) = (CancellationToken::new(), Tail::default());
    let running = async {
        let ended = child::supervise(child, data, stop()).await;
        exited.cancel();
        ended
    };
    let copying = async {
        let give_up = async {
            exited.cancelled().await;
            stop().await;
            tokio::time::sleep(LAST_WRITE).await;
        };
        tokio::select! {
            () = copy_until(&exited, &mut pipe, &mut tail) => {}
            () = give_up => {}
        }
    };
    let (ended, ()) = tokio::join!(running, copying);
    release(pipe).await;
    (ended, tail)
}

/// Closes the pipe of a command that has exited, unless that would kill a background process at its next write.
async fn release(mut pipe: ChildStderr) {
    // The pipe is non-blocking, so this reports its end without waiting for it.
    let mut byte = [0];
    match rustix::io::read(&pipe, &mut byte) {
        Ok(0) => return,
        Ok(_) => drop(tokio::time::timeout(LAST_WRITE, write(byte.to_vec())).await),
        Err(_) => {}
    }
    match spawn_cat(&pipe) {
        // Waiting through tokio would hold a pidfd for each process.
        Ok(mut cat) => tokio::spawn(async move {
            while matches!(cat.try_wait(), Ok(None)) {
                tokio::time::sleep(REAP_EVERY).await;
            }
        }),
        Err(_) => tokio::spawn(async move {
            while let Some(chunk) = read(&mut pipe).await {
                write(chunk).await;
            }
        }),
    };
}

/// Starts a `cat` that copies the pipe to the worker's stderr, and can outlive the worker.
fn spawn_cat(pipe: &ChildStderr) -> std::io::Result<std::process::Child> {
    let mut cat = Command::new("cat");
    cat.stdin(pipe.as_fd().try_clone_to_owned()?).stdout(std::io::stderr()).stderr(Stdio::null());
    cat.env_remove(crate::access_arguments::ADMIN_KEY)
        .env_remove(crate::region_arguments::REGION_KEY)
        .process_group(0);
    // Both descriptors share the mode: `cat` needs a blocking pipe, and tokio a non-blocking one.
    rustix::io::ioctl_fionbio(pipe, false)?;
    cat.spawn().or_else(|error| {
        rustix::io::ioctl_fionbio(pipe, true)?;
        Err(error)
    })
}

/// Copies the pipe until the command has exited, and then what it holds at that moment.
async fn copy_until(exited: &CancellationToken, pipe: &mut ChildStderr, tail: &mut Tail) {
    loop {
        let chunk = tokio::select! {
            biased;
            () = exited.cancelled() => break,
            chunk = read(pipe) => chunk,
        };
        let Some(chunk) = chunk else { return };
        tail.push(&chunk);
        write(chunk).await;
    }
    let pending = rustix::io::ioctl_fionread(&*pipe).unwrap_or(0);
    let mut rest = vec![0; usize::try_from(pending).unwrap_or(0)];
    if !rest.is_empty() && pipe.read_exact(&mut rest).await.is_ok() {
        tail.push(&rest);
        write(rest).await;
    }
}

/// Returns the next bytes of a pipe, or `None` at its end.
pub(crate) async fn read(pipe: &mut (impl AsyncRead + Unpin)) -> Option<Vec<u8>> {
    let mut chunk = Vec::with_capacity(64 << 10);
    (pipe.read_buf(&mut chunk).await.ok()? > 0).then_some(chunk)
}

/// Writes on another thread, so that a slow reader cannot delay lease extensions. A closed stderr fails no command.
async fn write(chunk: Vec<u8>) {
    let _ = tokio::task::spawn_blocking(move || std::io::stderr().write_all(&chunk)).await;
}

impl Tail {
    fn push(&mut self, chunk: &[u8]) {
        self.0.extend(chunk);
        self.0.drain(..self.0.len().saturating_sub(BYTES_KEPT));
    }

    /// Returns the kept bytes as text.
    pub(crate) fn text(&self) -> String {
        String::from_utf8_lossy(&self.0).trim_end().to_owned()
    }

    /// Returns an attempt's error: `cause` and the most informative line, then as much of the end as fits.
    pub(crate) fn error(&self, cause: &str) -> String {
        let text = plain(&self.text());
        let text = text.trim_start_matches('\n').trim_end();
        let Some(line) = most_telling(text) else { return cause.to_owned() };
        let line: String = line.trim().chars().take(SUMMARY_CHARS_MAX).collect();
        let summary = format!("{cause}: {line}");
        if text.trim() == line {
            return summary;
        }
        let room = ERROR_BYTES_MAX.saturating_sub(summary.len() + 1);
        let start = text.ceil_char_boundary(text.len().saturating_sub(room));
        format!("{summary}\n{}", &text[start..])
    }
}

/// Removes colours and other terminal control sequences, and ends lines at carriage returns.
fn plain(text: &str) -> String {
    let (mut plain, mut characters) = (String::new(), text.chars().peekable());
    while let Some(character) = characters.next() {
        match character {
            '\u{1b}' if characters.next_if_eq(&'[').is_some() => {
                characters.find(|own| !(' '..='?').contains(own));
            }
            '\r' if characters.peek() != Some(&'\n') => plain.push('\n'),
            '\n' | '\t' => plain.push(character),
            _ if character.is_control() => {}
            _ => plain.push(character),
        }
    }
    plain
}

/// Returns the last line that is not part of a stack trace or a trailer, or else the last line.
fn most_telling(text: &str) -> Option<&str> {
    let is_telling = |line: &&str| {
        !line.starts_with(char::is_whitespace)
            && line.contains(char::is_alphabetic)
            && !TRAILERS.iter().chain(CONTINUATIONS).any(|start| line.starts_with(start))
    };
    // Go does not indent the function names in its stack traces.
    let go_panic = text.lines().rfind(|line| line.starts_with("panic: "));
    // Every line of a Python exception group is indented. An earlier traceback may be that of a handled error.
    let ends_with_group = text.ends_with("+------------------------------------");
    let exception = go_panic.or_else(|| python_exception(text).filter(|_| ends_with_group));
    exception.or_else(|| text.lines().rfind(is_telling)).or_else(|| text.lines().next_back())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(stderr: &str) -> String {
        let mut tail = Tail::default();
        tail.push(stderr.as_bytes());
        tail.error("exit code 1")
    }

    #[test]
    fn the_summary_is_the_error_and_not_its_stack_trace() {
        for (stderr, summary) in [
            ("starting\ndisk full\n\n", "disk full"),
            ("Traceback (most recent call last):\n  File \"a.py\"\nKeyError: 'to'\n", "KeyError: 'to'"),
            (
                "a.js:1\n^\n\nTypeError: no\n    at a.js:1:7 {\n  code: 1\n}\n\nNode.js v22.1.0\n",
                "TypeError: no",
            ),
            (
                "thread 'main' panicked at a.rs:1:2:\nno route\nnote: run with `RUST_BACKTRACE=1`\n",
                "no route",
            ),
            (
                "panic: nil map\n\ngoroutine 1 [running]:\nmain.main()\n\ta.go:3\nexit status 2\n",
                "panic: nil map",
            ),
            ("    f()\n  File \"a.py\"\nOSError: refused\nHINT: start it\n", "OSError: refused"),
            (
                "  |   File \"a.py\"\n  | ExceptionGroup: tasks\n  +-+--- 1 ---\n    +------------------------------------\n",
                "ExceptionGroup: tasks",
            ),
            ("  File \"a.py\"\nKeyError: 'handled'\ndisk full\n", "disk full"),
            ("10%\r50%\r\u{1b}[1;31mfailed\u{1b}[0m\r\n", "failed"),
            ("  one\n  two\n", "two"),
        ] {
            assert_eq!(error(stderr).lines().next(), Some(&*format!("exit code 1: {summary}")), "{stderr}");
        }
        assert_eq!((error(" \n"), error("no\n")), ("exit code 1".to_owned(), "exit code 1: no".to_owned()));
    }

    #[test]
    fn a_long_error_keeps_the_end_of_stderr() {
        for stderr in [format!("{}the end", "grüße\n".repeat(2_000)), format!("{}the end", "𝄞".repeat(2_000))]
        {
            let error = error(&stderr);
            assert!(error.len() <= ERROR_BYTES_MAX && error.ends_with("the end"), "{error}");
        }
    }
}
