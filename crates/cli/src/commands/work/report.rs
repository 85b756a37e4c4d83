//! Output of `work`: a JSON line per message, errors and a progress bar.
//!
//! A dedicated thread writes it, so a slow reader cannot delay lease extensions. The buffer is bounded: a
//! command starts only after a slot for its result is reserved.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use indicatif::ProgressBar;
use millpond_client::{CancellationToken, ErrorCode, WorkerEvent};
use serde::Serialize;
use tokio::sync::mpsc::{self, OwnedPermit};
use tokio::sync::oneshot;

use super::child::Ended;
use crate::commands::reader::Reader;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{notice, print_json};
use crate::progress;

/// The number of items that are buffered for a slow reader.
const BUFFERED_ITEMS: usize = 1_000;

/// The kind of item that a worker processes.
#[derive(Clone, Copy)]
pub(crate) enum Subject {
    Job,
    Message,
}

/// The field that identifies a line's subject.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
enum Id {
    JobId(String),
    MessageId(String),
}

/// One line of `--json`.
#[derive(Serialize)]
struct Line {
    #[serde(flatten)]
    id: Id,
    outcome: &'static str,
    exit_code: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

/// An item for the writer thread.
enum Item {
    /// The expected number of messages.
    Expect(u64),
    /// A message was settled.
    Settled {
        line: Line,
        said: Option<String>,
    },
    Said(String),
    /// The last item. The writer replies once everything has been written.
    End(Option<String>, oneshot::Sender<()>),
}

pub(crate) struct Report {
    reader: Reader,
    subject: Subject,
    items: mpsc::Sender<Item>,
    /// Stops the worker.
    stop: CancellationToken,
    state: Mutex<State>,
    failure: Arc<Mutex<Option<Failure>>>,
}

#[derive(Default)]
struct State {
    /// The exit codes and failure reasons of commands whose messages are being settled.
    endings: HashMap<String, (Option<i32>, Option<String>)>,
    /// The buffer slots that are reserved for results, by message ID.
    rooms: HashMap<String, OwnedPermit<Item>>,
}

impl Report {
    /// Creates a report for a worker that processes at most `concurrency` messages at once.
    pub(super) fn new(
        reader: &Reader,
        subject: Subject,
        json: bool,
        concurrency: usize,
        stop: CancellationToken,
    ) -> Outcome<Self> {
        let (items, received) = mpsc::channel(concurrency + BUFFERED_ITEMS);
        let failure = Arc::default();
        let writer =
            Writer { json, bar: None, is_read: true, stop: stop.clone(), failure: Arc::clone(&failure) };
        // The thread is detached, so it ends with the process if its output is never read.
        let started = std::thread::Builder::new().spawn(move || writer.write(received));
        started.map_err(|error| Failure::new(Exit::Refused, "cannot start", error.to_string()))?;
        Ok(Self { reader: reader.clone(), subject, items, stop, state: Mutex::default(), failure })
    }

    /// Sets the expected number of messages.
    pub(crate) fn expect(&self, total: u64) {
        self.report(Item::Expect(total));
    }

    /// Waits for a buffer slot and reserves it for a message's result.
    pub(crate) async fn room(&self, message_id: &str) {
        if let Ok(room) = self.items.clone().reserve_owned().await {
            self.state().rooms.insert(message_id.to_owned(), room);
        }
    }

    /// Records how a command ended.
    pub(crate) fn ended(&self, message_id: &str, ended: &Ended) {
        self.state().endings.insert(message_id.to_owned(), (ended.code, ended.result.clone().err()));
    }

    /// Reports a local fault that prevents any command from running, and stops leasing.
    pub(crate) fn fault(&self, reason: &str) {
        let what = format!("cannot work on {}", self.reader.called());
        let advice =
            "fix the problem and restart the worker; messages with deliveries left will be redelivered";
        fail(&self.failure, Failure::new(Exit::Unreachable, what, reason).advise(advice));
        self.stop.cancel();
    }

    pub(super) fn event(&self, event: WorkerEvent<'_>) {
        match event {
            WorkerEvent::Acked { message_id } => self.settled(message_id, "acked", None),
            WorkerEvent::Nacked { message_id, reason } => {
                // The nack's error repeats the command's stderr, which was already copied to the worker's.
                let own = self.state().endings.get(message_id).and_then(|(_, reason)| reason.clone());
                self.settled(message_id, "nacked", Some(own.as_deref().unwrap_or(reason)));
            }
            WorkerEvent::Lost { message_id } => {
                let reason = "its lease was lost: it expired, or another client acked or nacked the message";
                self.settled(message_id, "lost", Some(reason));
            }
            WorkerEvent::Paused => {
                let (called, resume) = (self.reader.called(), self.reader.command("resume"));
                self.say(&format!("{called} is paused; resume delivery with `{resume}`"));
            }
            // This refusal stops the worker, which then either reports it or continues as a job worker.
            WorkerEvent::Trouble { error } if error.code() == Some(&ErrorCode::UnsuitedResource) => {}
            WorkerEvent::Trouble { error } => self.say(&error.to_string()),
            _ => {}
        }
    }

    /// Prints a notice on stderr.
    pub(crate) fn say(&self, text: &str) {
        self.report(Item::Said(text.to_owned()));
    }

    /// Writes `last` after all pending output, and waits until it has been written.
    pub(super) async fn finish(&self, last: Option<String>) {
        let (written, all) = oneshot::channel();
        // The thread runs until it receives this item.
        if self.items.send(Item::End(last, written)).await.is_ok() {
            let _: Result<(), _> = all.await;
        }
    }

    /// Returns the failure that stopped the worker, if any.
    pub(super) fn failure(&self) -> Outcome<()> {
        self.failure.lock().unwrap_or_else(PoisonError::into_inner).take().map_or(Ok(()), Err)
    }

    /// Reports the outcome of a message or job.
    pub(crate) fn settled(&self, message_id: &str, outcome: &'static str, reason: Option<&str>) {
        let mut state = self.state();
        let exit_code = state.endings.remove(message_id).and_then(|(code, _)| code);
        let room = state.rooms.remove(message_id);
        drop(state);
        let said = reason.map(|reason| format!("{message_id}: {reason}"));
        let reason = reason.map(str::to_owned);
        let id = match self.subject {
            Subject::Job => Id::JobId(message_id.to_owned()),
            Subject::Message => Id::MessageId(message_id.to_owned()),
        };
        let line = Line { id, outcome, exit_code, reason };
        let item = Item::Settled { line, said };
        match room {
            Some(room) => drop(room.send(item)),
            None => self.report(item),
        }
    }

    /// Queues an item, or drops it if the buffer is full, so that a stalled reader blocks nothing.
    fn report(&self, item: Item) {
        let _: Result<(), _> = self.items.try_send(item);
    }

    fn state(&self) -> std::sync::MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Records a failure, unless there is an earlier one.
fn fail(place: &Mutex<Option<Failure>>, failure: Failure) {
    place.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert(failure);
}

/// The writer of the output, which runs on its own thread.
struct Writer {
    json: bool,
    bar: Option<ProgressBar>,
    /// Whether stdout is still open. The worker continues if it is not.
    is_read: bool,
    stop: CancellationToken,
    failure: Arc<Mutex<Option<Failure>>>,
}

impl Writer {
    fn write(mut self, mut items: mpsc::Receiver<Item>) {
        while let Some(item) = items.blocking_recv() {
            match item {
                Item::Expect(total) => self.bar = Some(progress::of_messages(total)),
                Item::Said(text) => self.say(&text),
                Item::Settled { line, said } => {
                    if let Some(text) = said {
                        self.say(&text);
                    }
                    self.settled(&line);
                }
                Item::End(last, written) => {
                    if let Some(bar) = &self.bar {
                        bar.finish_and_clear();
                    }
                    if let Some(text) = last {
                        self.say(&text);
                    }
                    // The receiver may have stopped waiting.
                    let _: Result<(), ()> = written.send(());
                    return;
                }
            }
        }
    }

    fn settled(&mut self, line: &Line) {
        if let Some(bar) = &self.bar
            && matches!(line.outcome, "acked" | "completed")
        {
            bar.inc(1);
            bar.set_length(bar.length().unwrap_or(0).max(bar.position()));
        }
        if !self.json || !self.is_read {
            return;
        }
        if let Err(failure) = print_json(line) {
            self.is_read = false;
            if !failure.is_unread() {
                fail(&self.failure, failure);
                self.stop.cancel();
            }
        }
    }

    fn say(&self, text: &str) {
        let write = || notice(&format!("millpond: {text}"));
        match &self.bar {
            Some(bar) => bar.suspend(write),
            None => write(),
        }
    }
}
