//! Watches, abandoned fetches and the list of workers.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::name::check_job_queue_id;
use millpond_api::response::{FetchesAbandoned, WorkerList, WorkerWatchResult};
use millpond_api::shape::{Parsed, parse_uuid};
use millpond_api::{page, worker as request};
use millpond_rules::job::worker::WorkerId;
use millpond_rules::requests;

use super::{cut_page, paging, read, submit};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target};
use crate::request::Phases;
use crate::routes::convert;
use crate::routes::handlers::respond;

pub(crate) async fn watch(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let mut watch = convert::worker::watch(&request::WATCH.parse(&body)?)?;
    for queue in &mut watch.queues {
        convert::job_step::set_steps_version(&mut queue.fetch, &parts.headers);
    }
    let (wait, mut shutdown) = (watch.wait.duration(), app.shutdown.clone());
    Phases::may_wait(wait);
    let (ready, cancelled) = tokio::select! {
        biased;
        ready = submit(app, target, requests::watch(watch)) => ready?,
        () = shutdown.draining(), if !wait.is_zero() => Default::default(),
    };
    let cancelled =
        (!cancelled.is_empty()).then(|| cancelled.iter().map(convert::worker::cancellation).collect());
    Ok(respond(&WorkerWatchResult { ready, cancelled }))
}

pub(crate) async fn abandon(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let body = request::ABANDON.parse(&body)?;
    let worker = WorkerId(body.get("worker_id").uuid().unwrap_or_default());
    let numbers = body.get("fetch_numbers").items().iter().filter_map(Parsed::number).collect();
    let released_count = submit(app, target, requests::abandon_fetches(worker, numbers)).await?;
    Ok(respond(&FetchesAbandoned { released_count }))
}

pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["page_size", "page_token", "queue"])?;
    let (token, size) = paging(&query, usize::MAX)?;
    let token = token.filter(|token| !token.is_empty());
    let after =
        token.map(|token| parse_uuid(&token).map(WorkerId).map_err(|_| page::refuse(&token))).transpose()?;
    let queue = query.text("queue");
    queue.map_or(Ok(()), |name| check_job_queue_id(name).map_err(|fault| fault.at("queue", name)))?;
    let mut workers =
        submit(app, target, requests::list_workers(queue.map(Into::into), after, size + 1)).await?;
    let next_page_token = cut_page(&mut workers, size, |view| view.worker.id.to_string().into());
    let workers = workers.iter().map(convert::worker::worker).collect();
    Ok(respond(&WorkerList { workers, next_page_token }))
}
