//! Computes the values that an action's request needs and its form does not have.

use super::Action;
use crate::api::with_query;
use crate::error::{Error, Result};
use crate::format::now;
use crate::json::{items, text};
use crate::resource::id;
use crate::visit::{Parameters, Visit};

pub(super) async fn derive(visit: &Visit, action: &Action, values: &mut Parameters) -> Result<()> {
    match action.name {
        "send" => values.set("event_id", format!("dashboard-{}", now())),
        "run-schedule" => values.set("job", scheduled_job(visit, values).await?),
        "copy-job" => values.set("job", copied_job(visit, values).await?),
        _ if action.edits.is_some() => values.set("changes", super::edits::changes(action, values)?),
        _ => {}
    }
    Ok(())
}

/// Returns the JSON of a new job with the payload, priority, key and group of a stored one.
async fn copied_job(visit: &Visit, values: &Parameters) -> Result<String> {
    let path =
        format!("jobQueues/{}/jobs/{}", id("queue", values.get("queue"))?, id("id", values.get("id"))?);
    let job = visit.api.payloads(&path, None).await?;
    let [priority, key, group] = ["priority", "singleton_key", "group"].map(|field| &job[field]);
    Ok(format!(
        r#"{{"data":{},"priority":{priority},"singleton_key":{key},"group":{group}}}"#,
        text(&job["data"])
    ))
}

/// Returns the JSON of the job that a schedule sends.
async fn scheduled_job(visit: &Visit, values: &Parameters) -> Result<String> {
    let (queue, key) = (id("queue", values.get("queue"))?, values.get("key"));
    let mut token = String::new();
    // An environment has at most 10,000 schedules.
    loop {
        let path =
            with_query("jobSchedules", &[("queue", queue), ("page_size", "100"), ("page_token", &token)]);
        let page = visit.api.payloads(&path, None).await?;
        if let Some(schedule) = items(&page["schedules"]).iter().find(|schedule| schedule["key"] == key) {
            return Ok(text(&schedule["job"]).to_owned());
        }
        text(&page["next_page_token"]).clone_into(&mut token);
        if token.is_empty() {
            return Err(Error::not_found(format!("queue {queue} has no schedule with the key {key:?}")));
        }
    }
}
