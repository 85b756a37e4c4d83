//! Validates the target of an action, and counts its failures.

use serde_json::{Value, json};

use super::Action;
use super::edits::ORIGINAL;
use crate::api::with_query;
use crate::error::{Error, Result};
use crate::json::{count, items, text};
use crate::resource::{Resource, id};
use crate::visit::{Parameters, Visit};

/// The most failures that a confirmation counts, which is the API's limit.
const COUNTED_FAILURES_MAX: &str = "10000";

/// Returns the variant of `action` for its target. It runs before both the form and the request, so that a
/// link cannot make the page describe one thing and do another.
pub(super) async fn fit(
    visit: &Visit,
    action: &'static Action,
    values: &Parameters,
) -> Result<&'static Action> {
    let accepted: Vec<_> =
        action.fields.iter().filter(|field| !field.is_derived).map(|field| field.name).collect();
    let is_read = |name: &str| {
        let edited = name.strip_prefix(ORIGINAL).filter(|_| action.edits.is_some());
        name == "back" || accepted.contains(&edited.unwrap_or(name))
    };
    if let Some(name) = values.names().find(|name| !is_read(name)) {
        return Err(Error::invalid(format!(
            "{} has no field {name:?}, only {}",
            action.name,
            accepted.join(", ")
        )));
    }
    let is_filter = |name: &str| action.fields.iter().any(|field| field.is_filter && field.name == name);
    if let Some(name) = values.names().find(|name| is_filter(name) && values.get(name).is_empty()) {
        return Err(Error::invalid(format!("{name} is empty; omit a filter that should not apply")));
    }
    if !action.kinds.is_empty() {
        let path = values.get("resource");
        if !action.kinds.contains(&Resource::parse(path)?.kind()) {
            let expected = action.kinds.join(" or ");
            return Err(Error::invalid(format!("resource is {path:?}, expected a {expected}")));
        }
    }
    match action.in_ordinary_queue {
        // Such a key must name the destination of messages.
        Some(ordinary) if action.name == "redrive" && visit.has_queue_patterns() => Ok(ordinary),
        Some(ordinary) if !holds_moved_dead_letters(visit, resource_of(values)?).await? => Ok(ordinary),
        _ => Ok(action),
    }
}

pub(super) fn resource_of(values: &Parameters) -> Result<Resource<'_>> {
    match values.get("resource") {
        "" => Ok(Resource::Queue(id("queue", values.get("queue"))?)),
        path => Resource::parse(path),
    }
}

/// The failures of a dead-letter queue include its waiting messages, whereas its status does not.
async fn holds_moved_dead_letters(visit: &Visit, resource: Resource<'_>) -> Result<bool> {
    let failures = visit.api.get(&format!("{}/failures?limit=1", resource.path())).await?;
    let own = &visit.api.get(&resource.path()).await?["status"];
    Ok(count(&failures["dead_letter_count"]) > count(&own["dead_letter_count"]))
}

/// Also sets `end_time`, so that the action spares whatever fails after the user has seen the count.
pub(super) async fn count_failures(visit: &Visit, values: &mut Parameters) -> Result<Value> {
    let resource = resource_of(values)?;
    let summary = resource.summary(&visit.api).await?;
    let flag = |name| (name, if values.get(name).is_empty() { "" } else { "true" });
    let query = [
        ("error_id", values.get("error_id")),
        flag("exclude_copies"),
        flag("roots_only"),
        ("limit", COUNTED_FAILURES_MAX),
    ];
    let failures = visit.api.get(&with_query(&format!("{}/failures", resource.path()), &query)).await?;
    values.set("end_time", text(&failures["time"]));
    let (groups, is_complete) = (items(&failures["groups"]), failures["complete"] == true);
    let listed: u64 = groups.iter().map(|group| count(&group["count"])).sum();
    let mut affected = if !values.get("error_id").is_empty() {
        let bound = (!is_complete).then_some("at least");
        json!({ "count": listed, "bound": bound, "error": failures["groups"][0]["error"] })
    } else if is_complete && count(&failures["group_count"]) == groups.len() as u64 {
        json!({ "count": listed })
    } else {
        // In a dead-letter queue, this includes the messages that were sent to it directly.
        json!({ "count": failures["dead_letter_count"], "bound": "up to" })
    };
    affected["resource"] = json!(summary);
    Ok(affected)
}
