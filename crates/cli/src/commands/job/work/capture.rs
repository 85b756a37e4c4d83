//! Captures a command's stdout and stderr and turns them into the job's output.

use std::process::Stdio;
use std::time::Duration;

use millpond_client::jobs::JobFailure;
use serde_json::value::{RawValue, to_raw_value};
use tokio::process::{Child, Command};

use crate::commands::job::input::json_or_text;
use crate::commands::work::child::Ended;
use crate::commands::work::stderr::{self, Tail};

/// The largest output that the server stores.
const OUTPUT_BYTES_MAX: usize = 1 << 20;
/// How long stdout is read after the command has exited. A background process can hold it open.
const LINGER: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Captured {
    /// The start of stdout, one byte longer than the limit if it exceeded that.
    stdout: Vec<u8>,
    stderr: Tail,
}

pub(super) fn spawn(command: &mut Command) -> std::io::Result<Child> {
    command.stdout(Stdio::piped()).spawn()
}

/// Runs the child as [`stderr::supervise`] does, and reads its stdout.
pub(super) async fn run<Stop: Future<Output = &'static str>>(
    mut child: Child,
    data: &[u8],
    stop: impl Fn() -> Stop,
) -> (Ended, Captured) {
    let (mut pipe, mut stdout) = (child.stdout.take().expect("`spawn` pipes stdout"), Vec::new());
    let (ended, stderr) = {
        let mut reading = std::pin::pin!(async {
            while let Some(chunk) = stderr::read(&mut pipe).await {
                stdout.extend(chunk);
                stdout.truncate(OUTPUT_BYTES_MAX + 1);
            }
        });
        let mut running = std::pin::pin!(stderr::supervise(child, data, stop));
        tokio::select! {
            ended = &mut running => {
                let _ = tokio::time::timeout(LINGER, reading).await;
                ended
            }
            () = &mut reading => running.await,
        }
    };
    (ended, Captured { stdout, stderr })
}

impl Captured {
    /// Returns the output of a completed job. The worker repairs lone surrogates, and replaces an output above the
    /// limit with an `output_error`.
    pub(super) fn result(&self) -> Option<Box<RawValue>> {
        let text = String::from_utf8_lossy(&self.stdout);
        if self.stdout.len() > OUTPUT_BYTES_MAX {
            // Trimming or parsing the captured start could make it fit, and it would pass for the whole output.
            return Some(to_raw_value(&text).expect("a string is valid JSON"));
        }
        let text = text.trim_end_matches(['\r', '\n']);
        (!text.is_empty()).then(|| json_or_text(text))
    }

    /// Returns the failure to store for a command that did not succeed.
    pub(super) fn failure(&self, ended: &Ended) -> JobFailure {
        let message = ended.error(&self.stderr).unwrap_or_default();
        JobFailure::new(message).with("exit_code", ended.code).with("stderr", self.stderr.text())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stdout_becomes_json_or_a_string_and_a_truncated_one_never_fits() {
        let result = |stdout: &[u8]| {
            Captured { stdout: stdout.to_vec(), ..Captured::default() }
                .result()
                .map(|json| json.get().to_owned())
        };
        assert_eq!(result(b"\n"), None);
        assert_eq!(result(b"{\"n\": 1.50}\n").as_deref(), Some(r#"{"n": 1.50}"#));
        assert_eq!(result(b"a\nb\xff\n").as_deref(), Some("\"a\\nb\u{fffd}\""));
        for byte in *b"1\n" {
            let truncated = vec![byte; OUTPUT_BYTES_MAX + 1];
            assert!(result(&truncated).is_some_and(|json| json.len() > OUTPUT_BYTES_MAX));
        }
    }
}
