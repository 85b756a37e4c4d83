//! The demand of the queues and groups that one kind of worker serves.

use std::collections::BTreeSet;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::Fault;
use millpond_api::name::{check_job_queue_id, check_topic_id};
use millpond_api::response::Demand;
use millpond_rules::job::{Workflow, WorkflowVersions};
use millpond_rules::requests;

use super::respond;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, Target};

pub(crate) const QUEUES_MAX: usize = 100;

pub(crate) async fn get(
    app: &App,
    target: &Target<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["queues", "workflows"])?;
    let names = query.text("queues").ok_or_else(|| ApiError::missing("queues"))?.split(',');
    let mut names = names.map(|name| checked(name.trim())).collect::<Result<Vec<_>, _>>()?;
    if names.len() > QUEUES_MAX {
        let fault = Fault::beyond(QUEUES_MAX, format!("at most {QUEUES_MAX} names"));
        return Err(fault.at("queues", &format!("{} names", names.len())).into());
    }
    // A repeated name would take the room of its limit twice.
    let mut seen = BTreeSet::new();
    names.retain(|name| seen.insert(name.clone()));
    let workflows = query.text("workflows").map(workflows).transpose()?;
    let counts = app.submit(&target.environment, requests::demand(names.clone(), workflows)).await?.outcome;
    let mut found = Demand::default();
    for (name, count) in names.into_iter().zip(counts) {
        match count {
            Some(count) => _ = found.queues.insert(name.into(), count),
            None => found.missing.push(name.into()),
        }
    }
    Ok(respond(&Demand { demand: found.queues.values().sum(), ..found }))
}

/// Parses a list such as `checkout:2,refund:1`.
fn workflows(list: &str) -> Result<WorkflowVersions, ApiError> {
    let parse = |item: &str| {
        let (name, version) = item.rsplit_once(':')?;
        Some(Workflow { name: name.into(), version: version.parse().ok().filter(|version| *version > 0)? })
    };
    let invalid = |item| Fault::new("NAME:VERSION, with a version from 1").at("workflows", item).into();
    list.split(',').map(str::trim).map(|item| parse(item).ok_or_else(|| invalid(item))).collect()
}

fn checked(name: &str) -> Result<Box<str>, ApiError> {
    let result = match name.strip_prefix("topics/").and_then(|rest| rest.split_once("/groups/")) {
        Some((topic, group)) => check_topic_id(topic).and(check_topic_id(group)),
        None => check_job_queue_id(name),
    };
    result.map(|()| name.into()).map_err(|fault| fault.at("queues", name).into())
}
