//! Lists a job queue's groups by backlog. They are stored by ID, so each request compares them all.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::job::JOBS_MAX;
use millpond_api::page;
use millpond_api::response::{JobGroupList, JobGroupStatus};
use millpond_rules::job::{GroupCounts, JobQueueView};
use millpond_rules::requests;

use super::{cut_page, paging, queue_of, submit};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Environment, Query, Target};
use crate::routes::handlers::respond;

/// The most groups that a request compares.
const GROUPS_MAX: usize = 100_000;
/// The smallest backlog whose largest group `why` names.
const BACKLOG_MIN: u64 = 10;

/// A group's backlog and ID.
type Rank = (Reverse<u64>, Box<str>);

/// Returns the first `count` groups after a rank, and whether there were too many to compare.
async fn largest(
    app: &App,
    environment: &Environment,
    queue: &str,
    after: Option<&Rank>,
    count: usize,
) -> Result<(Vec<(Rank, GroupCounts)>, bool), ApiError> {
    let (mut largest, mut last) = (BTreeMap::new(), None);
    for _ in 0..GROUPS_MAX / JOBS_MAX {
        let page =
            app.submit(environment, requests::list_job_groups(queue.into(), last, JOBS_MAX)).await?.outcome;
        last = page.get(JOBS_MAX - 1).map(|(id, _)| id.clone());
        let ranked = page.into_iter().map(|(id, counts)| ((Reverse(counts.queued), id), counts));
        largest.extend(ranked.filter(|(rank, _)| Some(rank) > after));
        while largest.len() > count {
            largest.pop_last();
        }
        if last.is_none() {
            break;
        }
    }
    Ok((largest.into_iter().collect(), last.is_some()))
}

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
    let (mut found, truncated) =
        largest(app, &target.environment, &queue, after.transpose()?.as_ref(), size + 1).await?;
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
    let first = largest(app, environment, &queue.queue.queue.name, None, 1).await?.0.pop();
    let note = |((_, id), counts): (Rank, GroupCounts)| {
        format!("Group {id} holds {} of the {all} queued jobs.", counts.queued.min(all))
    };
    Ok(first.filter(|(_, counts)| counts.queued > all / 2).map(note))
}
