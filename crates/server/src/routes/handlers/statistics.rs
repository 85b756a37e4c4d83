//! The history of a queue's or group's statistics, optionally downsampled.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::job::LIMIT_MAX;
use millpond_api::name::Kind;
use millpond_api::response::SampleList;
use millpond_api::{Fault, duration, time};
use millpond_rules::job::Span;
use millpond_rules::job::limits::{JOBS_MAX, SPAN_MAX};
use millpond_rules::job::statistics::{Aggregate, Sample, downsample};
use millpond_rules::requests;
use millpond_rules::time::Timestamp;

use super::respond;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, ResourcePath};
use crate::routes::convert::job_queue;

const LIMIT_DEFAULT: usize = 1_000;
const PERCENTILES_MAX: usize = 100;
/// The most samples that one request downsamples: 138 days at one a minute. Older ones are left out.
const READ_MAX: usize = 200_000;

struct Request {
    from: Option<Timestamp>,
    to: Option<Timestamp>,
    limit: usize,
    bucket: Option<Span>,
    max_points: Option<usize>,
    aggregate: Aggregate,
    percents: Vec<f64>,
    task: Option<String>,
}

impl Request {
    fn parse(parts: &Parts) -> Result<Self, ApiError> {
        let query = Query::of(
            &parts.uri,
            &["aggregate", "bucket", "from", "limit", "max_points", "percentiles", "task", "to"],
        )?;
        let at = |text: &str| time::parse(text).map(Timestamp::from_millis);
        let count = |text: &str| {
            let count = text.parse::<u32>().ok().filter(|count| (1..=LIMIT_MAX).contains(count));
            count
                .map(|count| count as usize)
                .ok_or_else(|| Fault::beyond(LIMIT_MAX, format!("an integer from 1 to {LIMIT_MAX}")))
        };
        let width = |text: &str| {
            duration::parse_within(text, Duration::from_secs(1)..=SPAN_MAX.duration()).map(Span::from)
        };
        let aggregate = |text: &str| match text {
            "avg" => Ok(Aggregate::Average),
            "max" => Ok(Aggregate::Max),
            "min" => Ok(Aggregate::Min),
            _ => Err(Fault::new("one of max, min, avg")),
        };
        Ok(Self {
            from: parameter(&query, "from", at)?,
            to: parameter(&query, "to", at)?,
            limit: parameter(&query, "limit", count)?.unwrap_or(LIMIT_DEFAULT),
            bucket: parameter(&query, "bucket", width)?,
            max_points: parameter(&query, "max_points", count)?,
            aggregate: parameter(&query, "aggregate", aggregate)?.unwrap_or(Aggregate::Max),
            percents: parameter(&query, "percentiles", percents)?.unwrap_or_default(),
            task: query.text("task").map(str::to_owned),
        })
    }

    /// Returns the width of the buckets, if the samples are to be downsampled.
    fn width(&self, samples: &[Arc<Sample>]) -> Option<Span> {
        self.bucket.or_else(|| {
            let (from, to) = (
                self.from.or(samples.last().map(|own| own.at))?,
                self.to.or(samples.first().map(|own| own.at))?,
            );
            // Buckets are aligned to the epoch, so the window can touch one more than it fills.
            let filled = (self.max_points? as u64 - 1).max(1);
            Some(Span::seconds(Span::from(to.since(from)).0.div_ceil(filled * 1_000).max(1)))
        })
    }
}

pub(super) fn parameter<T>(
    query: &Query<'_>,
    name: &str,
    read: impl Fn(&str) -> Result<T, Fault>,
) -> Result<Option<T>, ApiError> {
    Ok(query.text(name).map(|text| read(text).map_err(|fault| fault.at(name, text))).transpose()?)
}

/// Returns each distinct value, in the order given.
fn percents(text: &str) -> Result<Vec<f64>, Fault> {
    let mut percents = Vec::new();
    for part in text.split(',') {
        let percent = part
            .parse()
            .ok()
            .filter(|percent| (1.0..=100.0).contains(percent) && percents.len() < PERCENTILES_MAX);
        let percent =
            percent.ok_or_else(|| Fault::new("up to 100 numbers from 1 to 100, separated by commas"))?;
        if !percents.contains(&percent) {
            percents.push(percent);
        }
    }
    Ok(percents)
}

pub(crate) async fn get(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    _: Body,
) -> Result<Response, ApiError> {
    let (name, request) = (path.queue()?, Request::parse(parts)?);
    let most =
        if request.bucket.is_some() || request.max_points.is_some() { READ_MAX } else { request.limit };
    let (from, mut to) = (request.from.unwrap_or_default(), request.to.unwrap_or(Timestamp::NEVER));
    let mut samples: Vec<Arc<Sample>> = Vec::new();
    while samples.len() < most {
        let size = JOBS_MAX.min(most - samples.len());
        let page =
            app.submit(&path.environment, requests::samples(name.clone(), from, to, size)).await?.outcome;
        let last = page.last().filter(|_| page.len() == size).map(|last| last.at);
        samples.extend(page.into_iter().map(|sample| match &request.task {
            Some(task) => Arc::new(sample.of_task(&name, task)),
            None => sample,
        }));
        let Some(last) = last else { break };
        to = Timestamp::from_millis(last.as_millis() - 1);
    }
    if let Some(width) = request.width(&samples) {
        samples = downsample(&samples, width, request.aggregate)
            .into_iter()
            .take(request.limit)
            .map(Arc::new)
            .collect();
    }
    let samples =
        samples.iter().map(|sample| job_queue::sample(sample, path.kind == Kind::Queue, &request.percents));
    Ok(respond(&SampleList { samples: samples.collect() }))
}
