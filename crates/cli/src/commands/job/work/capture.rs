//! Captures a command's stdout and stderr and turns them into the job's output.

use std::io::Write as _;
use std::process::Stdio;
use std::time::Duration;

use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::process::{Child, Command};

use crate::commands::job::input::json_or_text;
use crate::commands::work::child::{self, Ended};

/// The largest output that the server stores.
const OUTPUT_BYTES_MAX: usize = 1 << 20;
/// How much of the end of stderr a failed job's output keeps.
const STDERR_BYTES_KEPT: usize = 4 << 10;
/// How long the pipes are read after the command has exited. A background process can hold them open.
const LINGER: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Captured {
    /// The start of stdout, one byte longer than the limit if it exceeded that.
    stdout: Vec<u8>,
    /// The end of stderr.
    stderr: Vec<u8>,
}

pub(super) fn spawn(command: &mut Command) -> std::io::Result<Child> {
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
}

/// Runs the child as [`child::supervise`] does. Its stderr is also copied to the worker's.
pub(super) async fn run(
    mut child: Child,
    data: &[u8],
    stop: impl Future<Output = &'static str>,
) -> (Ended, Captured) {
    let (mut stdout, mut stderr, mut captured) =
        (child.stdout.take(), child.stderr.take(), Captured::default());
    let (start, end) = (&mut captured.stdout, &mut captured.stderr);
    let read_stdout = async {
        while let Some(chunk) = read(&mut stdout).await {
            start.extend(chunk);
            start.truncate(OUTPUT_BYTES_MAX + 1);
        }
    };
    let read_stderr = async {
        while let Some(chunk) = read(&mut stderr).await {
            end.extend(&chunk);
            end.drain(..end.len().saturating_sub(STDERR_BYTES_KEPT));
            // On another thread, so that a slow reader cannot delay heartbeats. A closed stderr fails no job.
            let _ = tokio::task::spawn_blocking(move || std::io::stderr().write_all(&chunk)).await;
        }
    };
    let ended = {
        let mut reading = std::pin::pin!(async { tokio::join!(read_stdout, read_stderr) });
        let mut running = std::pin::pin!(child::supervise(child, data, stop));
        tokio::select! {
            ended = &mut running => {
                let _ = tokio::time::timeout(LINGER, reading).await;
                ended
            }
            _ = &mut reading => running.await,
        }
    };
    (ended, captured)
}

/// Returns the next bytes of a pipe, or `None` at its end.
async fn read(pipe: &mut Option<impl AsyncRead + Unpin>) -> Option<Vec<u8>> {
    let mut chunk = Vec::with_capacity(64 << 10);
    (pipe.as_mut()?.read_buf(&mut chunk).await.ok()? > 0).then_some(chunk)
}

impl Captured {
    /// Returns the output of a completed job.
    pub(super) fn result(&self) -> Option<Box<RawValue>> {
        let text = String::from_utf8_lossy(&self.stdout);
        let text = text.trim_end_matches(['\r', '\n']);
        let output = (!text.is_empty()).then(|| json_or_text(text))?;
        let fits = self.stdout.len().max(output.get().len()) <= OUTPUT_BYTES_MAX;
        Some(if fits { output } else { not_stored("it is larger than 1 MiB") })
    }

    /// Returns the output of a failed job.
    pub(super) fn error(&self, message: &str, exit_code: Option<i32>) -> Box<RawValue> {
        let stderr = String::from_utf8_lossy(&self.stderr);
        let error = json!({ "message": message, "exit_code": exit_code, "stderr": stderr.trim_end() });
        to_raw_value(&error).expect("a value is valid JSON")
    }
}

/// Returns the output that replaces one that cannot be stored.
pub(super) fn not_stored(reason: &str) -> Box<RawValue> {
    let note = json!({ "message": format!("the command's output was not stored: {reason}") });
    to_raw_value(&note).expect("a value is valid JSON")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stdout_becomes_json_a_string_or_a_note() {
        let result = |stdout: &[u8]| {
            Captured { stdout: stdout.to_vec(), ..Captured::default() }
                .result()
                .map(|json| json.get().to_owned())
        };
        assert_eq!(result(b"\n"), None);
        assert_eq!(result(b"{\"n\": 1.50}\n").as_deref(), Some(r#"{"n": 1.50}"#));
        assert_eq!(result(b"a\nb\xff\n").as_deref(), Some("\"a\\nb\u{fffd}\""));
        // The second fits only until it is escaped.
        for large in [vec![b'1'; OUTPUT_BYTES_MAX + 1], vec![b'\\'; OUTPUT_BYTES_MAX / 2]] {
            assert!(result(&large).is_some_and(|note| note.contains("larger than 1 MiB")));
        }
    }
}
