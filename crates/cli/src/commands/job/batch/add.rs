//! `millpond job batch add`. Its input has no size limit, so it is sent as it is read.

use std::path::{Path, PathBuf};

use clap::Args;
use millpond_client::jobs::{BatchJob, JobBatch, MembersAdded};
use serde_json::json;
use tokio::sync::mpsc;

use super::failed;
use crate::commands::Common;
use crate::commands::job::input;
use crate::commands::job::options::{Template, Trace};
use crate::commands::job::send::{Data, next_batch};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::count_of;
use crate::records::{Layout, suggest_split};
use crate::{reading, value};

#[derive(Debug, Args)]
pub(crate) struct Add {
    /// ID of the batch
    #[arg(value_parser = value::not_blank)]
    batch: String,

    /// ID of the new members' queue
    queue: String,

    #[command(flatten)]
    payload: input::Payload,

    /// File of payloads, as JSON Lines or pretty-printed JSON; - is stdin
    #[arg(long, value_name = "FILE", conflicts_with = "data")]
    file: Option<PathBuf>,

    /// Send each element of a JSON array in --file as its own job
    #[arg(long, requires = "file", conflicts_with = "data")]
    split: bool,

    #[command(flatten)]
    template: Template,

    #[command(flatten)]
    trace: Trace,

    #[command(flatten)]
    common: Common,
}

impl Add {
    pub(super) async fn run(&self) -> Outcome {
        let batch = self.common.client()?.jobs().batch(&self.batch);
        let member = as_running_member(&batch);
        let (batch, mut total) = (member.as_ref().unwrap_or(&batch), MembersAdded::default());
        let sent = match &self.file {
            Some(path) => self.stream(batch, path, &mut total).await,
            None => self.send(batch, vec![self.payload.read().await?], &mut total).await,
        };
        let MembersAdded { added_count, refused_count, first_refusal, .. } = total;
        let count = added_count + refused_count;
        let progress =
            (count > 0).then(|| format!("the first {} of the input were sent", count_of(count, "job")));
        let skipped = (refused_count > 0).then(|| {
            format!(
                "skipped {refused_count} of {}; the final job does not wait for a skipped job",
                count_of(count, "job")
            )
        });
        sent.map_err(|failure| failure.detail(progress.into_iter().chain(skipped.clone())))?;
        // A member's stdout is its output.
        if member.is_none() || self.common.format.json {
            let result = json!({ "added_count": added_count, "refused_count": refused_count });
            self.common.format.show(&result, || format!("added {}", count_of(added_count, "job")))?;
        }
        let Some(first) = first_refusal else { return Ok(Exit::Done) };
        let what = format!("cannot add {} to batch {}", count_of(refused_count, "job"), self.batch);
        let advice =
            format!("inspect the existing job with `millpond job show {} {}`", self.queue, first.existing_id);
        Err(Failure::new(Exit::Refused, what, first.to_string()).detail(skipped).advise(advice))
    }

    async fn stream(&self, batch: &JobBatch, path: &Path, total: &mut MembersAdded) -> Outcome<()> {
        let (sender, mut pages) = mpsc::channel(1);
        let layout = if self.split { Layout::SplitJson } else { Layout::Json };
        let reader = tokio::spawn(read_pages(path.to_owned(), layout, sender));
        while let Some(page) = pages.recv().await {
            self.send(batch, page, total).await?;
        }
        let read = reader.await.map_err(|error| reading::unreadable(&reading::name(path), &error.into()))?;
        read.map_err(|failure| failure.advise("correct the input, then add the jobs that were not sent"))
    }

    async fn send(&self, batch: &JobBatch, page: Vec<Data>, total: &mut MembersAdded) -> Outcome<()> {
        let members = page.into_iter().map(|data| {
            let mut job = self.template.job(data);
            job.trace_context = self.trace.context();
            BatchJob::new(&self.queue, job)
        });
        let added = batch
            .add(members)
            .await
            .map_err(|error| failed(&format!("add to batch {}", self.batch), &error))?;
        total.added_count += added.added_count;
        total.refused_count += added.refused_count;
        total.first_refusal = total.first_refusal.take().or(added.first_refusal);
        Ok(())
    }
}

/// Reads the payloads of one request at a time, until the input ends or the receiver is dropped.
async fn read_pages(path: PathBuf, layout: Layout, pages: mpsc::Sender<Vec<Data>>) -> Outcome<()> {
    let name = reading::name(&path);
    let read = reading::records(&path, layout, u64::MAX, move |records| {
        let records = input::checked(records, &name);
        let mut payloads =
            records.map(|record| record.map(|own| Some(input::json_or_text(&own.text)))).peekable();
        let mut page = next_batch(&mut payloads)?;
        let is_array = matches!(&page[..], [Some(only)] if only.get().starts_with('['));
        if is_array && layout == Layout::Json && payloads.peek().is_none() {
            suggest_split(&name, "job");
        }
        while pages.blocking_send(page).is_ok() && payloads.peek().is_some() {
            page = next_batch(&mut payloads)?;
        }
        Ok(())
    });
    read.await
}

/// Returns a handle with the job's lease, if `job work` runs this command for a member of the batch.
fn as_running_member(batch: &JobBatch) -> Option<JobBatch> {
    let variable = |name| std::env::var(name).ok();
    let is_final_job = variable("MILLPOND_JOB_BATCH_COUNTS").is_some();
    if is_final_job || !variable("MILLPOND_JOB_BATCH_ID")?.eq_ignore_ascii_case(batch.id()) {
        return None;
    }
    let generation = variable("MILLPOND_LEASE_GENERATION")?.parse().ok()?;
    Some(batch.clone().with_member(&variable("MILLPOND_QUEUE")?, &variable("MILLPOND_JOB_ID")?, generation))
}
