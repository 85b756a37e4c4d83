//! Stores and lists a job's steps, and ends its waits.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::job::step as request;
use millpond_api::response::{JobSignalSent, JobStepsStored};
use millpond_api::{ErrorCode, page};
use millpond_rules::job::{KnownSteps, Signalled, Span, StepWait};
use millpond_rules::requests;

use super::search::{id_of, missing};
use super::work::refuse_combined_wait;
use super::{queue_of, read, submit, submit_in_place};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target};
use crate::http::long_polls::{Awaited, LongPoll};
use crate::request::Phases;
use crate::routes::convert::job_input::{excluded, span};
use crate::routes::convert::job_step;
use crate::routes::convert::value::uuid;
use crate::routes::handlers::respond;

pub(crate) async fn store(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let (steps, wait) = {
        let body = read(app, parts, body).await?;
        let body = request::STORE.parse(&body)?;
        let steps: Vec<_> =
            body.get("steps").items().iter().map(job_step::new_step).collect::<Result<_, _>>()?;
        (steps, span(body.get("wait")).filter(|wait| *wait > Span::ZERO))
    };
    let long_poll = LongPoll::decide(&app.observer, &parts.headers, wait.map(|_| Awaited::Step));
    if let Some(wait) = wait {
        let wanted = job_step::step_wait(&steps, wait)?;
        refuse_combined_wait(wait.duration())?;
        if long_poll == LongPoll::Allowed {
            wait_for_steps(app, target, wanted).await?;
        }
    }
    let outcomes = submit_in_place(app, target, requests::store_steps(queue_of(target)?, steps)).await?;
    let results = outcomes.into_iter().map(job_step::result).collect();
    let wait_declined = (long_poll == LongPoll::Declined).then_some(true);
    Ok(long_poll.finish(respond(&JobStepsStored { results, wait_declined })))
}

async fn wait_for_steps(app: &App, target: &Target<'_>, wanted: StepWait) -> Result<(), ApiError> {
    let mut shutdown = app.shutdown.clone();
    Phases::may_wait(wanted.wait.duration());
    tokio::select! {
        biased;
        ended = submit(app, target, requests::wait_for_steps(queue_of(target)?, wanted)) => ended,
        () = shutdown.draining() => Ok(()),
    }
}

pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["page_token", "known"])?;
    let from =
        query.text("page_token").map_or(Ok(0), |token| token.parse().map_err(|_| page::refuse(token)))?;
    let refuse = |text| ApiError::field("known", text, "known must be the known of an earlier response");
    let known =
        query.text("known").map(|text| KnownSteps::parse(text).ok_or_else(|| refuse(text))).transpose()?;
    let (queue, id) = (queue_of(target)?, id_of(app, target).await?);
    let page = submit(app, target, requests::list_steps(queue.clone(), id, from, known)).await?;
    Ok(respond(&job_step::list(&page.ok_or_else(|| missing(&queue, id))?)))
}

pub(crate) async fn signal(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let (queue, id) = (queue_of(target)?, id_of(app, target).await?);
    let signal = job_step::new_signal(id, &request::SIGNAL.parse(&body)?);
    let refused =
        |why| ApiError::new(ErrorCode::InvalidState, format!("job {id} takes no more signals: {why}"));
    match submit(app, target, requests::signal_job(queue.clone(), signal)).await? {
        Signalled::Finished(heir, state) if heir != id => {
            Err(refused(format!("it was redriven as job {heir}, whose state is {}", state.word())))
        }
        Signalled::Finished(_, state) => Err(refused(format!("its state is {}", state.word()))),
        Signalled::Full(reason) => Err(refused(reason)),
        Signalled::Missing => Err(missing(&queue, id)),
        Signalled::Sent { queue, id, created } => {
            Ok(respond(&JobSignalSent { created, queue: queue.into(), id: uuid(id) }))
        }
    }
}

pub(crate) async fn wake(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let body = request::WAKE.parse(&body)?;
    let (queue, id) = (queue_of(target)?, id_of(app, target).await?);
    let request = match (body.get("name").boxed(), span(body.get("linger"))) {
        (Some(_), Some(_)) => return Err(excluded("linger", "name")),
        (None, Some(linger)) => requests::linger_job(queue.clone(), id, linger),
        (name, None) => requests::wake_job(queue.clone(), id, name),
    };
    let ended = submit(app, target, request).await?;
    Ok(respond(&job_step::list(&ended.ok_or_else(|| missing(&queue, id))?)))
}
