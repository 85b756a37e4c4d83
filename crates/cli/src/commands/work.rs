//! `millpond work`: runs a shell command for each message and acks or nacks by its exit code.
//!
//! Each command has its own process group, so Ctrl-C reaches only the worker, which stops leasing and waits
//! for running commands. A second signal terminates them; a third exits without releasing the leases.

pub(super) mod child;
mod preflight;
pub(super) mod report;
pub(super) mod session;
pub(super) mod stderr;

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use millpond_client::{Client, Delivery, Error, ErrorCode, Nack, Tally, Worker};

use self::child::Runner;
use self::report::{Report, Subject};
use self::session::{Session, Stops};
use super::Common;
use super::reader::{GroupArguments, Reader};
use crate::exit::{Exit, Failure, Outcome};
use crate::value;

/// With `--drain`, the worker exits once the server has been unavailable for this long.
pub(super) const GIVE_UP: Duration = Duration::from_secs(60);
/// Redelivery delay after a local fault, such as a missing program. The message is returned with an ordinary
/// nack, so the delivery still counts towards `max_deliveries`.
const FAULT_DELAY: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub(crate) struct Work {
    /// ID or full name of the queue
    #[arg(required_unless_present = "topic", conflicts_with = "topic")]
    queue: Option<String>,

    #[command(flatten)]
    group: GroupArguments,

    /// Process only this partition
    #[arg(long, value_name = "PARTITION", requires = "topic")]
    partition: Option<String>,

    /// Command to run with sh -c. It receives the payload on stdin and attributes in environment variables
    /// such as MILLPOND_MESSAGE_ID (see docs/reference/cli.md). Exit code 0 acks the message; any other nacks
    /// it with the end of stderr as its error, and 126 or 127 (cannot be run) also stops the worker
    #[arg(long, value_name = "COMMAND", value_parser = value::not_blank)]
    exec: String,

    /// Maximum number of commands running at once, 1 to 1000
    #[arg(long, default_value_t = 1, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=1_000))]
    concurrency: u16,

    /// Lease duration, extended automatically while the command runs [default: the visibility timeout of the
    /// queue or group]
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    visibility_timeout: Option<Duration>,

    /// Exit when the queue or group has no ready, delayed or leased messages
    #[arg(long)]
    drain: bool,

    #[command(flatten)]
    common: Common,
}

impl Work {
    pub(crate) async fn run(&self) -> Outcome {
        let client = self.common.client()?;
        let reader = self.group.reader(self.queue.as_deref(), self.partition.as_deref());
        preflight::check(&self.exec).map_err(|why| {
            Failure::new(Exit::Unreachable, format!("cannot work on {}", reader.called()), why)
                .advise("fix the problem and restart the worker; no messages were leased")
        })?;
        let session = Session::start(&reader, Subject::Message, self.common.format.json, self.concurrency)?;
        let tally = self.work(client, &reader, &session.stops, &session.report).await;
        let told = tally.as_ref().ok().map(|Tally { acked, nacked, lost, .. }| {
            format!("{}: {acked} done, {nacked} failed, {lost} lost", reader.called())
        });
        session.finish(told).await?;
        let tally = tally.map_err(|error| Failure::call(&format!("work on {}", reader.called()), &error))?;
        Ok(session.exit(self.drain, tally.nacked > 0))
    }

    async fn work(
        &self,
        client: Client,
        reader: &Reader,
        stops: &Stops,
        report: &Arc<Report>,
    ) -> Result<Tally, Error> {
        if self.drain {
            tokio::select! {
                biased;
                () = stops.drain.cancelled() => return Ok(Tally::default()),
                count = unfinished(&client, reader) => report.expect(count?),
            }
        }
        let runner = Arc::new(Runner {
            command: self.exec.clone(),
            reader: reader.clone(),
            environment: self.common.environment(),
            keep_stdout: self.common.format.json,
            kill: stops.kill.clone(),
            client: client.clone(),
        });
        let worker = self.worker(client, reader, report).abandon_on(stops.abandon.clone());
        let report = Arc::clone(report);
        let function = move |delivery| {
            let (runner, report) = (Arc::clone(&runner), Arc::clone(&report));
            async move { work_on(delivery, &runner, &report).await }
        };
        worker.run(stops.drain.clone(), function).await
    }

    fn worker(&self, client: Client, reader: &Reader, report: &Arc<Report>) -> Worker {
        let report = Arc::clone(report);
        let mut worker = Worker::new(client, reader.source())
            .concurrency(usize::from(self.concurrency))
            .observe(move |event| report.event(event));
        if let Some(timeout) = self.visibility_timeout {
            worker = worker.visibility_timeout(timeout);
        }
        if self.drain { worker.until_empty().give_up_after(GIVE_UP) } else { worker }
    }
}

/// Returns the number of ready, delayed and leased messages.
async fn unfinished(client: &Client, reader: &Reader) -> Result<u64, Error> {
    match reader {
        Reader::Group { topic, group, .. } => match client.get_group(topic, group).await {
            Ok(group) => Ok(group.status.unfinished_count()),
            // The worker will create the group, and its backlog is unknown until then.
            Err(error) if error.code() == Some(&ErrorCode::GroupNotFound) => Ok(0),
            Err(error) => Err(error),
        },
        Reader::Queue(queue) => Ok(client.get_queue(queue).await?.status.unfinished_count()),
    }
}

/// Reserves an output slot for a message's result, then runs the command.
async fn work_on(delivery: Delivery, runner: &Runner, report: &Report) -> Result<(), Nack> {
    let (id, lost) = (delivery.message.message_id.clone(), delivery.lost.clone());
    tokio::select! {
        biased;
        () = lost.cancelled() => return Err(Nack::new("its lease was lost before the command started")),
        () = runner.kill.cancelled() => return Err(Nack::new("the worker was stopped before the command started")),
        () = report.room(&id) => {}
    }
    let (ended, stderr) = runner.run(delivery).await;
    if !lost.is_cancelled() {
        report.ended(&id, &ended);
    }
    let Some(error) = ended.error(&stderr) else { return Ok(()) };
    match &ended.result {
        Err(reason) if ended.is_fault => {
            report.fault(reason);
            Err(Nack::new(error).after(FAULT_DELAY))
        }
        _ => Err(Nack::new(error)),
    }
}
