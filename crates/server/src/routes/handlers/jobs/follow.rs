//! The long poll with which viewers follow jobs.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::job::stream::FOLLOW;
use millpond_api::response::{FollowError, JobNews, JobsFollowed};
use millpond_rules::job::{FollowedJob, Span};
use millpond_rules::requests;

use super::{read, submit};
use crate::access::reach;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::Target;
use crate::http::long_polls::{Awaited, LongPoll};
use crate::request::Phases;
use crate::routes::convert::{job_input, job_stream};
use crate::routes::handlers::respond;

pub(crate) async fn follow(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    // The body's memory is not held through the wait.
    let (jobs, wait) = {
        let body = read(app, parts, body).await?;
        let body = FOLLOW.parse(&body)?;
        let only_results = body.get("only_results").flag();
        let jobs: Vec<_> =
            body.get("jobs").items().iter().map(|job| job_stream::followed(job, only_results)).collect();
        if only_results && jobs.iter().any(|job| job.after.is_some()) {
            return Err(job_input::excluded("only_results", "after"));
        }
        (jobs, job_input::span(body.get("wait")))
    };
    // A poll serves many viewers, so one job of another queue must not fail it.
    let refused: Vec<_> = jobs.iter().enumerate().filter_map(refusal).collect();
    if !refused.is_empty() {
        return Ok(respond(&JobsFollowed { jobs: refused }));
    }
    let long_poll = LongPoll::decide(&app.observer, &parts.headers, wait.map(|_| Awaited::News));
    let wait = wait.filter(|_| long_poll == LongPoll::Allowed).unwrap_or(Span::ZERO);
    let mut shutdown = app.shutdown.clone();
    Phases::may_wait(wait.duration());
    let news = tokio::select! {
        biased;
        news = submit(app, target, requests::follow_jobs(jobs.clone(), wait)) => news?,
        () = shutdown.draining(), if wait > Span::ZERO => Vec::new(),
    };
    let news = news.into_iter().map(|(index, news)| job_stream::news(index, &jobs[index], news));
    Ok(long_poll.finish(respond(&JobsFollowed { jobs: news.collect() })))
}

fn refusal((index, job): (usize, &FollowedJob)) -> Option<JobNews> {
    let error = ApiError::from(reach().check(&job.queue).err()?);
    let error = FollowError { code: error.code().to_string(), detail: error.problem("").detail };
    Some(JobNews { index, events: Vec::new(), done: None, error: Some(error) })
}
