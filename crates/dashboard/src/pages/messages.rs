//! Lists messages by state, and searches them by scanning a bounded number of pages.

use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::json::{items, text};
use crate::payload::Payload;
use crate::resource::Summary;
use crate::visit::Visit;

const LISTED: usize = 25;
const SCAN_PAGE_SIZE: usize = 100;
const SCAN_PAGES_MAX: usize = 10;
/// A search stops after the page in which it has read this many bytes of payloads.
const SCAN_BYTES_MAX: usize = 8 << 20;

pub(super) async fn load(visit: &Visit, summary: &Summary) -> Result<Value> {
    let states: &[&str] = match summary.kind {
        "queue" => &["ready", "delayed", "leased", "dead", "completed"],
        "group" => &["ready", "delayed", "leased", "dead"],
        _ => &["ready", "delayed"],
    };
    let state = match visit.query.get("state") {
        "" => states.iter().find(|state| summary.count(state) != 0).unwrap_or(&states[0]),
        state if states.contains(&state) => state,
        state => return Err(Error::invalid(format!("state is {state:?}, expected {}", states.join(", ")))),
    };
    let search = visit.query.get("search").trim().to_lowercase();
    if !search.is_empty() {
        visit.require_payloads()?;
    }
    let (mut scan, mut token) = (Scan::new(&search), visit.query.get("page_token").to_owned());
    for _ in 0..if search.is_empty() { 1 } else { SCAN_PAGES_MAX } {
        token = scan.read(visit, &summary.path, state, &token).await?;
        if token.is_empty() || scan.is_full() {
            break;
        }
    }
    let Scan { rows, scanned, .. } = scan;
    Ok(
        json!({ "states": states, "state": state, "rows": rows, "scanned": scanned, "next_page_token": token }),
    )
}

/// The messages that match a text so far.
pub(super) struct Scan<'a> {
    /// In lower case. If it is empty, every message matches.
    search: &'a str,
    pub(super) rows: Vec<Value>,
    pub(super) scanned: usize,
    bytes: usize,
}

impl<'a> Scan<'a> {
    pub(super) fn new(search: &'a str) -> Self {
        Self { search, rows: Vec::new(), scanned: 0, bytes: 0 }
    }

    pub(super) fn is_full(&self) -> bool {
        self.rows.len() >= LISTED || self.bytes >= SCAN_BYTES_MAX
    }

    /// Reads a page of the resource at `path`, and returns the next page's token.
    pub(super) async fn read(
        &mut self,
        visit: &Visit,
        path: &str,
        state: &str,
        token: &str,
    ) -> Result<String> {
        let size = if self.search.is_empty() { LISTED } else { SCAN_PAGE_SIZE };
        let mut body = json!({ "state": state, "max_messages": size });
        if !token.is_empty() {
            body["page_token"] = token.into();
        }
        let mut page = visit.api.payloads(&format!("{path}:peek"), Some(body)).await?;
        for mut row in page["messages"].as_array_mut().map(std::mem::take).unwrap_or_default() {
            let payload = Payload::of_event(&row["event"]);
            let content = payload.as_ref().and_then(|payload| payload.text(usize::MAX)).unwrap_or_default();
            self.scanned += 1;
            self.bytes += content.len() + text(&row["event"]["data_base64"]).len();
            if matches(&row, content, self.search) {
                row["preview"] = payload.map(|payload| payload.preview()).into();
                row["path"] = path.into();
                self.rows.push(row);
            }
        }
        Ok(text(&page["next_page_token"]).to_owned())
    }
}

/// `search` is in lower case.
fn matches(row: &Value, payload: &str, search: &str) -> bool {
    let own = [&row["message_id"]];
    let attributes = ["id", "source", "type", "subject"].map(|field| &row["event"][field]);
    let errors = items(&row["attempts"]).iter().map(|attempt| &attempt["error"]);
    let mut texts = own.into_iter().chain(attributes).chain(errors).map(text).chain([payload]);
    texts.any(|text| text.to_lowercase().contains(search))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_covers_values_but_not_the_apis_field_names() {
        let row = json!({ "message_id": "msg_A1", "event": { "type": "paid" }, "attempts": [{ "error": "Timeout" }] });
        for (search, expected) in
            [("msg_a", true), ("paid", true), ("timeout", true), ("zoë", true), ("event", false)]
        {
            assert_eq!(matches(&row, "ZOË", search), expected, "{search}");
        }
    }
}
