//! A queue's or group's main page: its `why`, charts, limit, blocked keys and recent batches.
//!
//! The server stores a sample only for a minute in which the queue changed. Between samples, counts are therefore
//! carried forward, throughput is zero, and percentiles have a gap.

use millpond_api::response::{BlockedKeyList, Percentile, Sample, SampleList, Task};
use millpond_api::time;
use millpond_api::words::Policy;
use serde_json::{Value, json};

use crate::api::with_query;
use crate::chart::{Chart, Series, Unit};
use crate::credential::{reaches_limit, role_lacks};
use crate::error::{Error, Result};
use crate::format::now;
use crate::job::abandoned;
use crate::json;
use crate::resource::{self, Resource, Summary};
use crate::visit::Visit;
use crate::zone::Zone;

const MINUTE: i64 = 60_000;
/// Each range's name, its length in minutes, and the minutes per point.
const RANGES: [(&str, i64, i64); 5] =
    [("15m", 15, 1), ("1h", 60, 1), ("6h", 360, 5), ("24h", 1_440, 20), ("7d", 10_080, 140)];
/// The most single samples that are read to find the counts between buckets.
const RECENT_SAMPLES_MAX: i64 = 240;

/// The samples of a queue or group in the range that the user has selected.
struct Period {
    range: &'static str,
    times: Vec<i64>,
    width: i64,
    created: i64,
    buckets: SampleList,
    recent: SampleList,
}

impl Period {
    /// Reads the samples of one task, unless its name is empty.
    async fn read(visit: &Visit, summary: &Summary, task: &str) -> Result<Self> {
        let now = now();
        let created = json::time(&summary.resource["meta"]["create_time"]).unwrap_or_default();
        let range = match visit.query.get("range") {
            "" if now - created < 15 * MINUTE => "15m",
            "" => "1h",
            range => range,
        };
        let Some(&(range, minutes, step)) = RANGES.iter().find(|(name, ..)| *name == range) else {
            return Err(Error::invalid(format!("range is {range:?}, expected 15m, 1h, 6h, 24h or 7d")));
        };
        let width = step * MINUTE;
        let start = now / width * width - minutes * MINUTE;
        let statistics = with_query(&format!("{}/statistics", summary.path), &[("task", task)]);
        let (from, bucket) = (time::render(start), format!("{step}m"));
        let query = [("from", from.as_str()), ("bucket", &bucket), ("percentiles", "50,95,99")];
        let limit = RECENT_SAMPLES_MAX.min(minutes + 2).to_string();
        Ok(Self {
            range,
            times: (0..=minutes / step).map(|index| start + index * width).collect(),
            width,
            created,
            buckets: visit.api.get_as(&with_query(&statistics, &query)).await?,
            recent: visit.api.get_as(&with_query(&statistics, &[("limit", &limit)])).await?,
        })
    }

    fn history(&self) -> History<'_> {
        History {
            times: self.times.clone(),
            width: self.width,
            created: self.created,
            buckets: &self.buckets.samples,
            recent: &self.recent.samples,
        }
    }

    fn describe(&self, charts: &[Chart]) -> Value {
        json!({ "range": self.range, "ranges": RANGES.map(|(name, ..)| name), "charts": charts })
    }
}

/// Returns the charts of a task, and the `why` of its queue.
pub(super) async fn of_task(visit: &Visit, task: &Task) -> Result<Value> {
    let summary = Resource::Queue(&task.queue).summary(&visit.api).await?;
    let period = Period::read(visit, &summary, &task.name).await?;
    let history = period.history();
    let labels = history.labels(&visit.viewer.zone);
    let outcomes = [
        ("Completed", "green", history.rate(|own| own.completed_delta)),
        ("Failed", "red", history.rate(|own| own.failed_delta)),
    ];
    let mut data = period.describe(&[
        Chart::new("Jobs per minute", Unit::Count, &labels, &outcomes),
        Chart::new("Run time", Unit::Seconds, &labels, &history.percentiles(|own| own.run_seconds)),
    ]);
    data["why"] = json!(summary.jobs.map(|jobs| jobs.status.why));
    Ok(data)
}

pub(super) async fn load(visit: &Visit, summary: &Summary) -> Result<Value> {
    let (api, path, id) = (&visit.api, &summary.path, &summary.id);
    let period = Period::read(visit, summary, "").await?;
    let history = period.history();
    let lately = history.recent.iter().filter(|sample| sample.time.0 > now() - 5 * MINUTE);
    let mut data = period.describe(&history.charts(&history.labels(&visit.viewer.zone), summary));
    data["completed_lately"] = lately.map(|sample| sample.completed_delta).sum::<u64>().into();
    data["why"] = api.get(&format!("{path}:why")).await?;
    if let Some(limit) = summary.jobs.as_ref().and_then(|jobs| jobs.spec.limit.as_deref())
        && reaches_limit(&visit.credential, limit)
    {
        data["limit"] = api.get(&format!("limits/{}", resource::id("limit", limit)?)).await?;
    }
    if summary.count("active") > 0 {
        data["abandoned"] = json!(abandoned(api, id).await?);
    }
    if summary.jobs.as_ref().is_some_and(|jobs| jobs.spec.policy == Policy::KeyStrictFifo) {
        let blocked: BlockedKeyList = api.get_as(&format!("jobQueues/{id}/blockedKeys?page_size=50")).await?;
        data["blocked"] = json!(blocked);
    } else if summary.kind == "queue" && !role_lacks(&visit.credential, "app.batches.list") {
        data["batches"] = api.get(&format!("app/batches?queue={id}&page_size=10")).await?["batches"].take();
    }
    Ok(data)
}

struct History<'a> {
    /// The start of each bucket.
    times: Vec<i64>,
    width: i64,
    created: i64,
    /// Merged samples, whose counts are the bucket's peak.
    buckets: &'a [Sample],
    /// Single samples, newest first.
    recent: &'a [Sample],
}

/// The start of a bucket, and its merged samples if it has any.
type Point<'a> = (i64, Option<&'a Sample>);

impl History<'_> {
    fn labels(&self, zone: &Zone) -> Vec<String> {
        let pattern = if self.width > 60 * MINUTE { "%m-%d %R" } else { "%R" };
        self.times.iter().map(|at| zone.format(*at, pattern)).collect()
    }

    /// Returns each point, or `None` before the resource existed. The point just before that is kept, so that a new
    /// queue's lines rise from zero.
    fn points(&self) -> impl Iterator<Item = Option<Point<'_>>> {
        self.times.iter().map(move |&at| {
            let bucket = self.buckets.iter().find(|bucket| bucket.time.0 == at);
            (bucket.is_some() || at + 2 * self.width > self.created).then_some((at, bucket))
        })
    }

    fn gauge(&self, field: fn(&Sample) -> u64, current: u64) -> Vec<Option<f64>> {
        let mut last = (self.created >= self.times[0]).then_some(0.0);
        let carry = |point: Option<Point<'_>>| {
            let (at, bucket) = point?;
            // The previous bucket's peak is the last resort, because the queue may have drained within it.
            let before = || self.recent.iter().find(|sample| sample.time.0 < at).map(field);
            last = bucket.map(field).or_else(before).map(|count| count as f64).or(last);
            last
        };
        let mut values: Vec<_> = self.points().map(carry).collect();
        values.pop();
        values.push(Some(current as f64));
        values
    }

    /// Returns events per minute. The current bucket is averaged over the samples that it can have so far.
    fn rate(&self, field: fn(&Sample) -> u64) -> Vec<Option<f64>> {
        let newest = self.recent.first().map_or(0, |sample| sample.time.0);
        let rate = |(at, bucket): Point<'_>| {
            if Some(&at) == self.times.last() {
                return Some(field(bucket?) as f64 / ((newest - at).max(0) / MINUTE + 1) as f64);
            }
            Some(bucket.map_or(0, field) as f64 / (self.width / MINUTE) as f64)
        };
        self.points().map(|point| point.and_then(rate)).collect()
    }

    fn percentiles(&self, field: fn(&Percentile) -> Option<f64>) -> Vec<Series> {
        let series = |(index, (name, colour))| {
            let value = |point: Option<Point<'_>>| {
                let (_, bucket) = point?;
                field(bucket?.percentiles.as_ref()?.get::<usize>(index)?)
            };
            (name, colour, self.points().map(value).collect())
        };
        [("p50", "blue"), ("p95", "violet"), ("p99", "amber")].into_iter().enumerate().map(series).collect()
    }

    fn charts(&self, labels: &[String], summary: &Summary) -> [Chart; 4] {
        let gauge = |colour, field: fn(&Sample) -> u64, plain: (_, &str), jobs| {
            let (name, state) = if summary.jobs.is_some() { jobs } else { plain };
            (name, colour, self.gauge(field, summary.count(state)))
        };
        let depth = [
            gauge("blue", |own| own.ready_count, ("Ready", "ready"), ("Ready", "ready")),
            gauge(
                "violet",
                |own| own.deferred_count,
                ("Delayed", "delayed"),
                ("Deferred or waiting", "not_ready"),
            ),
            gauge("green", |own| own.active_count, ("In flight", "leased"), ("Active", "active")),
            gauge("red", |own| own.failed_count, ("Dead", "dead"), ("Failed", "failed")),
        ];
        let throughput = [
            ("Sent", "blue", self.rate(|own| own.created_delta)),
            ("Completed", "green", self.rate(|own| own.completed_delta)),
            ("Failed", "red", self.rate(|own| own.failed_delta)),
        ];
        [
            Chart::new("Depth", Unit::Count, labels, &depth),
            Chart::new("Throughput per minute", Unit::Count, labels, &throughput),
            Chart::new("Wait time", Unit::Seconds, labels, &self.percentiles(|own| own.wait_seconds)),
            Chart::new("Run time", Unit::Seconds, labels, &self.percentiles(|own| own.run_seconds)),
        ]
    }
}

#[cfg(test)]
mod tests {
    use millpond_api::response::Time;

    use super::*;

    fn sample(minute: i64, ready: u64) -> Sample {
        Sample {
            time: Time(minute * MINUTE),
            queued_count: ready,
            deferred_count: 0,
            ready_count: ready,
            active_count: 0,
            failed_count: 0,
            total_count: ready,
            ready_oldest_seconds: None,
            backlog_warning: false,
            created_delta: 10,
            completed_delta: 0,
            failed_delta: 0,
            delta_seconds: None,
            wait_bins: Vec::new(),
            run_bins: Vec::new(),
            percentiles: None,
        }
    }

    fn history<'a>(created: i64, buckets: &'a [Sample], recent: &'a [Sample]) -> History<'a> {
        let times = [10, 15, 20, 25].map(|minute| minute * MINUTE).into();
        History { times, width: 5 * MINUTE, created: created * MINUTE, buckets, recent }
    }

    #[test]
    fn a_gap_has_the_last_count_and_not_the_last_peak() {
        let (buckets, recent) = ([sample(15, 900)], [sample(18, 2), sample(16, 900), sample(3, 7)]);
        let history = history(0, &buckets, &recent);
        assert_eq!(history.gauge(|own| own.ready_count, 5), [7.0, 900.0, 2.0, 5.0].map(Some));
        assert_eq!(history.rate(|own| own.created_delta), [Some(0.0), Some(2.0), Some(0.0), None]);
    }

    #[test]
    fn a_new_queue_starts_at_zero_and_ends_with_its_current_count() {
        assert_eq!(
            history(21, &[], &[]).gauge(|own| own.ready_count, 4),
            [None, Some(0.0), Some(0.0), Some(4.0)]
        );
    }
}
