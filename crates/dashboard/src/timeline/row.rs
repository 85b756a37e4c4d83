//! One row of a timeline, and the text of its result or error.

use millpond_api::response::{JobStep, Json, Time};
use serde::Serialize;
use serde_json::Value;
use uuid::Uuid;

use crate::json::indent;
use crate::payload::hidden_label;

/// The most characters of a result or an error that a row shows.
const TEXT_CHARS_MAX: usize = 2_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    /// Time in the queue, or an end outside any attempt.
    Idle,
    Attempt,
    Step,
    Sleep,
    Wait,
    Signal,
    Call,
    Child,
    /// Stands for a series of steps.
    Folded,
    /// Leads to rows that are not shown, and has no bar.
    Link,
}

/// The source of the rows below a row.
pub(super) enum Branch {
    Call { queue: String, id: Uuid, step: Box<JobStep> },
    Child { queue: String, id: Uuid, shows_steps: bool },
}

#[derive(Serialize)]
pub(super) struct Row {
    /// Identifies it across refreshes, so that it stays unfolded.
    pub(super) key: String,
    pub(super) kind: Kind,
    pub(super) name: String,
    /// The number of its step, if the job can be retried from that.
    pub(super) number: Option<u32>,
    pub(super) state: &'static str,
    /// What later runs do about its failure, or how a child belongs to its call.
    pub(super) remark: Option<&'static str>,
    pub(super) depth: usize,
    /// The page to which its name links.
    pub(super) page: Option<String>,
    pub(super) start: Time,
    pub(super) end: Option<Time>,
    /// Whether a handler ran for all of it, in which case the axis never shortens it.
    pub(super) is_work: bool,
    /// A line that is always shown.
    pub(super) note: Option<String>,
    /// Phrases that are shown when it is unfolded.
    pub(super) facts: Vec<String>,
    pub(super) error: Option<String>,
    pub(super) result: Option<String>,
    pub(super) is_unfolded: bool,
    #[serde(skip)]
    pub(super) branch: Option<Branch>,
}

impl Row {
    pub(super) fn new(kind: Kind, name: String, state: &'static str, start: Time, end: Option<Time>) -> Self {
        Self {
            key: format!("{kind:?} {name}"),
            kind,
            name,
            state,
            number: None,
            remark: None,
            depth: 0,
            page: None,
            start,
            end,
            is_work: false,
            note: None,
            facts: Vec::new(),
            error: None,
            result: None,
            is_unfolded: false,
            branch: None,
        }
    }

    pub(super) fn link(name: String, page: String) -> Self {
        Self { page: Some(page), ..Self::new(Kind::Link, name, "", Time(0), None) }
    }
}

fn shortened(text: &str) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

pub(super) fn result_text(result: &Json) -> String {
    hidden_label(result.text().as_bytes()).map_or_else(|| indent(&shortened(result.text())), str::to_owned)
}

/// Returns an error's summary, followed by its stack. The summary of one without a message is its JSON.
pub(super) fn error_text(error: &Json) -> String {
    let fields: Value = serde_json::from_str(error.text()).unwrap_or_default();
    let summary = match (fields["name"].as_str(), fields["message"].as_str()) {
        (Some(name), Some(message)) => &format!("{name}: {message}"),
        (_, message) => message.or(hidden_label(error.text().as_bytes())).unwrap_or(error.text()),
    };
    match fields["stack"].as_str() {
        Some(stack) if stack.starts_with(summary) => shortened(stack),
        Some(stack) => format!("{}\n{}", shortened(summary), shortened(stack)),
        None => shortened(summary),
    }
}
