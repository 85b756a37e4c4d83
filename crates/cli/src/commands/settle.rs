//! `millpond ack`, `nack` and `extend`: operate on leases given as arguments or on stdin.

use std::io::BufRead;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use millpond_client::{Client, ERROR_BYTES_MAX, Error, Lease, Source};
use millpond_rules::evidence::with_summary;
use serde::{Deserialize, Serialize};

use super::Common;
use super::reader::GroupArguments;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{count_of, notice};
use crate::records::{Layout, Records};
use crate::{reading, value};

/// The server's limit on the leases in a request.
const LEASES_PER_CALL: usize = 100;
/// The maximum number of leases on stdin, which is the most that a queue can have. All are parsed before the first
/// request.
const LEASES_MAX: usize = 1_000_000;

#[derive(Serialize)]
struct Answer<'a> {
    settled_count: String,
    stale_leases: &'a [Lease],
}

#[derive(Debug, Args)]
struct Leases {
    /// ID or full name of the queue; omit with --topic
    #[arg(required_unless_present = "topic")]
    queue: Option<String>,

    /// Leases as printed by `lease`: MESSAGE_ID@GENERATION, followed by @DELIVERY for groups; - reads one per
    /// line from stdin, in this form or as JSON
    #[arg(required_unless_present = "topic", value_name = "LEASE")]
    leases: Vec<String>,

    #[command(flatten)]
    group: GroupArguments,

    #[command(flatten)]
    common: Common,
}

#[derive(Debug, Args)]
pub(crate) struct Ack {
    #[command(flatten)]
    leases: Leases,
}

#[derive(Debug, Args)]
pub(crate) struct Nack {
    /// Delay before redelivery, such as 0s or 5m [default: the backoff of the queue or group]
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    delay: Option<Duration>,

    /// Error to record in the messages' attempts; its first line is the summary, and 2048 bytes are kept
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    error: Option<String>,

    #[command(flatten)]
    leases: Leases,
}

#[derive(Debug, Args)]
pub(crate) struct Extend {
    /// New lease duration from now, 1s to 12h [default: the visibility timeout of the queue or group]
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    visibility_timeout: Option<Duration>,

    #[command(flatten)]
    leases: Leases,
}

impl Ack {
    pub(crate) async fn run(&self) -> Outcome {
        self.leases
            .settle("ack", "acked", async |client, source, leases| client.ack(source, leases).await)
            .await
    }
}

impl Nack {
    pub(crate) async fn run(&self) -> Outcome {
        // The server would not see the exception of a traceback that is cut.
        let error = self.error.as_deref().map(with_summary);
        // The error is often a command's output, whose length must not decide whether the nack happens.
        match error.as_deref().map(|error| error.trim().len()) {
            Some(0) => notice("warning: --error is empty, so no error is recorded"),
            Some(bytes) if bytes > ERROR_BYTES_MAX => {
                notice(&format!(
                    "warning: --error has {bytes} bytes; only the first {ERROR_BYTES_MAX} are recorded"
                ));
            }
            _ => {}
        }
        let nack = async |client: &Client, source: &Source, leases: &[Lease]| {
            client.nack_with_error(source, leases, self.delay, error.as_deref().unwrap_or_default()).await
        };
        self.leases.settle("nack", "nacked", nack).await
    }
}

impl Extend {
    pub(crate) async fn run(&self) -> Outcome {
        let extend = async |client: &Client, source: &Source, leases: &[Lease]| {
            client.extend(source, leases, self.visibility_timeout).await
        };
        self.leases.settle("extend", "extended", extend).await
    }
}

impl Leases {
    async fn settle(
        &self,
        verb: &str,
        done: &str,
        call: impl AsyncFn(&Client, &Source, &[Lease]) -> Result<Vec<Lease>, Error>,
    ) -> Outcome {
        let leases = self.read(verb).await?;
        let client = self.common.client()?;
        let reader = self.group.reader(self.queue.as_deref(), None);
        let source = reader.source();
        let (mut stale, mut told, mut failure) = (Vec::new(), 0, None);
        for part in leases.chunks(LEASES_PER_CALL) {
            match call(&client, &source, part).await {
                Ok(more) => stale.extend(more),
                Err(error) => {
                    failure = Some(Failure::call(&format!("{verb} in {}", reader.called()), &error));
                    break;
                }
            }
            told += part.len();
        }
        let settled = (told - stale.len()) as u64;
        if told == 0
            && let Some(failure) = failure
        {
            return Err(failure);
        }
        let answer = Answer { settled_count: settled.to_string(), stale_leases: &stale };
        self.common.format.show(&answer, || format!("{done} {}", count_of(settled, "message")))?;
        if let Some(failure) = failure {
            let rest = count_of((leases.len() - told) as u64, "lease");
            return Err(failure.advise(format!("the last {rest} given may still be held; {verb} them again")));
        }
        if stale.is_empty() {
            return Ok(Exit::Done);
        }
        let named: Vec<String> = stale.iter().map(value::show_lease).collect();
        let why = format!("no longer held: {}", named.join(", "));
        let advice = "the leases expired or were already acked or nacked; lease any remaining messages again";
        Err(Failure::new(Exit::Refused, format!("could not {verb} every lease"), why).advise(advice))
    }

    async fn read(&self, verb: &str) -> Outcome<Vec<Lease>> {
        let refuse = |why: String| Failure::usage(format!("cannot {verb}"), why);
        let mut leases = Vec::new();
        // With a group there is no QUEUE argument, so the first argument is a lease.
        let first = self.queue.as_ref().filter(|_| self.group.is_given());
        if first.is_none() && self.leases.is_empty() {
            return Err(refuse("no leases were specified".to_owned()).advise("pass leases, or - for stdin"));
        }
        for text in first.into_iter().chain(&self.leases) {
            if text != "-" {
                leases.push(value::lease(text).map_err(refuse)?);
                continue;
            }
            // Only the leases are kept, so the size of the payloads around them needs no limit.
            let read =
                reading::records(Path::new("-"), Layout::Text, u64::MAX, |lines| Ok(read_lines(lines)));
            leases.extend(read.await?.map_err(refuse)?);
        }
        Ok(leases)
    }
}

fn read_lines(lines: Records<impl BufRead>) -> Result<Vec<Lease>, String> {
    let mut leases = Vec::new();
    for line in lines {
        let line =
            line.map_err(|error| format!("line {} of stdin cannot be read: {}", error.line, error.cause))?;
        if leases.len() == LEASES_MAX {
            return Err(format!("stdin has more than {LEASES_MAX} leases"));
        }
        leases.push(read_line(line.text.trim())?);
    }
    Ok(leases)
}

/// Parses a lease in its short form, or a lease or leased message in JSON.
fn read_line(line: &str) -> Result<Lease, String> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Form {
        Message { lease: Lease },
        Lease(Lease),
    }
    if !line.starts_with('{') {
        return value::lease(line);
    }
    match serde_json::from_str(line) {
        Ok(Form::Message { lease } | Form::Lease(lease)) => Ok(lease),
        Err(_) => Err(format!("{line} contains no lease, expected the output of `millpond lease --json`")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_is_read_in_every_form_in_which_it_is_printed() {
        let expected = Ok(Lease { message_id: "msg_1".to_owned(), lease_generation: 7, delivery: None });
        for line in [
            "msg_1@7",
            r#"{"message_id": "msg_1", "lease_generation": "7"}"#,
            r#"{"message_id": "x", "event": {}, "lease": {"message_id": "msg_1", "lease_generation": "7"}}"#,
        ] {
            assert_eq!(read_line(line), expected, "{line}");
        }
        let of_group = Lease { message_id: "msg_1".to_owned(), lease_generation: 7, delivery: Some(9) };
        for line in ["msg_1@7@9", r#"{"message_id": "msg_1", "lease_generation": "7", "delivery": "9"}"#] {
            assert_eq!(read_line(line).as_ref(), Ok(&of_group), "{line}");
        }
        assert!(read_line("{}").is_err() && read_line("x").is_err());
    }
}
