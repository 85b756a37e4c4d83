//! `millpond stats`: the statistics history of a queue, job queue or consumer group.

use std::time::{Duration, SystemTime};

use clap::Args;
use millpond_client::statistics::{Aggregate, Percentile, Sample, StatisticsQuery};

use super::Common;
use super::job::options::word;
use super::reader::{GroupArguments, Reader};
use crate::exit::{Failure, Outcome};
use crate::output::Table;
use crate::value;

#[derive(Debug, Args)]
pub(crate) struct Stats {
    /// ID or full name of the queue or job queue
    #[arg(required_unless_present = "topic", conflicts_with = "topic")]
    queue: Option<String>,

    #[command(flatten)]
    group: GroupArguments,

    /// Only samples taken at or after this time: a timestamp (2026-10-07T12:30:00Z) or an age (2h)
    #[arg(long, value_name = "TIME", value_parser = value::moment)]
    since: Option<SystemTime>,

    /// Only samples taken at or before this time: a timestamp or an age
    #[arg(long, value_name = "TIME", value_parser = value::moment)]
    until: Option<SystemTime>,

    /// Maximum number of rows, newest first, 1 to 100000
    #[arg(long, default_value_t = 60, value_name = "COUNT")]
    max: u32,

    /// Merge samples into buckets of this length
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    bucket: Option<Duration>,

    /// How a bucket's counts are merged [default: max]
    #[arg(long, value_name = "FUNCTION", value_parser = word::<Aggregate>(Aggregate::NAMES), requires = "bucket")]
    aggregate: Option<Aggregate>,

    /// Percentiles of the wait and run times, comma-separated
    #[arg(long, default_value = "50,95,99", value_name = "PERCENTS", value_delimiter = ',')]
    percentiles: Vec<f64>,

    #[command(flatten)]
    common: Common,
}

impl Stats {
    pub(crate) async fn run(&self) -> Outcome {
        let (client, reader) = (self.common.client()?, self.group.reader(self.queue.as_deref(), None));
        let mut query = StatisticsQuery::default();
        query.from = self.since;
        query.to = self.until;
        query.limit = Some(self.max);
        query.bucket = self.bucket;
        query.aggregate = self.aggregate.clone();
        query.percentiles.clone_from(&self.percentiles);
        let samples = match &reader {
            Reader::Group { topic, group, .. } => client.group_statistics(topic, group, &query).await,
            Reader::Queue(queue) => client.statistics(queue, &query).await,
        };
        let what = format!("read the statistics of {}", reader.called());
        let samples = samples.map_err(|error| Failure::call(&what, &error))?;
        let empty = "no samples; the server takes one in each minute in which the counts changed";
        self.common.format.list(&samples, &self.table(&samples), empty)
    }

    fn table(&self, samples: &[Sample]) -> Table {
        let percents =
            self.percentiles.iter().map(|percent| format!("p{percent}")).collect::<Vec<_>>().join("/");
        let (wait, run) = (format!("WAIT {percents}"), format!("RUN {percents}"));
        let counts = ["TIME", "READY", "DEFERRED", "ACTIVE", "FAILED", "+CREATED", "+COMPLETED", "+FAILED"];
        let mut table = Table::new(&[&counts[..], &["OLDEST", wait.as_str(), run.as_str()]].concat());
        for sample in samples {
            let times = |of: fn(&Percentile) -> Option<f64>| {
                sample.percentiles.iter().filter_map(of).map(seconds).collect::<Vec<_>>().join("/")
            };
            table.row([
                humantime::format_rfc3339_seconds(sample.time).to_string(),
                sample.ready_count.to_string(),
                sample.deferred_count.to_string(),
                sample.active_count.to_string(),
                sample.failed_count.to_string(),
                sample.created_delta.to_string(),
                sample.completed_delta.to_string(),
                sample.failed_delta.to_string(),
                sample.ready_oldest_seconds.map(seconds).unwrap_or_default(),
                times(|percentile| percentile.wait_seconds),
                times(|percentile| percentile.run_seconds),
            ]);
        }
        table
    }
}

fn seconds(seconds: f64) -> String {
    match seconds {
        ..1.0 => format!("{:.0}ms", seconds * 1e3),
        ..100.0 => format!("{seconds:.1}s"),
        _ => format!("{seconds:.0}s"),
    }
}
