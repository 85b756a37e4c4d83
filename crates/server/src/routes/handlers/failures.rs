//! Groups dead letters and failed jobs by their last error, and retries or deletes them.
//!
//! Invariant: a request covers only what had failed when it began, so it ends even if retried messages fail again.

mod grouping;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::Fault;
use millpond_api::failures::{ERROR_ID_BYTES, EXAMINED_DEFAULT, EXAMINED_MAX, SELECTION};
use millpond_rules::command::WaiterId;
use millpond_rules::evidence::{Health, Resolution, Trail};
use millpond_rules::queue::{Browse, Cursor, DeliveryRow, DeliveryState};
use millpond_rules::requests;
use millpond_rules::time::Timestamp;

use super::messages::trails_of;
use super::statistics::parameter;
use super::why::health;
use super::{json, read};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, ResourcePath};
use crate::routes::convert::object::Object;
use crate::routes::convert::value::at;
use grouping::{Groups, error_id};

/// The most deliveries in one step, each of which can have a history of several kilobytes.
const STEP_MESSAGES: usize = 500;

/// The failures that a walk leaves to another queue.
#[derive(Clone, Copy)]
struct Skips {
    /// Dead letters whose failed job is listed in its own queue.
    copies: bool,
    /// Jobs whose caller has failed too.
    children: bool,
}

/// A walk through a queue's dead letters.
struct Walk<'a> {
    app: &'a App,
    path: &'a ResourcePath<'a>,
    /// The states that remain, the current one last.
    states: Vec<DeliveryState>,
    after: Option<Cursor>,
    /// The latest time of failure that it covers.
    end: Timestamp,
    skips: Skips,
    examined: usize,
    /// The number of jobs skipped because another job represents their failure.
    passed: usize,
}

impl<'a> Walk<'a> {
    fn new(app: &'a App, path: &'a ResourcePath<'a>, health: &Health, end: Timestamp, skips: Skips) -> Self {
        use DeliveryState::{Dead, Delayed, Ready};
        // Delayed before ready, so that a message that becomes ready meanwhile is not missed.
        let states = if health.receives_dead_letters { vec![Ready, Delayed, Dead] } else { vec![Dead] };
        Self { app, path, states, after: None, end, skips, examined: 0, passed: 0 }
    }

    /// Examines up to `limit` more deliveries and returns the dead letters among them, or `None` at the end.
    async fn next(&mut self, limit: usize) -> Result<Option<Vec<(DeliveryRow, Trail)>>, ApiError> {
        let Some(&state) = self.states.last() else { return Ok(None) };
        let until = (state == DeliveryState::Dead).then(|| Timestamp::from_millis(self.end.as_millis() + 1));
        let (queue, after, waiter) = (self.path.queue()?, self.after, WaiterId(0));
        let browse = Browse { queue, state, after, from: None, until, limit, contents: false, waiter };
        let page = self.app.submit(&self.path.environment, requests::browse(browse)).await?.outcome;

        self.after = page.next;
        if self.after.is_none() {
            self.states.pop();
        }
        self.examined += page.deliveries.len();
        let trails = trails_of(self.app, &self.path.environment, page.deliveries.clone()).await?;
        let is_passed = |trail: &Trail| {
            trail.redriven_as.is_some()
                || self.skips.copies && trail.is_copy
                || self.skips.children && trail.has_failed_caller
        };
        let is_covered =
            |trail: &Trail| !is_passed(trail) && trail.failed_at.is_some_and(|at| at <= self.end);
        let passed = trails.iter().filter(|trail| is_passed(trail)).count();
        let failures =
            page.deliveries.into_iter().zip(trails).filter(|(_, trail)| is_covered(trail)).collect();
        self.passed += passed;
        Ok(Some(failures))
    }

    /// Returns the size of a listing's next step, or `None` at its limit. Skipped jobs do not count towards
    /// the limit, because they would hide later failures.
    fn step_within(&self, limit: usize) -> Option<usize> {
        let left = limit.checked_sub(self.examined - self.passed).filter(|left| *left > 0)?;
        let most = (EXAMINED_MAX as usize).saturating_sub(self.examined).min(STEP_MESSAGES);
        Some(left.max(self.passed).min(most)).filter(|step| *step > 0)
    }
}

fn check_error_id(text: &str) -> Result<String, Fault> {
    let is_id =
        text.len() == ERROR_ID_BYTES && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    is_id.then(|| text.to_owned()).ok_or_else(|| Fault::new("an error_id from the list of failures"))
}

pub(crate) async fn list(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["error_id", "exclude_copies", "limit", "roots_only"])?;
    let count = |text: &str| {
        let count = text.parse().ok().filter(|count| (1..=EXAMINED_MAX).contains(count));
        count.ok_or_else(|| Fault::beyond(EXAMINED_MAX, format!("an integer from 1 to {EXAMINED_MAX}")))
    };
    let limit = parameter(&query, "limit", count)?.unwrap_or(EXAMINED_DEFAULT) as usize;
    let mut groups = Groups::new(parameter(&query, "error_id", check_error_id)?);
    let health = health(app, path).await?;
    let skips = Skips { copies: query.flag("exclude_copies")?, children: query.flag("roots_only")? };
    let mut walk = Walk::new(app, path, &health, app.engine.now(), skips);
    while let Some(step) = walk.step_within(limit)
        && let Some(rows) = walk.next(step).await?
    {
        rows.iter().for_each(|(row, trail)| groups.add(row, trail));
    }
    let counts = health.view.counters;
    let total = counts.dead + if health.receives_dead_letters { counts.ready + counts.delayed } else { 0 };
    let coverage = groups.render().put("examined_count", walk.examined).put("dead_letter_count", total);
    let is_complete = walk.states.is_empty() || walk.examined as u64 >= total;
    Ok(json(coverage.put("complete", is_complete).put("time", at(walk.end)).end()))
}

/// Deletes the selected failures, or retries them.
pub(crate) async fn resolve<const DELETE: bool>(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let body = read(app, parts, body).await?;
    let body = SELECTION.parse(&body)?;
    let wanted =
        body.get("error_id").text().map(|id| check_error_id(id).map_err(|fault| fault.at("error_id", id)));
    let (wanted, health) = (wanted.transpose()?, health(app, path).await?);
    let end = body.get("end_time").number().map_or(Timestamp::NEVER, Timestamp::from_millis);
    let skips = Skips { copies: body.get("exclude_copies").flag(), children: body.get("roots_only").flag() };
    let mut walk = Walk::new(app, path, &health, end.min(app.engine.now()), skips);
    let resolution = if DELETE { Resolution::Delete } else { Resolution::Retry };
    let (mut selected, mut affected) = (0, 0);
    while let Some(failures) = walk.next(STEP_MESSAGES).await? {
        let is_wanted = |trail: &Trail| wanted.as_ref().is_none_or(|id| error_id(trail) == *id);
        let rows: Vec<_> =
            failures.into_iter().filter_map(|(row, trail)| is_wanted(&trail).then_some(row)).collect();
        selected += rows.len() as u64;
        if !rows.is_empty() {
            affected += app.submit(&path.environment, requests::resolve(rows, resolution)).await?.outcome;
        }
    }
    Ok(json(
        Object::default().put("affected_count", affected).put("skipped_count", selected - affected).end(),
    ))
}
