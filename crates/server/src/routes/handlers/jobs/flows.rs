//! Lists flows, the jobs of one, and a job's parents or children.

use std::cmp::Reverse;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::response::{JobFlowList, JobReferences};
use millpond_api::shape::parse_uuid;
use millpond_api::{ErrorCode, page};
use millpond_rules::job::{JobId, Members, OutputPage, Relation, Search};
use millpond_rules::requests;

use super::search::id_of;
use super::{PAGES_EXAMINED_MAX, id_in, paging_by_id, queue_of, submit};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target};
use crate::routes::convert::flow;
use crate::routes::handlers::respond;

/// The most flows in a page. All their jobs are read.
const FLOWS_MAX: u32 = 50;
/// The most flows that a request reads to find one within its reach.
const EXAMINED_MAX: usize = 100;

pub(crate) async fn list(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let (mut next, size) = paging_by_id(&Query::of(&parts.uri, &["page_size", "page_token"])?, FLOWS_MAX)?;
    let mut flows = Vec::new();
    for _ in 0..PAGES_EXAMINED_MAX.min(EXAMINED_MAX / size) {
        let mut ids = newest_flows(app, target, next.unwrap_or(JobId(u128::MAX)), size + 1).await?;
        let has_more = ids.len() > size;
        ids.truncate(size);
        next = ids.last().copied().filter(|_| has_more);
        for id in ids {
            let search = Search { flow: Some(id), contents: false, ..Search::default() };
            flows.extend(flow::summary(id, &submit(app, target, requests::search_jobs(search)).await?));
        }
        if !flows.is_empty() || next.is_none() {
            break;
        }
    }
    let next_page_token = next.map(|id| id.to_string()).unwrap_or_default();
    Ok(respond(&JobFlowList { flows, next_page_token }))
}

/// Returns the highest IDs below a bound. Flows can only be read in ascending order, so each round finds the first flow of
/// every range that is still unknown, and halves the rest of that range.
async fn newest_flows(
    app: &App,
    target: &Target<'_>,
    before: JobId,
    count: usize,
) -> Result<Vec<JobId>, ApiError> {
    let now = JobId::first_at(app.engine.now()).min(before);
    let (mut unknown, mut found) = (vec![JobId(0)..now, now..before], Vec::new());
    while !unknown.is_empty() {
        let firsts = submit(app, target, requests::first_flows(unknown.clone())).await?;
        for (range, first) in std::mem::take(&mut unknown).into_iter().zip(firsts) {
            let Some(first) = first else { continue };
            let next = JobId(first.0 + 1);
            let middle = JobId(next.0.midpoint(range.end.0));
            unknown.extend([next..middle, middle..range.end]);
            found.push(first);
        }
        found.sort_unstable_by_key(|id| Reverse(*id));
        found.truncate(count);
        unknown.retain(|range| found.get(count - 1).is_none_or(|lowest| range.start > *lowest));
    }
    Ok(found)
}

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let id = id_in(target, "flow")?;
    let jobs = submit(app, target, requests::get_flow(id)).await?;
    if jobs.is_empty() {
        return Err(ApiError::new(ErrorCode::JobNotFound, format!("no stored job belongs to flow {id}")));
    }
    Ok(respond(&flow::flow(id, &jobs, app.engine.now())))
}

/// Lists a job's parents, or its children.
pub(crate) async fn related<const PARENTS: bool>(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["include_outputs", "page_token"])?;
    let (queue, id) = (queue_of(target)?, id_of(app, target).await?);
    let (relation, name) =
        if PARENTS { (Relation::Parents, "parents") } else { (Relation::Children, "children") };
    let scope = [name, &id.to_string()];
    let has_outputs = query.flag("include_outputs")?;
    let after = query.text("page_token").filter(|token| !token.is_empty()).map(|token| {
        let position = page::read_token(&scope, token)?;
        let after = position
            .split_once('/')
            .and_then(|(queue, id)| Some((queue.into(), JobId(parse_uuid(id).ok()?))));
        after.filter(|_| has_outputs).ok_or_else(|| page::refuse(token))
    });
    let page = OutputPage { after: after.transpose()? };
    let request = requests::related_jobs(queue, id, relation, has_outputs.then_some(page));
    let Members { jobs, has_more, deleted_outputs } = submit(app, target, request).await?;
    let last = jobs.last().filter(|_| has_more);
    let token = last.map(|job| page::token(&scope, &format!("{}/{}", job.queue, job.row.id)));
    Ok(respond(&JobReferences {
        jobs: jobs.iter().map(flow::related).collect(),
        deleted_output_count: Some(deleted_outputs).filter(|count| *count > 0),
        next_page_token: has_outputs.then(|| token.unwrap_or_default()),
    }))
}
