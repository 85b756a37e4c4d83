//! A job's events as text. Stdout gets only its chunks, and neither stream gets a control character.

use std::collections::HashSet;
use std::io::{self, IsTerminal as _};

use millpond_client::jobs::{GapReason, JobEvent, JobEventType, JobState, JobStatus};
use serde_json::value::RawValue;

use crate::commands::job::state::{AWAITED, awaited};
use crate::exit::Outcome;
use crate::output::{count_of, notice, print_json, print_part, when};

/// What has been printed of a stream.
#[derive(Default)]
pub(super) struct Transcript {
    /// The sources of the printed chunks that have not been discarded.
    sources: HashSet<String>,
    is_mid_line: bool,
}

impl Transcript {
    pub(super) fn show(&mut self, event: &JobEvent) -> Outcome<()> {
        let json = |value: &Option<Box<RawValue>>| {
            value.as_ref().map(|value| format!(": {value}")).unwrap_or_default()
        };
        let text = match event.kind {
            JobEventType::Chunk => return self.chunk(event),
            JobEventType::Discard => return self.discard(event),
            JobEventType::Gap if event.reason == Some(GapReason::Limit) => {
                "gap: the stream is full, and later chunks are dropped".to_owned()
            }
            JobEventType::Gap => "gap: chunks were dropped here".to_owned(),
            JobEventType::Position => position(event),
            JobEventType::Progress => format!("progress{}", json(&event.progress)),
            // Any other end is reported as the command's failure.
            JobEventType::Result if event.state == Some(JobState::Completed) => {
                self.end_line()?;
                format!("completed{}", json(&event.output))
            }
            JobEventType::State => state(event),
            _ => return Ok(()),
        };
        self.note(&text);
        Ok(())
    }

    /// Prints a line on stderr. It breaks the stream's line only if the two share a terminal.
    pub(super) fn note(&mut self, text: &str) {
        if self.is_mid_line && io::stdout().is_terminal() && io::stderr().is_terminal() {
            notice("");
            self.is_mid_line = false;
        }
        notice(text);
    }

    pub(super) fn end_line(&mut self) -> Outcome<()> {
        if std::mem::take(&mut self.is_mid_line) { print_part("\n") } else { Ok(()) }
    }

    fn chunk(&mut self, event: &JobEvent) -> Outcome<()> {
        let Some(data) = &event.data else { return Ok(()) };
        self.sources.extend(event.source.clone());
        let Ok(text) = serde_json::from_str::<String>(data.get()) else {
            self.end_line()?;
            return print_json(data);
        };
        if !text.is_empty() {
            self.is_mid_line = !text.ends_with('\n');
        }
        print_part(&text)
    }

    /// Marks the place, because printed text cannot be withdrawn.
    fn discard(&mut self, event: &JobEvent) -> Outcome<()> {
        let count = self.sources.len();
        self.sources.retain(|source| !event.all && !event.sources.contains(source));
        if self.sources.len() < count {
            self.end_line()?;
            let extent = if self.sources.is_empty() { "all" } else { "part" };
            self.note(&format!("discarded: a new run replaces {extent} of the stream above"));
        }
        Ok(())
    }
}

fn state(event: &JobEvent) -> String {
    let name = match (&event.state, &event.waiting_for, event.start_at) {
        (Some(JobState::Active), ..) => "active".to_owned(),
        (_, Some(wait), _) if AWAITED.contains(&wait.kind) => format!("waiting for {}", awaited(wait)),
        (_, Some(wait), _) => format!("deferred for {}", awaited(wait)),
        (_, None, Some(time)) => format!("deferred until {}", when(time)),
        (_, None, None) => event.status.as_ref().map_or("queued", JobStatus::as_str).to_owned(),
    };
    format!("attempt {}: {name}", event.attempt.unwrap_or(1))
}

fn position(event: &JobEvent) -> String {
    let ahead = event.ahead.unwrap_or_default();
    let jobs = count_of(ahead.into(), "job");
    let place = match (ahead, event.capped, event.estimated) {
        (_, true, _) => format!("at least {jobs} ahead"),
        (0, _, true) => "probably next in line".to_owned(),
        (0, _, false) => "next in line".to_owned(),
        (_, _, true) => format!("about {jobs} ahead"),
        (_, _, false) => format!("{jobs} ahead"),
    };
    match event.start_time {
        Some(time) => format!("{place}, estimated start {}", when(time)),
        None => place,
    }
}
