//! Lists messages or jobs by state, and searches them by scanning a bounded number of pages.

use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::json::{items, text};
use crate::payload::Payload;
use crate::resource::job_states;
use crate::visit::Visit;

const LISTED: usize = 25;
const SCAN_PAGE_SIZE: usize = 100;
const SCAN_PAGES_MAX: usize = 10;
/// A search stops after the page in which it has read this many bytes of payloads.
const SCAN_BYTES_MAX: usize = 8 << 20;

pub(super) async fn load(visit: &Visit, resource: &Value) -> Result<Value> {
    let states: &[&str] = match text(&resource["kind"]) {
        "job_queue" => &["queued", "active", "completed", "failed", "cancelled"],
        "queue" => &["ready", "delayed", "leased", "dead", "completed"],
        "group" => &["ready", "delayed", "leased", "dead"],
        _ => &["ready", "delayed"],
    };
    let state = match visit.query.get("state") {
        "" => states.iter().find(|state| resource["counts"][state] != 0).unwrap_or(&states[0]),
        state if states.contains(&state) => state,
        state => return Err(Error::invalid(format!("state is {state:?}, expected {}", states.join(", ")))),
    };
    let search = visit.query.get("search").trim().to_lowercase();
    let (pages, size) = if search.is_empty() { (1, LISTED) } else { (SCAN_PAGES_MAX, SCAN_PAGE_SIZE) };
    let mut token = visit.query.get("page_token").to_owned();
    let (mut rows, mut scanned, mut bytes) = (Vec::new(), 0, 0);
    for _ in 0..pages {
        let (found, next) = read_page(visit, resource, state, size, &token).await?;
        scanned += found.len();
        for mut row in found {
            let payload = Payload::of_event(&row["event"]).or_else(|| Payload::of_json(&row["data"]));
            let content = payload.as_ref().and_then(|payload| payload.text(usize::MAX)).unwrap_or_default();
            bytes += content.len() + text(&row["event"]["data_base64"]).len() + text(&row["output"]).len();
            if search.is_empty() || matches(&row, content, &search) {
                row["preview"] = payload.map(|payload| payload.preview()).into();
                rows.push(row);
            }
        }
        token = next;
        if token.is_empty() || rows.len() >= LISTED || bytes >= SCAN_BYTES_MAX {
            break;
        }
    }
    Ok(
        json!({ "states": states, "state": state, "rows": rows, "scanned": scanned, "next_page_token": token }),
    )
}

/// Returns a page's messages or jobs, and the next page's token.
async fn read_page(
    visit: &Visit,
    resource: &Value,
    state: &str,
    size: usize,
    token: &str,
) -> Result<(Vec<Value>, String)> {
    let (path, list, mut body) = if resource["kind"] == "job_queue" {
        let body = json!({ "states": job_states(state), "page_size": size });
        (format!("jobQueues/{}:find", text(&resource["id"])), "jobs", body)
    } else {
        let body = json!({ "state": state, "max_messages": size });
        (format!("{}:peek", text(&resource["path"])), "messages", body)
    };
    if !token.is_empty() {
        body["page_token"] = token.into();
    }
    let mut page = visit.api.payloads(&path, Some(body)).await?;
    let found = page[list].as_array_mut().map(std::mem::take).unwrap_or_default();
    Ok((found, text(&page["next_page_token"]).to_owned()))
}

/// `search` is in lower case.
fn matches(row: &Value, payload: &str, search: &str) -> bool {
    let own = ["message_id", "id", "singleton_key", "output"].map(|field| &row[field]);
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
