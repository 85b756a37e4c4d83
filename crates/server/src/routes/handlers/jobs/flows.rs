//! Lists the jobs of a flow, and a job's parents or children.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::response::JobReferences;
use millpond_api::shape::parse_uuid;
use millpond_api::{ErrorCode, page};
use millpond_rules::job::{JobId, Members, OutputPage, Relation};
use millpond_rules::requests;

use super::search::id_of;
use super::{queue_of, submit};
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target};
use crate::routes::convert::flow;
use crate::routes::handlers::respond;

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let text = target.raw("flow");
    let id = JobId(parse_uuid(text).map_err(|fault| fault.at("flow", text))?);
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
    let page = OutputPage { after: after.transpose()?, ..OutputPage::default() };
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
