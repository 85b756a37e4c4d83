//! The overview of an environment's queues and groups, and the features that it uses.

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::{Fault, page};
use millpond_rules::evidence::{OverviewKind, OverviewQuery};
use millpond_rules::job::JobId;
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
    let query = Query::of(
        &parts.uri,
        &["attention", "exclude_internal", "kind", "offset", "page_size", "search", "urgent", "urgent_first"],
    )?;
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
    wanted.urgent_only = query.flag("urgent")?;
    wanted.urgent_first = query.flag("urgent_first")?;
    wanted.exclude_internal = query.flag("exclude_internal")?;
    wanted.offset = parameter(&query, "offset", offset)?.unwrap_or(0) as usize;
    wanted.limit = page::read_size(query.text("page_size"), PAGE_SIZE_MAX)? as usize;
    Ok(json(evidence::overview(&app.submit(&target.environment, requests::overview(wanted)).await?.outcome)))
}

pub(crate) async fn features(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    Query::of(&parts.uri, &[])?;
    let mut features = app.submit(&target.environment, requests::features()).await?.outcome;
    if features.contains(&"jobs") {
        let flows =
            app.submit(&target.environment, requests::first_flows(vec![JobId(0)..JobId(u128::MAX); 1]));
        let batches = app.submit(&target.environment, requests::list_job_batches(None, 1));
        let (flows, batches) = tokio::try_join!(flows, batches)?;
        let (batches, next) = batches.outcome;
        features.extend((!batches.is_empty() || next.is_some()).then_some("batches"));
        features.extend(flows.outcome.iter().any(Option::is_some).then_some("flows"));
        features.sort_unstable();
    }
    features.extend(app.engine.is_paused().then_some("server_paused"));
    Ok(json(serde_json::json!({ "features": features }).to_string()))
}
