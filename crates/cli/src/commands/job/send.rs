//! `millpond job send` and `publish`.

use std::io::{self, BufRead};
use std::iter::Peekable;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Arg, Args};
use millpond_client::jobs::{NewJob, Refusal, SentJob};
use serde_json::value::RawValue;

use super::failure::failed;
use super::options::{Template, Trace, TrailingDebounce};
use super::{input, wait};
use crate::commands::Common;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Format, count_of, notice};
use crate::reading::{self, REQUEST_MIB_MAX};
use crate::records::{Layout, Records, suggest_split};
use crate::spool::{Replay, Spool};
use crate::value;

/// The maximum size of a file. It bounds the temporary copy that is sent once the whole file is known to be valid.
const INPUT_MIB_MAX: u64 = 256;
/// The maximum number of jobs in a request.
const BATCH_JOBS: usize = 1_000;
/// The maximum payload bytes in a request. The rest of its 16 MiB is left for the other fields.
const BATCH_BYTES: usize = 4 << 20;
/// The maximum number of refusals that an error lists.
const REFUSALS_SHOWN: usize = 10;

#[derive(Debug, Args)]
#[command(mut_args = wait_for_one)]
pub(crate) struct Send {
    /// ID or full name of the job queue
    queue: String,

    #[command(flatten)]
    payload: input::Payload,

    /// File of payloads, as JSON Lines or pretty-printed JSON; - is stdin
    #[arg(long, value_name = "FILE", conflicts_with_all = ["data", "id"])]
    file: Option<PathBuf>,

    /// Send each element of a JSON array in --file as its own job
    #[arg(long, requires = "file", conflicts_with_all = ["data", "id"])]
    split: bool,

    #[command(flatten)]
    job: JobFlags,

    #[command(flatten)]
    common: Common,
}

impl Send {
    pub(super) async fn run(&self) -> Outcome {
        let input = match &self.file {
            Some(path) => Source::File(path),
            None => Source::Argument(self.payload.data.as_deref()),
        };
        self.job.send(&self.queue, input, self.split, &self.common).await
    }
}

/// The origin of the payloads.
#[derive(Clone, Copy)]
pub(crate) enum Source<'a> {
    /// The DATA argument; `-` is one payload on stdin.
    Argument(Option<&'a str>),
    /// A file of payloads; `-` is stdin.
    File(&'a Path),
}

/// The payload of one job, if it has one.
pub(super) type Data = Option<Box<RawValue>>;
type Payloads = Box<dyn Iterator<Item = io::Result<Data>>>;

impl Source<'_> {
    fn name(self) -> String {
        match self {
            Source::Argument(_) => "the payload".to_owned(),
            Source::File(path) => reading::name(path),
        }
    }

    /// Validates the whole input, and returns the number of payloads and an iterator over them.
    async fn read(self, split: bool) -> Outcome<(usize, Payloads)> {
        let (layout, name) = (if split { Layout::SplitJson } else { Layout::Json }, self.name());
        let (count, texts) = match self {
            Source::File(path) => {
                reading::records(path, layout, INPUT_MIB_MAX, move |records| set_aside(records, &name))
                    .await?
            }
            Source::Argument(Some(text)) if split => {
                set_aside(Records::new(text.as_bytes(), layout, REQUEST_MIB_MAX), &name)?
            }
            Source::Argument(data) => {
                let only: Payloads = Box::new(std::iter::once(Ok(input::payload(data).await?)));
                return Ok((1, only));
            }
        };
        let parse =
            |text: io::Result<String>| -> io::Result<Data> { Ok(Some(RawValue::from_string(text?)?)) };
        let payloads: Payloads = Box::new(texts.map(parse));
        Ok((count, payloads))
    }
}

fn set_aside(records: Records<impl BufRead>, name: &str) -> Outcome<(usize, Replay)> {
    let (mut count, mut spool) = (0, Spool::default());
    for record in input::checked(records, name) {
        spool.push(&record?.text).map_err(|error| reading::unreadable(name, &error))?;
        count += 1;
    }
    Ok((count, spool.replay().map_err(|error| reading::unreadable(name, &error))?))
}

/// Refuses the flags that wait for a job beside those that send a file of them.
pub(crate) fn wait_for_one(argument: Arg) -> Arg {
    match argument.get_id().as_str() {
        "wait" | "wait_timeout" => argument.conflicts_with_all(["file", "split"]),
        _ => argument,
    }
}

/// The flags that `job send`, `send` and `task run` share.
#[derive(Debug, Args)]
pub(crate) struct JobFlags {
    #[command(flatten)]
    pub(crate) template: Template,

    #[command(flatten)]
    debounce: TrailingDebounce,

    #[command(flatten)]
    trace: Trace,

    /// Job ID, a UUID; sending it again stores nothing [default: generated]
    #[arg(long, value_name = "UUID")]
    id: Option<String>,

    /// Wait until the job finishes and print its output instead of its ID; exit with 4 if it fails or is cancelled
    #[arg(long)]
    wait: bool,

    /// Stop waiting after this long, without cancelling the job [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = value::duration, requires = "wait")]
    wait_timeout: Option<Duration>,

    /// Whether a wait says on stderr why the job is not running.
    #[arg(skip)]
    pub(crate) explains_wait: bool,
}

impl JobFlags {
    pub(crate) async fn send(
        &self,
        queue: &str,
        source: Source<'_>,
        split: bool,
        common: &Common,
    ) -> Outcome {
        let (jobs, what) = (common.client()?.jobs(), format!("send to job queue {queue}"));
        let (count, payloads) = source.read(split).await?;
        let for_one = [("--id", self.id.is_some()), ("--wait", self.wait)];
        if let Some((flag, _)) = for_one.iter().find(|(_, is_given)| *is_given && count != 1) {
            let why = format!("{flag} needs one payload, but the input has {count}");
            return Err(Failure::usage(format!("cannot {what}"), why));
        }
        let (mut payloads, mut tally) = (payloads.peekable(), Tally::default());
        let is_one_array =
            count == 1 && matches!(payloads.peek(), Some(Ok(Some(only))) if only.get().starts_with('['));
        while payloads.peek().is_some() {
            let batch = next_batch(&mut payloads)
                .map_err(|error| reading::unreadable(&source.name(), &error).detail(tally.progress()))?;
            let mut batch: Vec<NewJob> = batch.into_iter().map(|data| self.template.job(data)).collect();
            for job in &mut batch {
                job.trace_context = self.trace.context();
                self.debounce.apply(job);
            }
            batch[0].id.clone_from(&self.id);
            let mut results = Vec::new();
            let sent = jobs.send_into(queue, &batch, &mut results).await;
            if let Some(job) = results.first().filter(|job| self.wait && wait::awaited_id(job).is_some()) {
                return tokio::select! {
                    outcome = wait::result(&jobs, queue, job, self.wait_timeout, common.format) => outcome,
                    never = wait::explain(&jobs, queue, job), if self.explains_wait => match never {},
                };
            }
            show(common.format, &results, |_, id| id.to_owned())?;
            tally.add(&results);
            sent.map_err(|error| failed(&what, &error).detail(tally.progress()))?;
        }
        if is_one_array && !split && matches!(source, Source::File(_)) {
            suggest_split(&source.name(), "job");
        }
        tally.conclude(&what)
    }
}

/// Takes the payloads that fit in one request, at least one.
pub(super) fn next_batch<E>(
    payloads: &mut Peekable<impl Iterator<Item = Result<Data, E>>>,
) -> Result<Vec<Data>, E> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while batch.len() < BATCH_JOBS {
        if let Some(Ok(Some(data))) = payloads.peek() {
            bytes += data.get().len();
        }
        let Some(data) = payloads.next_if(|_| batch.is_empty() || bytes <= BATCH_BYTES) else { break };
        batch.push(data?);
    }
    Ok(batch)
}

/// Prints every result as JSON, or a line from the queue and ID of each stored job. A closed stdout does not
/// stop the send.
fn show(format: Format, results: &[SentJob], line: impl Fn(&str, &str) -> String) -> Outcome<()> {
    let mut shown = results.iter().filter(|job| format.json || job.stored_id().is_some());
    shown
        .try_for_each(|job| format.show(job, || line(&job.queue, job.stored_id().unwrap_or_default())))
        .or_else(|failure| if failure.is_unread() { Ok(()) } else { Err(failure) })
}

/// A summary of the results so far, whose size does not depend on their number.
#[derive(Default)]
struct Tally {
    sent_count: u64,
    refused_count: u64,
    /// The first refusals, each with its job's number and queue.
    refusals: Vec<(u64, String, Refusal)>,
}

impl Tally {
    fn add(&mut self, results: &[SentJob]) {
        for job in results {
            self.sent_count += 1;
            let (Some(refusal), None) = (&job.refusal, job.stored_id()) else { continue };
            self.refused_count += 1;
            if self.refusals.len() < REFUSALS_SHOWN {
                self.refusals.push((self.sent_count, job.queue.clone(), refusal.clone()));
            }
        }
    }

    /// Returns the detail of an error that follows some results.
    fn progress(&self) -> Option<String> {
        (self.sent_count > 0)
            .then(|| format!("the first {} of the input were sent", count_of(self.sent_count, "job")))
    }

    /// Fails if any job was refused, and names the jobs that they conflict with.
    fn conclude(&self, what: &str) -> Outcome {
        let Some((_, queue, first)) = self.refusals.first() else { return Ok(Exit::Done) };
        let failure = |why: String| {
            let advice =
                format!("inspect the existing job with `millpond job show {queue} {}`", first.existing_id);
            Failure::new(Exit::Refused, format!("cannot {what}"), why).advise(advice)
        };
        if self.sent_count == 1 {
            return Err(failure(first.to_string()));
        }
        let details = self
            .refusals
            .iter()
            .map(|(number, queue, refusal)| format!("job {number}, for {queue}: {refusal}"));
        Err(failure(format!("{} of {} jobs were refused", self.refused_count, self.sent_count))
            .detail(details))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Publish {
    /// Name of the event
    event: String,

    #[command(flatten)]
    payload: input::Payload,

    /// Job ID in every queue, a UUID; publishing it again stores nothing [default: generated]
    #[arg(long, value_name = "UUID")]
    id: Option<String>,

    #[command(flatten)]
    template: Template,

    #[command(flatten)]
    debounce: TrailingDebounce,

    #[command(flatten)]
    trace: Trace,

    #[command(flatten)]
    common: Common,
}

impl Publish {
    pub(super) async fn run(&self) -> Outcome {
        let (jobs, what) = (self.common.client()?.jobs(), format!("publish {}", self.event));
        let mut job = self.template.job(self.payload.read().await?);
        job.id = self.id.clone();
        job.trace_context = self.trace.context();
        self.debounce.apply(&mut job);
        let results = jobs.publish(&self.event, &job).await.map_err(|error| failed(&what, &error))?;
        show(self.common.format, &results, |queue, id| format!("{queue} {id}"))?;
        if results.is_empty() && !self.common.format.json {
            notice("no job queue is subscribed to this event; add one with `millpond job-queue subscribe`");
        }
        let mut tally = Tally::default();
        tally.add(&results);
        tally.conclude(&what)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_limited_by_count_and_by_size_but_is_never_empty() {
        let first_batch = |count: usize, bytes: usize| {
            let payloads = vec![Some(input::json_or_text(&"x".repeat(bytes))); count];
            next_batch(&mut payloads.into_iter().map(io::Result::Ok).peekable()).unwrap().len()
        };
        assert_eq!(first_batch(BATCH_JOBS + 1, 1), BATCH_JOBS);
        assert_eq!(first_batch(3, BATCH_BYTES / 2 - 2), 2);
        assert_eq!(first_batch(2, BATCH_BYTES), 1);
    }
}
