//! Searches by time, text or what a job waits for, in any order, in one queue or all.

use std::ops::Range;
use std::sync::Arc;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::limits::PAGE_SIZE_DEFAULT;
use millpond_api::shape::Parsed;
use millpond_api::{job as request, page};
use millpond_rules::evidence::error_summary;
use millpond_rules::id::Sequence;
use millpond_rules::job::limits::{JOBS_MAX, PAGE_BYTES};
use millpond_rules::job::{JobId, JobOrder, JobState, JobView, Search, Searched, StateCounts, StateFilter};
use millpond_rules::queue::DueKey;
use millpond_rules::requests;
use millpond_rules::time::Timestamp;
use serde_json::Value;

use super::containment::{self, Containment};
use super::one;
use super::pages::COMPARING;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::Target;
use crate::routes::convert::job::{Object, at, data_of, job_object};
use crate::routes::convert::job_input::job_id;
use crate::routes::handlers::jobs::{read, submit};
use crate::routes::handlers::json;

/// The most commands for one response. Each examines up to 1,000 jobs.
const COMMANDS_MAX: usize = 10;

/// Returns whether a `:find` asks for more than creation order and the stored states.
pub(super) fn is_needed(body: &Parsed<'_>) -> bool {
    let times = ["created_after", "created_before", "finished_after", "finished_before"];
    order(body) != JobOrder::Oldest
        || body.get("text").text().is_some()
        || body.get("include_counts").flag()
        || times.iter().any(|field| body.get(field).number::<i64>().is_some())
        || states(body).any(|(_, state)| !matches!(state, StateFilter::Is(_)))
}

fn order(body: &Parsed<'_>) -> JobOrder {
    match body.get("order").text() {
        Some("last_finished") => JobOrder::LastFinished,
        Some("newest") => JobOrder::Newest,
        _ => JobOrder::Oldest,
    }
}

fn states<'a>(body: &'a Parsed<'_>) -> impl Iterator<Item = (&'a str, StateFilter)> {
    let filter = |name| match name {
        "blocked" => Some(StateFilter::Blocked),
        "deferred" => Some(StateFilter::Deferred),
        "ready" => Some(StateFilter::Ready),
        _ => JobState::ALL.into_iter().find(|state| state.word() == name).map(StateFilter::Is),
    };
    body.get("states")
        .items()
        .iter()
        .filter_map(move |item| item.text().and_then(|name| Some((name, filter(name)?))))
}

fn period(body: &Parsed<'_>, after: &str, before: &str) -> Result<Option<Range<Timestamp>>, ApiError> {
    match [after, before].map(|field| body.get(field).number().map(Timestamp::from_millis)) {
        [None, None] => Ok(None),
        [Some(start), Some(end)] if end < start => {
            let detail =
                format!("{before} is {}, expected a time from {after}, which is {}", at(end), at(start));
            Err(ApiError::field(before, at(end), detail))
        }
        [start, end] => Ok(Some(start.unwrap_or(Timestamp::ZERO)..end.unwrap_or(Timestamp::NEVER))),
    }
}

fn search_of(queue: Option<Box<str>>, body: &Parsed<'_>) -> Result<Search, ApiError> {
    let search = Search {
        queue,
        ids: body.get("ids").items().iter().filter_map(job_id).collect(),
        key: body.get("singleton_key").boxed(),
        states: states(body).map(|(_, state)| state).collect(),
        created: period(body, "created_after", "created_before")?,
        finished: period(body, "finished_after", "finished_before")?,
        order: order(body),
        counts: body.get("include_counts").flag(),
        ..Search::default()
    };
    match states(body).find(|(_, state)| !matches!(state, StateFilter::Is(own) if *own > JobState::Active)) {
        Some((name, _)) if search.is_of_finished() => {
            let detail = format!(
                "states has {name}, but only completed, cancelled and failed jobs have a finish time"
            );
            Err(ApiError::field("states", name, detail))
        }
        _ => Ok(search),
    }
}

/// The filters on a job's content, which the core does not read.
struct Content {
    data: Option<Value>,
    /// In lower case.
    text: Option<String>,
}

impl Content {
    /// Keeps the first `limit` jobs that match, and ends the page after the last if it is not yet through.
    fn filter(&self, mut page: Searched, order: JobOrder, limit: usize) -> Result<Searched, ApiError> {
        let (mut containment, mut rest) =
            (Containment::default(), std::mem::take(&mut page.jobs).into_iter());
        let matches = |job: &JobView| {
            self.text.as_ref().is_none_or(|text| mentions(job, text))
                && self.data.as_ref().is_none_or(|wanted| containment.test(&data_of(job), wanted))
        };
        page.jobs = rest.by_ref().filter(matches).take(limit).collect();
        if rest.len() > 0 {
            page.examined -= rest.len();
            page.next = page.jobs.last().map(|last| order.position(&last.delivery));
        }
        containment.finish().map(|()| page)
    }
}

fn mentions(job: &JobView, text: &str) -> bool {
    let (row, data) = (&job.row, data_of(job));
    let keys =
        [row.key.as_deref(), row.dedup.as_ref().map(|own| &*own.key), row.group.as_ref().map(|own| &*own.id)];
    let has_text = |own: &str| own.to_lowercase().contains(text);
    let is_in_json =
        |json: &str| has_text(json) || json.contains('\\') && strings(json).any(|own| has_text(&own));
    keys.into_iter().flatten().any(has_text)
        || is_in_json(&data)
        || job.output.as_deref().is_some_and(is_in_json)
}

/// Iterates over the decoded strings of a JSON text, without building its tree.
fn strings(mut json: &str) -> impl Iterator<Item = String> {
    std::iter::from_fn(move || {
        json = &json[json.find('"')?..];
        let mut values = serde_json::Deserializer::from_str(json).into_iter();
        let string = values.next()?.ok()?;
        json = &json[values.byte_offset()..];
        Some(string)
    })
}

pub(crate) async fn in_environment(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let body = request::FIND_ALL.parse(&body)?;
    find(app, target, body.get("queue").boxed(), None, &body).await
}

pub(super) async fn find(
    app: &App,
    target: &Target<'_>,
    queue: Option<Box<str>>,
    after: Option<JobId>,
    body: &Parsed<'_>,
) -> Result<Response, ApiError> {
    let scope =
        ["search", queue.as_deref().unwrap_or_default(), body.get("order").text().unwrap_or("oldest")];
    let mut search = search_of(queue.clone(), body)?;
    search.after = start(app, target, &search, &scope, after, body).await?;
    let data = body.get("data").text().map(containment::parse).transpose()?;
    let text = body.get("text").text().map(str::to_lowercase);
    let content = (data.is_some() || text.is_some()).then(|| Arc::new(Content { data, text }));
    let size = body.get("page_size").number().unwrap_or(PAGE_SIZE_DEFAULT as usize);
    let (mut jobs, mut bytes, mut examined, mut counts) = (Vec::new(), 0, 0, None);
    for round in 0..COMMANDS_MAX {
        // The first candidates usually match, except for a few that change state during the read.
        search.examined_max = if round == 0 && content.is_none() { JOBS_MAX.min(2 * size) } else { JOBS_MAX };
        let page = next_page(app, target, search.clone(), content.clone(), size - jobs.len()).await?;
        for job in &page.jobs {
            let rendered = render(page.queues.get(&job.delivery.queue).map_or("", |name| name), job);
            bytes += rendered.len() as u64;
            jobs.push(rendered);
        }
        (examined, counts) = (examined + page.examined, counts.or(page.counts));
        (search.after, search.counts) = (page.next, false);
        if page.next.is_none() || jobs.len() == size || bytes >= PAGE_BYTES {
            break;
        }
    }
    let token =
        search.after.map(|own| page::token(&scope, &format!("{} {}", own.due_at.as_millis(), own.sequence)));
    let object = Object::default().list("jobs", jobs).put("next_page_token", token.unwrap_or_default());
    Ok(json(
        object.put("examined_count", examined).some_raw("counts", counts.map(render_counts).as_deref()).end(),
    ))
}

/// Returns the position in `page_token`, or that of the job in `after`.
async fn start(
    app: &App,
    target: &Target<'_>,
    search: &Search,
    scope: &[&str],
    after: Option<JobId>,
    body: &Parsed<'_>,
) -> Result<Option<DueKey>, ApiError> {
    if let Some(token) = body.get("page_token").text().filter(|token| !token.is_empty()) {
        let position = page::read_token(scope, token)?.split_once(' ').and_then(|(time, sequence)| {
            let due_at = Timestamp::from_millis(time.parse().ok()?);
            Some(DueKey { due_at, sequence: Sequence(sequence.parse().ok()?) })
                .filter(|own| own.sequence < Sequence::LAST)
        });
        return Ok(Some(position.ok_or_else(|| page::refuse(token))?));
    }
    let Some((queue, id)) = search.queue.as_ref().zip(after) else { return Ok(None) };
    let job = one(app, target, queue, id).await?;
    if search.order == JobOrder::LastFinished && job.state() <= JobState::Active {
        return Err(ApiError::field(
            "after",
            id.to_string(),
            format!("after is {id}, expected a finished job"),
        ));
    }
    Ok(Some(search.order.position(&job.delivery)))
}

async fn next_page(
    app: &App,
    target: &Target<'_>,
    search: Search,
    content: Option<Arc<Content>>,
    limit: usize,
) -> Result<Searched, ApiError> {
    let Some(content) = content else {
        return submit(app, target, requests::search_jobs(Search { limit, ..search })).await;
    };
    let (permit, order) = (COMPARING.acquire().await, search.order);
    let page = submit(app, target, requests::search_jobs(search)).await?;
    let comparing = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        content.filter(page, order, limit)
    });
    comparing.await.map_err(|error| ApiError::internal(error.to_string()))?
}

fn render(queue: &str, job: &JobView) -> String {
    let has_failed = matches!(job.state(), JobState::Retry | JobState::Cancelled | JobState::Failed);
    job_object(queue, job, true)
        .some("error", job.output.as_deref().filter(|_| has_failed).map(error_summary))
        .end()
}

fn render_counts(counts: StateCounts) -> String {
    let StateCounts { ready, delayed, blocked, active, completed, cancelled, failed } = counts;
    Object::default()
        .put("queued", ready + delayed)
        .put("ready", ready)
        .some("deferred", blocked.map(|blocked| delayed.saturating_sub(blocked)))
        .some("blocked", blocked)
        .put("active", active)
        .put("completed", completed)
        .put("cancelled", cancelled)
        .put("failed", failed)
        .put("total", ready + delayed + active + completed + cancelled + failed)
        .end()
}
