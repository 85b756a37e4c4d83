//! The overview of an environment's queues and groups.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::{Fault, page};
use millpond_rules::evidence::{OverviewKind, OverviewQuery};
use millpond_rules::requests;

use super::json;
use super::statistics::parameter;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target};
use crate::routes::convert::evidence;

const PAGE_SIZE_MAX: u32 = 100;

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["attention", "kind", "offset", "page_size", "search"])?;
    let kind = |text: &str| match text {
        "group" => Ok(OverviewKind::Group),
        "job_queue" => Ok(OverviewKind::JobQueue),
        "queue" => Ok(OverviewKind::Queue),
        _ => Err(Fault::new("one of group, job_queue, queue")),
    };
    let offset = |text: &str| {
        text.parse::<u32>().map_err(|_| Fault::new(format!("an integer from 0 to {}", u32::MAX)))
    };
    let mut wanted = OverviewQuery::default();
    wanted.search = query.text("search").unwrap_or_default().into();
    wanted.kind = parameter(&query, "kind", kind)?;
    wanted.attention_only = query.flag("attention")?;
    wanted.offset = parameter(&query, "offset", offset)?.unwrap_or(0) as usize;
    wanted.limit = page::read_size(query.text("page_size"), PAGE_SIZE_MAX)? as usize;
    Ok(json(evidence::overview(&app.submit(&target.environment, requests::overview(wanted)).await?.outcome)))
}
