//! Derives what every page shows of a job: one name for its state, its progress and the start of its payload.

use serde_json::{Value, json};

use crate::api::{Api, with_query};
use crate::error::Result;
use crate::format::now;
use crate::json::{items, text, time};
use crate::payload::Payload;

/// Returns the name of a job's state, as in a queue's counts. The API's `created` and `retry` are divided by what the job
/// waits for.
fn status(job: &Value) -> &str {
    match text(&job["state"]) {
        "created" | "retry" if job["blocked"] == true => "blocked",
        "created" | "retry" if time(&job["start_at"]) > time(&job["create_time"]).max(Some(now())) => {
            "deferred"
        }
        "created" | "retry" => "ready",
        state => state,
    }
}

/// Returns the percentage in a progress value: a number up to 100, `{percent}` or `{done, total}`.
fn percent(progress: &str) -> Option<f64> {
    let value: Value = serde_json::from_str(progress).ok()?;
    let share = || Some(value["done"].as_f64()? / value["total"].as_f64()? * 100.0);
    value
        .as_f64()
        .or(value["percent"].as_f64())
        .or_else(share)
        .filter(|percent| (0.0..=100.0).contains(percent))
}

/// Adds `status`, `percent` and `preview` to a job.
pub(crate) fn describe(job: &mut Value) {
    job["status"] = status(job).into();
    job["percent"] = json!(percent(text(&job["progress"])));
    job["preview"] = Payload::of_json(&job["data"]).map(|payload| payload.preview()).into();
}

/// Describes each of the `jobs` in a response.
pub(crate) fn described(mut list: Value) -> Value {
    list["jobs"].as_array_mut().into_iter().flatten().for_each(describe);
    list
}

/// Returns the IDs of the active jobs whose workers are missing, in one queue or with an empty name in all.
pub(crate) async fn abandoned(api: &Api, queue: &str) -> Result<Value> {
    let listed = api.get(&with_query("workers?page_size=1000", &[("queue", queue)])).await?;
    let missing = items(&listed["workers"]).iter().filter(|worker| worker["state"] == "missing");
    let jobs = missing.flat_map(|worker| items(&worker["queues"])).flat_map(|queue| items(&queue["jobs"]));
    Ok(jobs.map(|job| job["id"].clone()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_has_a_bar_only_if_it_is_a_share() {
        for progress in ["25", r#"{"percent":25}"#, r#"{"done":1,"total":4}"#] {
            assert_eq!(percent(progress), Some(25.0), "{progress}");
        }
        for progress in ["", "101", "-1", r#""25""#, "[1]", r#"{"done":0,"total":0}"#] {
            assert_eq!(percent(progress), None, "{progress}");
        }
    }
}
