//! Computes the values that an action's request needs and its form does not have.

use millpond_api::response::{Job, JobScheduleList, Json};
use serde_json::json;

use super::Action;
use crate::api::with_query;
use crate::error::{Error, Result};
use crate::format::now;
use crate::resource::id;
use crate::visit::{Parameters, Visit};

pub(super) async fn derive(visit: &Visit, action: &Action, values: &mut Parameters) -> Result<()> {
    match action.name {
        "send" => values.set("event_id", format!("dashboard-{}", now())),
        "run-schedule" => values.set("job", scheduled_job(visit, values).await?),
        "copy-job" => values.set("job", copied_job(visit, values).await?),
        // It would only give the failed steps new idempotency keys.
        "edit-and-retry" | "edit-and-retry-from-step" if super::edits::changes(action, values)? == "{}" => {
            return Err(Error::invalid(
                "the payload is unchanged; to keep it, go back and retry without an edit",
            ));
        }
        _ if action.edits.is_some() => values.set("changes", super::edits::changes(action, values)?),
        _ => {}
    }
    Ok(())
}

/// Returns the JSON of a new job with the payload, priority, cost, key and group of a stored one.
async fn copied_job(visit: &Visit, values: &Parameters) -> Result<String> {
    let path =
        format!("jobQueues/{}/jobs/{}", id("queue", values.get("queue"))?, id("id", values.get("id"))?);
    let job: Job = visit.api.get_as(&path).await?;
    let (priority, key, group) = (job.priority, json!(job.singleton_key), json!(job.group));
    let cost = job.settings.cost.map(|cost| format!(r#","cost":{cost}"#)).unwrap_or_default();
    Ok(format!(
        r#"{{"data":{},"priority":{priority},"singleton_key":{key},"group":{group}{cost}}}"#,
        job.data.text()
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
        let page: JobScheduleList = visit.api.get_as(&path).await?;
        if let Some(schedule) = page.schedules.iter().find(|schedule| schedule.key == key) {
            return Ok(Json::of(&schedule.job).text().to_owned());
        }
        token = page.next_page_token;
        if token.is_empty() {
            return Err(Error::not_found(format!("queue {queue} has no schedule with the key {key:?}")));
        }
    }
}
