//! `/metrics`, in the Prometheus text format.
//!
//! | Module | Contents |
//! | --- | --- |
//! | `names` | metric names and help |
//! | `text` | the exposition format |
//! | `http` | request and connection counters |
//! | `queues` | queue statistics, collected on each scrape |
//! | `details` | groups, job queues and schedules, collected on each scrape |
//! | `health` | stalled and failed environments, and lost data |
//! | `limits` | named limits, collected with the details |
//! | `pushes` | push statistics by trigger |
//! | `process` | process statistics |
//!
//! Invariant: a scrape never blocks sends or leases. Counters are lock-free, and each environment is read a
//! bounded number of queues at a time.

mod details;
mod health;
pub(crate) mod http;
mod limits;
mod names;
mod process;
mod pushes;
mod queues;
mod text;

use std::sync::Arc;

use millpond_api::response::Region;
use millpond_runtime::EngineMetrics;
use millpond_runtime::histogram::HistogramReading;
use millpond_store::VacuumBlocker;
use tokio::sync::Mutex;

use crate::access::Caller;
use crate::app::App;
use crate::error::ApiError;
use crate::routes::router::ROUTER;
use crate::runtime_cache::CacheReading;
use details::Details;
use http::HttpMetrics;
use queues::{MonotonicTotals, Queues};
pub(crate) use text::MEDIA_TYPE;
use text::{Family, Text};

/// The default number of queues with their own metric series.
pub const METRICS_QUEUES: usize = 1_000;
/// The highest configurable number of queues with their own metric series.
pub const METRICS_QUEUES_MAX: usize = 20_000;

/// Nanoseconds in a second.
const NANOSECONDS: f64 = 1e9;

/// The state from which scrapes are served.
#[derive(Debug)]
pub(crate) struct Metrics {
    pub(crate) http: Arc<HttpMetrics>,
    pub(crate) queues_max: usize,
    /// Locked during a scrape, so that only one runs at a time.
    monotonic_totals: Mutex<MonotonicTotals>,
}

impl Metrics {
    /// Returns the series of the environments or queues that a caller reaches, and those of the server if it
    /// reaches all.
    pub(crate) async fn page(&self, app: &App, caller: &Caller) -> Result<String, ApiError> {
        let (parent, reach) = (&caller.parent, caller.reach.clone());
        let (most, mut monotonic_totals) = (self.queues_max, self.monotonic_totals.lock().await);
        let queues = Queues::survey(&app.engine, parent, &reach, most, &mut monotonic_totals).await;
        let details = Details::survey(&app.engine, queues.environments(), &reach, most).await;
        let (engine, http, pushes) = (app.engine.clone(), Arc::clone(&self.http), app.pushes.clone());
        let cache = app.runtime_cache.as_ref().map(|cache| cache.read()).unwrap_or_default();
        let regions = match app.regions.as_ref().filter(|_| parent.is_server() && !reach.is_limited()) {
            Some(regions) => regions.list(app).await,
            None => Vec::new(),
        };
        let parent = parent.clone();
        // Formatting thousands of lines takes milliseconds, which would block an async worker.
        let written = tokio::task::spawn_blocking(move || {
            let mut text = Text::default();
            queues.write(&reach, &mut text);
            details.write(&reach, &mut text);
            if reach.is_limited() {
                return text.finish();
            }
            health::write(&engine, &parent, &mut text);
            pushes::write(pushes.as_deref(), &parent, most, engine.now(), &mut text);
            if parent.is_server() {
                text.begin(&names::BUILD_INFO);
                text.sample(&names::BUILD_INFO, &[("version", env!("CARGO_PKG_VERSION"))], 1);
                http.write(&mut text);
                write_engine(&engine.metrics(), &mut text);
                text.begin(&names::WRITER_BUSY);
                for (writer, busy) in engine.writer_busy_times().iter().enumerate() {
                    text.sample(&names::WRITER_BUSY, &[("writer", &writer.to_string())], busy.as_secs_f64());
                }
                text.only(&names::EXTERNAL_SKIPPED, engine.external_skipped());
                write_vacuum_blocker(engine.vacuum_blocker(), &mut text);
                write_cache(&cache, &mut text);
                write_regions(&regions, &mut text);
                process::write(&mut text);
            }
            text.finish()
        });
        written.await.map_err(|error| ApiError::internal(format!("metrics could not be written: {error}")))
    }
}

impl Default for Metrics {
    fn default() -> Self {
        Self {
            http: Arc::new(HttpMetrics::new(&ROUTER.labels)),
            queues_max: METRICS_QUEUES,
            monotonic_totals: Mutex::default(),
        }
    }
}

fn write_engine(engine: &EngineMetrics, text: &mut Text) {
    text.only(&names::COMMANDS, engine.commands);
    text.only(&names::COMMANDS_WAITING, engine.commands_waiting);
    let overloaded = [("bytes", engine.overloaded_by_bytes), ("commands", engine.overloaded_by_commands)];
    by_label(&names::COMMANDS_OVERLOADED, "bound", overloaded, text);
    text.only(&names::COMMITS, engine.commits);
    text.only(&names::COMMIT_ROWS, engine.rows);
    let mut histogram = |family: &Family, reading: &HistogramReading, unit: f64| {
        text.begin(family);
        text.histogram(family, &[], reading, unit);
    };
    histogram(&names::COMMIT_COMMANDS, &engine.commit_commands, 1.0);
    histogram(&names::COMMIT_WAIT, &engine.commit_wait, NANOSECONDS);
    histogram(&names::COMMIT_DURATION, &engine.commit_duration, NANOSECONDS);
    histogram(&names::COMMIT_FLUSH, &engine.commit_flush, NANOSECONDS);
    text.begin(&names::WRITER_JOBS);
    for (writer, jobs) in engine.writer_jobs.iter().enumerate() {
        text.sample(&names::WRITER_JOBS, &[("writer", &writer.to_string())], jobs);
    }
    let environments = [("failed", engine.environments_failed), ("open", engine.environments_open)];
    by_label(&names::ENVIRONMENTS, "state", environments, text);
    text.only(&names::ENVIRONMENTS_REOPENED, engine.reopened);
    let failures = engine.failures;
    let failures = [
        ("commit", failures.commit),
        ("open", failures.open),
        ("panic", failures.panic),
        ("read", failures.read),
    ];
    by_label(&names::ENVIRONMENT_FAILURES, "cause", failures, text);
    text.only(&names::RECEIPTS_UNDONE, engine.receipts_undone);
    text.only(&names::GRANTS_UNDONE, engine.grants_undone);
    let refused = engine.external_refused;
    let refused = [
        ("deduplicated", refused.deduplicated),
        ("queue_deleted", refused.queue_deleted),
        ("refused", refused.refused),
    ];
    by_label(&names::EXTERNAL_REFUSED, "reason", refused, text);
}

fn write_vacuum_blocker(blocker: Option<VacuumBlocker>, text: &mut Text) {
    text.begin(&names::VACUUM_BLOCKER_AGE);
    let Some(VacuumBlocker { kind, pid, role, name, age }) = blocker else { return };
    let pid = pid.map(|pid| pid.to_string()).unwrap_or_default();
    let (role, name) = (role.unwrap_or_default(), name.unwrap_or_default());
    let labels = [("kind", &*kind), ("pid", &*pid), ("role", &*role), ("name", &*name)];
    text.sample(&names::VACUUM_BLOCKER_AGE, &labels, age.as_secs());
}

fn write_regions(regions: &[Region], text: &mut Text) {
    use names::details::{REGION_DEFERRED, REGION_UP};
    text.begin(&REGION_UP);
    for region in regions.iter().filter(|region| matches!(&*region.state, "up" | "down")) {
        text.sample(&REGION_UP, &[("region", &region.id)], u8::from(region.state == "up"));
    }
    text.begin(&REGION_DEFERRED);
    for region in regions {
        for (state, count) in [("refused", region.refused_count), ("waiting", region.deferred_count)] {
            if let Some(count) = count {
                text.sample(&REGION_DEFERRED, &[("region", &region.id), ("state", state)], count);
            }
        }
    }
}

fn write_cache(cache: &CacheReading, text: &mut Text) {
    text.only(&names::CACHE_VALUES, cache.values);
    text.only(&names::CACHE_BYTES, cache.bytes);
    text.only(&names::CACHE_BYTES_MAX, cache.bytes_max);
    text.only(&names::CACHE_HITS, cache.hits);
    text.only(&names::CACHE_MISSES, cache.misses);
}

fn by_label<const N: usize>(
    family: &Family,
    label: &'static str,
    values: [(&'static str, u64); N],
    text: &mut Text,
) {
    text.begin(family);
    for (value, count) in values {
        text.sample(family, &[(label, value)], count);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_labels_name_the_blocker_of_vacuum() {
        let blocker = VacuumBlocker {
            kind: "session".to_owned(),
            pid: Some(7),
            role: Some("app".to_owned()),
            name: Some("report".to_owned()),
            age: Duration::from_secs(90),
        };
        let mut text = Text::default();
        write_vacuum_blocker(Some(blocker), &mut text);
        let expected =
            r#"millpond_vacuum_blocker_age_seconds{kind="session",pid="7",role="app",name="report"} 90"#;
        assert_eq!(text.finish().lines().last(), Some(expected));
    }
}
