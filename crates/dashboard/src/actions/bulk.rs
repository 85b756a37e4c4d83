//! The actions on a whole flow or batch, and on all jobs that match a filter.
//!
//! Invariant: an action that ends before the API's last page says so, with the number of jobs that it changed.

use std::time::Duration;

use axum::http::Method;
use millpond_api::response::JobBatch;
use millpond_api::time;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::field::{Field, Kind, fill};
use super::outcome::{Outcome, Returns};
use super::{ACTION, Action, Affects};
use crate::api::{Api, parse};
use crate::error::Result;
use crate::format::{counted, now};
use crate::job::listed_counts;
use crate::json::count;
use crate::resource::id;
use crate::visit::Parameters;

/// The time after which an action requests no further page, so that it responds before a proxy's timeout.
pub(super) const STEP_TIME_MAX: Duration = Duration::from_secs(20);
/// The most jobs that a confirmation reads to count them, which is the API's largest page.
const COUNTED_MAX: usize = 1_000;

const PAGE_TOKEN: Field = Field::given("page_token", "");
const BATCH: Field = Field::given("batch_id", "Batch");

const fn filters(states: &'static [&'static str]) -> [Field; 13] {
    [
        Field::filter("queue", "Job queue"),
        Field::filter("batch_id", "Batch"),
        Field::filter("task", "Task"),
        Field::filter("exclude_children", "Without children").of(Kind::Json),
        Field::given("state", "State").among(Kind::JobFilter, states).required(),
        Field::filter("group_id", "Group"),
        Field::filter("singleton_key", "Singleton key"),
        Field::filter("text", "Text"),
        Field::filter("created_after", "Created from").of(Kind::Time),
        Field::filter("created_before", "Created before").of(Kind::Time),
        Field::filter("finished_after", "Finished from").of(Kind::Time),
        Field::filter("finished_before", "Finished before").of(Kind::Time),
        PAGE_TOKEN,
    ]
}

const PAGED: Action = Action { returns: Returns::JobsChanged, noun: "job", ..ACTION };
const ON_MATCHES: Action = Action {
    operation: "jobs.retry",
    request: "POST jobs:retry",
    body: r#"{"queue":$queue,"batch_id":$batch_id,"task":$task,"exclude_children":$exclude_children,
        $state,"group_id":$group_id,"singleton_key":$singleton_key,"text":$text,"created_after":$created_after,"created_before":$created_before,
        "finished_after":$finished_after,"finished_before":$finished_before,"page_token":$page_token}"#,
    affects: Affects::Matches { end: Some("finished_before") },
    ..PAGED
};
const ON_FLOW: Action = Action {
    // Without its ID, the request would match the jobs of the whole environment.
    fields: &[Field::given("flow_id", "Flow").required(), PAGE_TOKEN],
    affects: Affects::Matches { end: None },
    ..PAGED
};

pub(super) const ACTIONS: &[Action] = &[
    Action {
        name: "retry-matching",
        title: "Retry matching jobs",
        explanation: "This retries every job that matches all of the following, on any page of the list.",
        fields: &filters(&["failed"]),
        done: "Retried",
        ..ON_MATCHES
    },
    Action {
        name: "resume-matching",
        title: "Resume matching jobs",
        explanation: "This resumes every job that matches all of the following, on any page of the list.",
        fields: &filters(&["cancelled"]),
        done: "Resumed",
        ..ON_MATCHES
    },
    Action {
        name: "cancel-matching",
        title: "Cancel matching jobs",
        explanation: "This cancels every job that matches all of the following, on any page of the list.",
        operation: "jobs.cancel",
        request: "POST jobs:cancel",
        fields: &filters(&["pending", "queued", "ready", "waiting", "deferred", "blocked", "active"]),
        affects: Affects::Matches { end: Some("created_before") },
        done: "Cancelled",
        ..ON_MATCHES
    },
    Action {
        name: "retry-flow",
        title: "Retry flow",
        explanation: "This retries the flow's failed jobs and resumes its cancelled ones. Completed jobs do not \
                      run again.",
        operation: "jobs.retry",
        request: "POST jobs:retry",
        body: r#"{"flow_id":$flow_id,"states":["failed","cancelled"],"page_token":$page_token}"#,
        done: "Retried or resumed",
        ..ON_FLOW
    },
    Action {
        name: "cancel-flow",
        title: "Cancel flow",
        explanation: "This cancels the flow's queued and active jobs. Retrying the flow resumes them.",
        operation: "jobs.cancel",
        request: "POST jobs:cancel",
        body: r#"{"flow_id":$flow_id,"states":["created","retry","active"],"page_token":$page_token}"#,
        done: "Cancelled",
        ..ON_FLOW
    },
    Action {
        name: "retry-batch",
        title: "Retry failed members",
        explanation: "If their failure cancelled the final job, it is resumed. A final job that has already run \
                      does not run again.",
        operation: "jobBatches.retry",
        request: "POST jobBatches/$batch_id:retry",
        body: r#"{"page_token":$page_token}"#,
        fields: &[BATCH, PAGE_TOKEN],
        affects: Affects::Members("failed"),
        noun: "member",
        done: "Retried",
        ..PAGED
    },
    Action {
        name: "cancel-batch",
        title: "Cancel batch",
        explanation: "This cancels the queued and active members, and also the final job. The batch then accepts \
                      no more jobs.",
        is_destructive: true,
        operation: "jobBatches.cancel",
        request: "POST jobBatches/$batch_id:cancel",
        returns: Returns::Unused,
        fields: &[BATCH],
        affects: Affects::Members("pending"),
        noun: "member",
        done: "Cancelled the batch",
        ..ACTION
    },
];

pub(super) async fn count_members(api: &Api, values: &Parameters, state: &str) -> Result<Value> {
    let batch: JobBatch =
        api.get_as(&format!("jobBatches/{}", id("batch_id", values.get("batch_id"))?)).await?;
    Ok(json!({ "count": json!(batch.counts)[state], "name": batch.name }))
}

/// Counts with the action's own request as the filter. It first limits the time field `end` to the present, so
/// that the action spares whatever arrives after the user has seen the count.
pub(super) async fn count_matches(
    api: &Api,
    action: &Action,
    values: &mut Parameters,
    end: Option<&str>,
) -> Result<Value> {
    let has_counter = values.names().all(|name| matches!(name, "queue" | "state" | "back"));
    let is_open = |text: &str| text.is_empty() || time::parse(text).is_ok_and(|at| at > now());
    if let Some(end) = end.filter(|end| is_open(values.get(end))) {
        values.set(end, time::render(now()));
    }
    let mut filter: Value = parse(fill(action.body, action.fields, values, Field::json)?.as_bytes())?;
    filter["page_token"] = Value::Null;
    filter["page_size"] = COUNTED_MAX.into();
    filter["order"] = "newest".into();
    filter["include_counts"] = has_counter.into();
    let found = api.find_jobs(filter).await?;
    // A retry skips a failed job that has been redriven.
    let listed = found.jobs.iter().filter(|job| job.redriven_as.is_none()).count();
    if found.next_page_token.is_empty() {
        return Ok(json!({ "count": listed }));
    }
    let counts = json!(found.counts.map(listed_counts));
    Ok(match values.get("state") {
        "pending" if has_counter => json!({ "count": count(&counts["queued"]) + count(&counts["active"]) }),
        "failed" if has_counter => json!({ "count": counts["failed"], "bound": "up to" }),
        state if counts[state].is_number() => json!({ "count": counts[state] }),
        _ => json!({ "count": listed, "bound": "at least", "is_partial": true }),
    })
}

/// Repeats a request for each page, until the last or for `time_max`.
pub(super) async fn call_pages(
    api: &Api,
    action: &Action,
    path: &str,
    mut body: Value,
    time_max: Duration,
) -> Result<Outcome> {
    let (start, mut changed, mut skipped) = (Instant::now(), 0, 0);
    loop {
        let page = match api.call(Method::POST, path, body.to_string()).await {
            Ok(response) => action.returns.read(&response)?,
            Err(error) if changed == 0 => return Err(error),
            // The failed request may have changed some jobs too.
            Err(error) => {
                return Err(error.after(&format!(
                    "{} at least {}",
                    action.done,
                    counted(changed, action.noun)
                )));
            }
        };
        changed += page.changed.unwrap_or_default();
        skipped += page.skipped;
        if page.rest.is_none() || start.elapsed() >= time_max {
            return Ok(Outcome { changed: Some(changed), skipped, ..page });
        }
        body["page_token"] = page.rest.into();
    }
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use axum::http::{HeaderMap, StatusCode};

    use super::*;

    /// Retries on an API whose page token lists the remaining pages, of which `!` fails.
    fn retry(pages: &str, time_max: Duration) -> Result<Outcome> {
        let router = Router::new().fallback(|body: String| async move {
            let body: Value = serde_json::from_str(&body).expect("it is JSON");
            let (page, rest) = body["page_token"].as_str().expect("it has a token").split_at(1);
            let status = if page == "!" { StatusCode::TOO_MANY_REQUESTS } else { StatusCode::OK };
            (status, json!({ "affected_count": 10, "skipped_count": 1, "next_page_token": rest }).to_string())
        });
        let api = Api::new(router, &HeaderMap::new(), None);
        let call = call_pages(&api, &ACTIONS[0], "jobs:retry", json!({ "page_token": pages }), time_max);
        tokio::runtime::Builder::new_current_thread().build().expect("a runtime").block_on(call)
    }

    #[test]
    fn an_action_reports_how_far_it_got() {
        let whole = retry("abc", Duration::MAX).expect("it succeeds");
        assert_eq!((whole.changed, whole.skipped, whole.rest), (Some(30), 3, None));
        let late = retry("abc", Duration::ZERO).expect("it succeeds");
        assert_eq!((late.changed, late.rest.as_deref()), (Some(10), Some("bc")));
        let error = json!(retry("ab!", Duration::MAX).err()).to_string();
        assert!(error.contains("Retried at least 20 jobs, and then stopped"), "{error}");
    }
}
