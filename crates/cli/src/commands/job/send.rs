//! `millpond job send` and `publish`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use millpond_client::jobs::{NewJob, SentJob};
use serde_json::value::RawValue;

use super::options::{Template, Trace};
use super::{failed, input, wait};
use crate::commands::Common;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Format, count_of, notice};
use crate::records::{Layout, suggest_split};
use crate::value;

/// The maximum number of jobs in a request.
const BATCH_JOBS: usize = 1_000;
/// The maximum payload bytes in a request. The rest of its 16 MiB is left for the other fields.
const BATCH_BYTES: usize = 4 << 20;
/// The maximum number of refusals that an error lists.
const REFUSALS_SHOWN: usize = 10;

#[derive(Debug, Args)]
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

impl Source<'_> {
    async fn read(self, split: bool) -> Outcome<Vec<Option<Box<RawValue>>>> {
        let layout = if split { Layout::SplitJson } else { Layout::Json };
        let parse = |text: &str| serde_json::from_str(text).map(Some);
        match self {
            Source::File(path) => input::records(path, layout, parse).await,
            Source::Argument(Some(text)) if split => input::split(text, "the payload", layout, parse),
            Source::Argument(data) => Ok(vec![input::payload(data).await?]),
        }
    }
}

/// The flags that `job send` and `send` share.
#[derive(Debug, Args)]
pub(crate) struct JobFlags {
    #[command(flatten)]
    pub(crate) template: Template,

    #[command(flatten)]
    trace: Trace,

    /// Job ID, a UUID; sending it again stores nothing [default: generated]
    #[arg(long, value_name = "UUID")]
    id: Option<String>,

    /// Wait until the job finishes and print its output instead of its ID; exit with 4 if it fails or is cancelled
    #[arg(long, conflicts_with_all = ["file", "split"])]
    wait: bool,

    /// Stop waiting after this long, without cancelling the job [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = value::duration, requires = "wait", conflicts_with_all = ["file", "split"])]
    wait_timeout: Option<Duration>,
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
        let payloads = source.read(split).await?;
        let for_one = [("--id", self.id.is_some()), ("--wait", self.wait)];
        if let Some((flag, _)) = for_one.iter().find(|(_, is_given)| *is_given && payloads.len() != 1) {
            let why = format!("{flag} needs one payload, but the input has {}", payloads.len());
            return Err(Failure::usage(format!("cannot {what}"), why));
        }
        let (mut rest, mut results) = (payloads.as_slice(), Vec::new());
        while !rest.is_empty() {
            let (batch, later) = rest.split_at(batch_size(rest));
            let mut batch: Vec<NewJob> = batch.iter().map(|data| self.template.job(data.clone())).collect();
            batch.iter_mut().for_each(|job| job.trace_context = self.trace.context());
            batch[0].id.clone_from(&self.id);
            let done = results.len();
            let sent = jobs.send_into(queue, &batch, &mut results).await;
            if let Some(job) = results.first().filter(|job| self.wait && wait::awaited_id(job).is_some()) {
                return wait::result(&jobs, queue, job, self.wait_timeout, common.format).await;
            }
            show(common.format, &results[done..], |job| job.id.clone())?;
            sent.map_err(|error| {
                let progress =
                    format!("the first {} of the input were sent", count_of(results.len() as u64, "job"));
                failed(&what, &error).detail((!results.is_empty()).then_some(progress))
            })?;
            rest = later;
        }
        if let (Source::File(path), false, [Some(only)]) = (source, split, payloads.as_slice())
            && only.get().starts_with('[')
        {
            suggest_split(&input::name(path), "job");
        }
        conclude(&what, &results)
    }
}

/// Returns how many of the payloads fit in one request, at least one.
fn batch_size(payloads: &[Option<Box<RawValue>>]) -> usize {
    let mut bytes = 0;
    let fitting = payloads.iter().take(BATCH_JOBS).take_while(|data| {
        bytes += data.as_ref().map_or(0, |data| data.get().len());
        bytes <= BATCH_BYTES
    });
    fitting.count().max(1)
}

/// Prints every result as JSON, or a line for each created job. A closed stdout does not stop the send.
fn show(format: Format, results: &[SentJob], line: impl Fn(&SentJob) -> String) -> Outcome<()> {
    let mut shown = results.iter().filter(|job| format.json || job.created);
    shown
        .try_for_each(|job| format.show(job, || line(job)))
        .or_else(|failure| if failure.is_unread() { Ok(()) } else { Err(failure) })
}

/// Fails if any job was refused, and names the jobs that they conflict with.
fn conclude(what: &str, results: &[SentJob]) -> Outcome {
    let numbered = results.iter().zip(1..);
    let refused: Vec<_> =
        numbered.filter_map(|(job, number)| Some((&job.queue, job.refusal.as_ref()?, number))).collect();
    let Some((queue, first, _)) = refused.first() else { return Ok(Exit::Done) };
    let failure = |why: String| {
        let advice =
            format!("inspect the existing job with `millpond job show {queue} {}`", first.existing_id);
        Failure::new(Exit::Refused, format!("cannot {what}"), why).advise(advice)
    };
    if results.len() == 1 {
        return Err(failure(first.to_string()));
    }
    let details = refused
        .iter()
        .take(REFUSALS_SHOWN)
        .map(|(queue, refusal, number): &(_, _, usize)| format!("job {number}, for {queue}: {refusal}"));
    Err(failure(format!("{} of {} jobs were refused", refused.len(), results.len())).detail(details))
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
    trace: Trace,

    #[command(flatten)]
    common: Common,
}

impl Publish {
    pub(super) async fn run(&self) -> Outcome {
        let (jobs, what) = (self.common.client()?.jobs(), format!("publish {}", self.event));
        let mut job = self.template.job(self.payload.read().await?);
        (job.id, job.trace_context) = (self.id.clone(), self.trace.context());
        let results = jobs.publish(&self.event, &job).await.map_err(|error| failed(&what, &error))?;
        show(self.common.format, &results, |job| format!("{} {}", job.queue, job.id))?;
        if results.is_empty() && !self.common.format.json {
            notice("no job queue is subscribed to this event; add one with `millpond job-queue subscribe`");
        }
        conclude(&what, &results)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_limited_by_count_and_by_size_but_is_never_empty() {
        let payloads = |count, bytes| vec![Some(input::json_or_text(&"x".repeat(bytes))); count];
        assert_eq!(batch_size(&payloads(BATCH_JOBS + 1, 1)), BATCH_JOBS);
        assert_eq!(batch_size(&payloads(3, BATCH_BYTES / 2 - 2)), 2);
        assert_eq!(batch_size(&payloads(2, BATCH_BYTES)), 1);
    }
}
