//! Lists a job queue's groups by backlog.

mod ranking;

use std::cmp::Reverse;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::page;
use millpond_api::response::{JobGroupList, JobGroupStatus};
use millpond_rules::job::{GroupCounts, JobQueueView};
use millpond_rules::requests;

use super::{cut_page, paging, queue_of, submit};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Environment, Query, Target};
use crate::routes::handlers::respond;
pub(crate) use ranking::Listings;
use ranking::{Rank, Ranking, largest, page_after};

/// The smallest backlog whose largest group `why` names.
const BACKLOG_MIN: u64 = 10;

pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let (token, size) = paging(&Query::of(&parts.uri, &["page_size", "page_token"])?, usize::MAX)?;
    let queue = queue_of(target)?;
    let scope = ["groups", &queue];
    let after = token.map(|token| {
        let position = page::read_token(&scope, &token)?;
        let rank = position
            .split_once(' ')
            .and_then(|(queued, id)| Some((Reverse(queued.parse().ok()?), id.into())));
        rank.ok_or_else(|| page::refuse(&token))
    });
    let Ranking { groups, truncated } =
        page_after(app, &target.environment, &queue, after.transpose()?, size).await?;
    let mut found = Vec::from(groups);
    let next_page_token = cut_page(&mut found, size, |((queued, id), _)| {
        page::token(&scope, &format!("{} {id}", queued.0)).into()
    });
    let ids = found.iter().map(|((_, id), _)| id.clone()).collect();
    let waits = submit(app, target, requests::group_waits(queue, ids)).await?;
    let groups = found.into_iter().zip(waits).map(|(((_, id), counts), wait)| JobGroupStatus {
        id: id.into(),
        queued_count: counts.queued,
        ready_count: counts.ready,
        active_count: counts.active,
        ready_oldest_seconds: wait.map(|wait| wait.as_secs_f64()),
    });
    Ok(respond(&JobGroupList { groups: groups.collect(), truncated, next_page_token }))
}

/// Returns a sentence about the group that holds most of a queue's backlog, if one does.
pub(in crate::routes::handlers) async fn backlog_note(
    app: &App,
    environment: &Environment,
    queue: &JobQueueView,
) -> Result<Option<String>, ApiError> {
    let all = queue.counts.queued();
    if all < BACKLOG_MIN {
        return Ok(None);
    }
    let first = largest(app, environment, &queue.queue.queue.name, None, 1).await?.groups.pop_front();
    let note = |((_, id), counts): (Rank, GroupCounts)| {
        format!("Group {id} holds {} of the {all} queued jobs.", counts.queued.min(all))
    };
    Ok(first.filter(|(_, counts)| counts.queued > all / 2).map(note))
}
