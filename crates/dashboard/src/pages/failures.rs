//! Failures grouped by error, for one queue or group and for the whole environment.

use futures_util::future::try_join_all;
use serde_json::{Value, json};

use crate::api::with_query;
use crate::error::{Result, optional};
use crate::json::{items, text};
use crate::resource::Resource;
use crate::visit::Visit;

/// The queues and groups on one page of the environment's failures.
const RESOURCES_MAX: usize = 10;
/// The failures that this page examines in each. A queue's own page examines more.
const EXAMINED_MAX: usize = 200;

pub(super) async fn of_resource(visit: &Visit, resource: Resource<'_>) -> Result<Value> {
    let query = ["error_id", "limit"].map(|name| (name, visit.query.get(name)));
    let failures = visit.api.get(&with_query(&format!("{}/failures", resource.path()), &query)).await?;
    Ok(json!({ "failures": failures }))
}

pub(super) async fn of_environment(visit: &Visit) -> Result<Value> {
    let offset = visit.query.get("offset");
    let query = [("attention", "true"), ("page_size", "100"), ("offset", offset)];
    let overview = visit.api.get(&with_query("overview", &query)).await?;
    let (mut requests, mut covered) = (Vec::new(), 0);
    for item in items(&overview["items"]) {
        if requests.len() == RESOURCES_MAX {
            break;
        }
        covered += 1;
        if items(&item["attention"]).iter().any(|flag| flag == "dead_letters") {
            requests.push(section(visit, text(&item["path"])));
        }
    }
    let sections = try_join_all(requests).await?;
    Ok(json!({
        "sections": sections.into_iter().flatten().collect::<Vec<_>>(),
        "covered": covered,
        "matched_count": overview["matched_count"],
    }))
}

/// Returns the failures of a queue or group. A failed job is listed in its own queue, so its dead letter is left out.
/// A tree of failed calls is listed once, as its root.
async fn section(visit: &Visit, path: &str) -> Result<Option<Value>> {
    // An owner before 0.6.0 lists no tasks, and would refuse the parameter.
    let roots_only = if visit.uses("tasks") { "&roots_only=true" } else { "" };
    let request = format!("{path}/failures?limit={EXAMINED_MAX}&exclude_copies=true{roots_only}");
    let failures = optional(visit.api.get(&request).await)?;
    let failures =
        failures.filter(|failures| !items(&failures["groups"]).is_empty() || failures["complete"] == false);
    Ok(failures.map(|failures| json!({ "path": path, "failures": failures })))
}
