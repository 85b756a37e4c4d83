//! Sends the records of a file or stream in order, in batches.
//!
//! A file send is resumable. Event IDs and batch idempotency keys derive from one key and the record's position,
//! so running it again with the same file and key sends no duplicates while the server retains the keys.
//! A batch that a proxy rejects as too large is halved. Its first half keeps its key, so a run that splits
//! differently gets a conflict instead of a duplicate.

use std::time::Duration;

use millpond_client::{Client, Data, ErrorCode, Event};

use super::input::Input;
use super::{EVENT_BYTES, Send, send_batch, unreadable};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{count_of, print};
use crate::records::{Layout, Position, Record, suggest_split, warn_of_empty};

/// The server's limit on the events in a request.
const BATCH_EVENTS: usize = 100;
/// The server's limit on the size of a request, less room for the JSON around the events.
const BATCH_BYTES: usize = (1 << 20) - 1_024;
/// How long a batch from stdin waits for its next record.
const IDLE_MAX: Duration = Duration::from_millis(100);

pub(super) async fn send(send: &Send, client: Client, key: &str, mut input: Input) -> Outcome {
    let batch = Batch::default();
    let mut sender = Sender { send, client, key, batch, sent: 0, is_read: true, was_array: false };
    let interrupted = async {
        // Without the signal there is nothing to wait for.
        if tokio::signal::ctrl_c().await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    let done = tokio::select! {
        done = sender.send_all(&mut input) => done,
        () = interrupted => Err(Failure::interrupted(format!("sending to {} stopped", send.called()))),
    };
    input.progress.finish_and_clear();
    let count = count_of(sender.sent, "message");
    if let Err(failure) = done {
        let again = if send.options(String::new()).idempotency_key.is_some() {
            format!("run it again with --idempotency-key {key}: messages already sent are skipped")
        } else {
            "send the rest".to_owned()
        };
        let advice = match (failure.is_usage(), sender.sent) {
            (true, 0) => "nothing was sent; correct it, then run it again".to_owned(),
            (true, _) => format!("{count} sent so far; correct it, then {again}"),
            // Without a response, the last batch may or may not have been stored.
            (false, _) => format!("{count} sent so far; {again}"),
        };
        return Err(failure.advise(advice));
    }
    if sender.sent == 0 {
        warn_of_empty(&input.name);
    }
    if sender.sent == 1 && sender.was_array && send.layout()? == Layout::Json {
        suggest_split(&input.name, "message");
    }
    if !send.common.format.json {
        print(&format!("sent {count} to {}", send.called()))?;
    }
    Ok(Exit::Done)
}

struct Sender<'a> {
    send: &'a Send,
    client: Client,
    key: &'a str,
    batch: Batch,
    sent: u64,
    /// Whether stdout is still open. Sending continues if it is not.
    is_read: bool,
    /// Whether the latest record was a JSON array.
    was_array: bool,
}

/// The events of the next request.
#[derive(Default)]
struct Batch {
    events: Vec<Event>,
    bytes: usize,
    /// Each event's position in the input.
    positions: Vec<Position>,
}

impl Sender<'_> {
    async fn send_all(&mut self, input: &mut Input) -> Outcome<()> {
        while let Some(Record { position, text }) = self.next(input).await? {
            self.was_array = text.starts_with('[');
            let id = format!("{}-{}", self.key, position.id());
            let event =
                self.send.event(&text, self.send.events || is_event(&text), &id).map_err(|error| {
                    let why = match self.was_array {
                        true => "it is an array, not an event; use --split to send its elements".to_owned(),
                        false => unreadable(&error),
                    };
                    Failure::usage(format!("cannot send {position} of {}", input.name), why)
                })?;
            drop(text);
            let size = size_in_batch(&event);
            let full = self.batch.events.len() == BATCH_EVENTS || self.batch.bytes + size > BATCH_BYTES;
            if full || size > EVENT_BYTES {
                self.flush(input).await?;
            }
            self.batch.positions.push(position);
            // One more byte for the comma.
            self.batch.bytes += size + 1;
            self.batch.events.push(event);
            if size > EVENT_BYTES {
                self.flush(input).await?;
            }
        }
        self.flush(input).await
    }

    /// Returns the next record. If the producer is slow, the partial batch is sent meanwhile.
    async fn next(&mut self, input: &mut Input) -> Outcome<Option<Record>> {
        // With the user's key, a repeated run must produce the same batches.
        let fills_batches = !input.is_stdin || self.send.idempotency_key.is_some();
        if fills_batches || self.batch.events.is_empty() {
            return input.next().await;
        }
        if let Ok(record) = tokio::time::timeout(IDLE_MAX, input.next()).await {
            return record;
        }
        self.flush(input).await?;
        input.next().await
    }

    async fn flush(&mut self, input: &Input) -> Outcome<()> {
        let Batch { events, positions, .. } = std::mem::take(&mut self.batch);
        let Some(&last) = positions.last() else { return Ok(()) };
        let mut parts = vec![(0, events.len())];
        while let Some((start, end)) = parts.pop() {
            let first = positions[start];
            let options = self.send.options(format!("{}-{}", self.key, first.id()));
            let error = match send_batch(&self.client, &self.send.to(), &events[start..end], &options).await {
                Ok(ids) => {
                    self.record(input, &ids)?;
                    continue;
                }
                Err(error) => error,
            };
            // After a conflict, an earlier run may have sent a half under this key.
            let is_conflict = error.code() == Some(&ErrorCode::IdempotencyKeyReused);
            if end - start > 1 && (error.is_too_large_for_proxy() || is_conflict) {
                let middle = start.midpoint(end);
                parts.extend([(middle, end), (start, middle)]);
                continue;
            }
            let range = match first.element.or(last.element) {
                None => format!("lines {} to {}", first.line, last.line),
                Some(_) => format!("{first} to {last}"),
            };
            let what = format!("send {range} of {} to {}", input.name, self.send.called());
            return Err(Failure::call(&what, &error));
        }
        Ok(())
    }

    /// Counts and prints the messages of one request.
    fn record(&mut self, input: &Input, ids: &[String]) -> Outcome<()> {
        self.sent += ids.len() as u64;
        input.progress.set_message(format!("{} sent", self.sent));
        if !self.send.common.format.json || !self.is_read {
            return Ok(());
        }
        match self.send.report(ids) {
            Err(failure) if failure.is_unread() => self.is_read = false,
            told => told?,
        }
        Ok(())
    }
}

/// Returns the size of an event in JSON, or only that of a payload too large for a batch, which saves a copy.
fn size_in_batch(event: &Event) -> usize {
    match event.data.as_ref().and_then(Data::bytes) {
        Some(data) if data.len() > EVENT_BYTES => data.len(),
        _ => serde_json::to_string(event).map_or(0, |json| json.len()),
    }
}

/// Returns whether a record is a complete event: an object with `specversion`.
fn is_event(text: &str) -> bool {
    #[derive(serde::Deserialize)]
    struct Marked {
        #[serde(rename = "specversion")]
        _specversion: String,
    }
    text.starts_with('{') && serde_json::from_str::<Marked>(text).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_is_an_event_only_if_it_has_a_specversion() {
        assert!(is_event(r#"{"id": "1", "specversion": "1.0", "data": {}}"#));
        for text in
            [r#"{"data": {"specversion": "1.0"}}"#, r#"["specversion"]"#, "1", r#"{"specversion": 1}"#]
        {
            assert!(!is_event(text), "{text}");
        }
    }
}
