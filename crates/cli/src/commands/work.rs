//! `millpond work`: runs a command for each message and acks or nacks by its exit code. On a job queue it is
//! `job work`.
//!
//! Each command has its own process group, so Ctrl-C reaches only the worker, which stops leasing and waits
//! for running commands. A second signal terminates them; a third exits without releasing the leases.

pub(super) mod child;
pub(crate) mod groups;
mod preflight;
pub(super) mod program;
pub(super) mod report;
pub(super) mod session;
pub(super) mod stderr;
pub(crate) mod watchdog;

use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use millpond_client::{Client, Delivery, Error, ErrorCode, Nack, Tally, Worker};

use self::child::Runner;
use self::program::Program;
use self::report::{Report, Subject};
use self::session::{GIVE_UP, Session};
use super::job::fetch::Filters;
use super::reader::{GroupArguments, Reader};
use super::{Common, job, kind};
use crate::exit::{Failure, Outcome};
use crate::given::Given;
use crate::value;

/// Redelivery delay after a local fault, such as a missing program. The message is returned with an ordinary
/// nack, so the delivery still counts towards `max_deliveries`.
const FAULT_DELAY: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
#[command(
    override_usage = "millpond work [OPTIONS] [QUEUE] --exec <COMMAND>\n       millpond work [OPTIONS] [QUEUE] -- <COMMAND>..."
)]
pub(crate) struct Work {
    /// ID or full name of the queue
    #[arg(required_unless_present = "topic", conflicts_with = "topic")]
    queue: Option<String>,

    #[command(flatten)]
    group: GroupArguments,

    /// Process only this partition
    #[arg(long, value_name = "PARTITION", requires = "topic")]
    partition: Option<String>,

    #[command(flatten)]
    program: Program,

    /// Maximum number of commands running at once, 1 to 1000
    #[arg(long, default_value_t = 1, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=1_000))]
    concurrency: u16,

    /// Lease duration, extended automatically while the command runs [default: the visibility timeout of the
    /// queue or group]; not for job queues
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    visibility_timeout: Option<Duration>,

    /// Exit when the queue or group has no ready, delayed or leased messages, or no queued or active jobs
    #[arg(long)]
    drain: bool,

    /// Start no more commands after this time, and exit once the running ones have ended
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    max_time: Option<Duration>,

    #[command(flatten, next_help_heading = "Job queues only")]
    filters: Filters,

    #[command(flatten)]
    common: Common,
}

impl Given<Work> {
    pub(crate) async fn run(&self) -> Outcome {
        let work = &self.arguments;
        let (job_flag, plain_flag) =
            (self.any_in::<Filters>(&[]), self.any_of(&["--topic", "--visibility-timeout"]));
        job_flag.map_or(Ok(()), |flag| kind::refuse_beside(flag, plain_flag))?;
        let client = work.common.client()?;
        let reader = work.group.reader(work.queue.as_deref(), work.partition.as_deref());
        work.program.check(&reader.called())?;
        let on_plain = async || work.on_messages(client, &reader).await;
        let Reader::Queue(queue) = &reader else { return on_plain().await };
        let on_jobs = async || match plain_flag {
            Some(flag) => Err(kind::plain_only(flag, queue).advise(format!(
                "a job's lease follows its options: `millpond queue update {queue} --set expire_in=DURATION`"
            ))),
            None => work.for_jobs(queue).run_checked().await,
        };
        match job_flag {
            Some(flag) => kind::naming(flag, queue, on_jobs().await),
            None => kind::either(queue, false, on_plain, on_jobs).await,
        }
    }
}

impl Work {
    fn for_jobs(&self, queue: &str) -> job::work::Work {
        job::work::Work {
            queue: queue.to_owned(),
            program: self.program.clone(),
            concurrency: self.concurrency,
            drain: self.drain,
            max_time: self.max_time,
            filters: self.filters.clone(),
            common: self.common.clone(),
        }
    }

    async fn on_messages(&self, client: Client, reader: &Reader) -> Outcome {
        let session = Session::start(reader, Subject::Message, self.common.format.json, self.concurrency)?;
        session.end_after(self.max_time);
        let tally = self.work(client, reader, &session).await;
        let told = tally.as_ref().ok().map(|Tally { acked, nacked, lost, .. }| {
            format!("{}: {acked} done, {nacked} failed, {lost} lost", reader.called())
        });
        session.finish(told).await?;
        let tally = tally.map_err(|error| Failure::call(&format!("work on {}", reader.called()), &error))?;
        Ok(session.exit(self.drain, tally.nacked > 0))
    }

    async fn work(&self, client: Client, reader: &Reader, session: &Session) -> Result<Tally, Error> {
        let Session { stops, report, .. } = session;
        if self.drain {
            tokio::select! {
                biased;
                () = stops.drain.cancelled() => return Ok(Tally::default()),
                count = unfinished(&client, reader) => report.expect(count?),
            }
        }
        let runner = Arc::new(Runner {
            command: self.program.words(),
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
        worker.run(session.ending.clone(), function).await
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
