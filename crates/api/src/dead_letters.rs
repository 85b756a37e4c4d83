//! Requests and responses for listing, replaying and redriving dead letters.
//!
//! Time ranges select by dead-letter time. The start is inclusive and the end exclusive.

use crate::input_error::{Fault, InputError};
use crate::limits::{DEAD_LETTERS_PAGE_MAX, MESSAGE_ID_BYTES_MAX, MESSAGE_IDS_PER_CALL_MAX};
use crate::message::{Message, push_messages};
use crate::name::QueueReference;
use crate::reader::{Node, Object};
use crate::{page, time, writer};

/// The query parameters of a list request.
pub const DEAD_LETTERS_PARAMETERS: &[&str] = &["end_time", "page_size", "page_token", "start_time"];
/// Fields of a replay, which are also the filters of a redrive.
pub(crate) const REPLAY_NAMES: &[&str] = &["start_time", "end_time", "message_ids"];
/// Fields of a redrive.
pub(crate) const REDRIVE_NAMES: &[&str] = &["destination", "start_time", "end_time", "message_ids"];

/// A range of dead-letter times, in Unix milliseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimeSpan {
    /// The inclusive start, or `None` if unbounded.
    pub start: Option<i64>,
    /// The exclusive end, or `None` if unbounded.
    pub end: Option<i64>,
}

impl TimeSpan {
    /// Creates a range, checking that the end is after the start.
    fn new(start: Option<i64>, end: Option<i64>) -> Result<TimeSpan, Fault> {
        if let (Some(start), Some(end)) = (start, end)
            && start >= end
        {
            return Err(Fault::new(format!("a time after start_time, which is {}", time::render(start))));
        }
        Ok(TimeSpan { start, end })
    }
}

/// A request to list dead letters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListDeadLettersRequest {
    /// At most this many messages.
    pub page_size: u32,
    /// The range of dead-letter times.
    pub died: TimeSpan,
    /// The previous page's last position, as passed to [`ListDeadLettersRequest::token_after`].
    pub after: Option<String>,
    scope: [String; 3],
}

impl ListDeadLettersRequest {
    /// Parses the query parameters for listing the dead letters of `queue`.
    pub fn parse<'q>(
        queue: &impl std::fmt::Display,
        parameter: impl Fn(&str) -> Option<&'q str>,
    ) -> Result<ListDeadLettersRequest, InputError> {
        let moment = |name: &str| {
            let text = parameter(name);
            text.map(|text| time::parse(text).map_err(|fault| fault.at(name, text))).transpose()
        };
        let refuse = |fault: Fault| fault.at("end_time", parameter("end_time").unwrap_or_default());
        let died = TimeSpan::new(moment("start_time")?, moment("end_time")?).map_err(refuse)?;
        let bound = |millis: Option<i64>| millis.map(|millis| millis.to_string()).unwrap_or_default();
        let mut request = ListDeadLettersRequest {
            page_size: page::read_size(parameter("page_size"), DEAD_LETTERS_PAGE_MAX)?,
            died,
            after: None,
            scope: [format!("{queue}/dead-letters"), bound(died.start), bound(died.end)],
        };
        let after = parameter("page_token").map(|token| page::read_token(&request.scope(), token));
        request.after = after.transpose()?;
        Ok(request)
    }

    /// Returns the token for the page after this position.
    pub fn token_after(&self, position: &str) -> String {
        page::token(&self.scope(), position)
    }

    fn scope(&self) -> [&str; 3] {
        self.scope.each_ref().map(String::as_str)
    }
}

/// The dead letters that a replay or redrive applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selection {
    /// All that were dead-lettered in this time range.
    Died(TimeSpan),
    /// 1 to 100 message IDs, each any string of up to 128 bytes. IDs that match no dead letter of the queue
    /// are ignored.
    Messages(Vec<String>),
}

impl Default for Selection {
    fn default() -> Self {
        Self::Died(TimeSpan::default())
    }
}

/// A `:replay` request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplayRequest {
    /// The dead letters to replay.
    pub selection: Selection,
}

/// A `:redrive` request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RedriveRequest {
    /// The destination. `None` returns each message to its source queue.
    pub destination: Option<QueueReference>,
    /// The dead letters to move.
    pub selection: Selection,
}

impl ReplayRequest {
    /// Parses a request body. An empty body replays all dead letters.
    pub fn parse(body: &[u8]) -> Result<ReplayRequest, InputError> {
        Self::read(body, REPLAY_NAMES)
    }

    /// Parses a body of Sylphx's API. It is ProtoJSON, in which a null time is an omitted one.
    pub fn parse_sylphx(body: &[u8]) -> Result<ReplayRequest, InputError> {
        Self::read(body, &["message_ids"])
    }

    fn read(body: &[u8], never_null: &[&str]) -> Result<ReplayRequest, InputError> {
        let root = Node::optional_root(body)?;
        let mut object = root.object(REPLAY_NAMES)?;
        object.check_filters(never_null)?;
        Ok(ReplayRequest { selection: read_selection(&mut object)? })
    }
}

impl RedriveRequest {
    /// Parses a request body. An empty body returns all dead letters to their source queues.
    pub fn parse(body: &[u8]) -> Result<RedriveRequest, InputError> {
        let root = Node::optional_root(body)?;
        let mut object = root.object(REDRIVE_NAMES)?;
        object.check_filters(REPLAY_NAMES)?;
        let destination =
            object.optional("destination", |node| QueueReference::parse(&node.path(), &node.string()?))?;
        Ok(RedriveRequest { destination, selection: read_selection(&mut object)? })
    }
}

fn read_selection(object: &mut Object<'_, '_>) -> Result<Selection, InputError> {
    let start = object.optional("start_time", |node| node.time())?;
    let died = object.optional("end_time", |node| {
        TimeSpan::new(start, Some(node.time()?)).map_err(|fault| node.refuse(fault))
    })?;
    let died = died.unwrap_or(TimeSpan { start, end: None });
    let messages = object.optional("message_ids", |node| {
        if died != TimeSpan::default() {
            return Err(node.refuse(Fault::new("to be omitted when start_time or end_time is set")));
        }
        let ids = node.list(1..=MESSAGE_IDS_PER_CALL_MAX)?;
        ids.map(|node| node.string_of(1..=MESSAGE_ID_BYTES_MAX)).collect()
    })?;
    Ok(messages.map_or(Selection::Died(died), Selection::Messages))
}

/// Renders a page of dead letters. An empty token marks the last page.
pub fn render_dead_letters(messages: &[Message], next_page_token: &str) -> String {
    let mut out = String::from("{");
    push_messages(&mut out, messages);
    writer::push_text_field(&mut out, "next_page_token", next_page_token);
    out.push('}');
    out
}

/// Renders the `:replay` response.
pub fn render_replayed(count: u64) -> String {
    let mut out = String::from("{");
    writer::push_text_field(&mut out, "replayed_count", &count.to_string());
    out.push('}');
    out
}

/// Renders the `:redrive` response.
pub fn render_redriven(redriven: u64, skipped: u64) -> String {
    let mut out = String::from("{");
    writer::push_text_field(&mut out, "redriven_count", &redriven.to_string());
    writer::push_text_field(&mut out, "skipped_count", &skipped.to_string());
    out.push('}');
    out
}
