//! `millpond job update`: changes queued jobs.

use clap::Args;
use millpond_client::jobs::{JobChanges, JobUpdate, Matching};

use super::failure::failed;
use super::options::{Editable, Trace, word};
use super::{id, input};
use crate::commands::Common;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{count_of, print_json};

#[derive(Debug, Args)]
// An existing job keeps its trace context.
#[command(mut_arg("trace_context", |flag| flag.requires("upsert")))]
pub(crate) struct Update {
    /// ID or full name of the job queue
    queue: String,

    /// ID of the job: its UUID or msg_…
    #[arg(required_unless_present = "singleton_key")]
    id: Option<String>,

    /// Select jobs by key; with ID and --upsert, the key of the job to create
    #[arg(long, value_name = "KEY")]
    singleton_key: Option<String>,

    /// Which of the key's queued jobs to change [default: newest]
    #[arg(long = "match", value_name = "WHICH", value_parser = word::<Matching>(Matching::NAMES), conflicts_with = "id")]
    matching: Option<Matching>,

    /// Send a job if none matches
    #[arg(long)]
    upsert: bool,

    /// New payload; null clears it, and - reads it from stdin
    #[arg(long, value_name = "DATA", allow_negative_numbers = true)]
    data: Option<String>,

    /// Remove the job from its group
    #[arg(long, conflicts_with_all = ["group", "tier"])]
    no_group: bool,

    #[command(flatten)]
    editable: Editable,

    #[command(flatten)]
    trace: Trace,

    #[command(flatten)]
    common: Common,
}

impl Update {
    pub(super) async fn run(&self) -> Outcome {
        let what = format!("update jobs of {}", self.queue);
        if self.editable.is_empty() && self.data.is_none() && !self.no_group && !self.upsert {
            let failure = Failure::usage(format!("cannot {what}"), "no change was specified");
            return Err(failure.advise("add an option such as --data or --priority"));
        }
        let jobs = self.common.client()?.jobs();
        let id = match &self.id {
            Some(id) => Some(id::uuid(&jobs, &self.queue, id).await.map_err(|error| failed(&what, &error))?),
            None => None,
        };
        let updated = jobs.update(&self.queue, &self.request(id).await?).await;
        let updated = updated.map_err(|error| failed(&what, &error))?;
        if updated.ids.is_empty() {
            if self.common.format.json {
                print_json(&updated)?;
            }
            let why =
                updated.refusal.map_or("no queued job matches".to_owned(), |refusal| refusal.to_string());
            let advice = format!("list the jobs and their states with `millpond job list {}`", self.queue);
            return Err(Failure::new(Exit::Refused, format!("cannot {what}"), why).advise(advice));
        }
        self.common.format.show(&updated, || match updated.inserted_count {
            0 => format!("updated {}", count_of(updated.updated_count, "job")),
            _ => format!("created job {}", updated.ids.join(", ")),
        })?;
        Ok(Exit::Done)
    }

    async fn request(&self, id: Option<String>) -> Outcome<JobUpdate> {
        let (mut changes, editable) = (JobChanges::default(), &self.editable);
        changes.data = input::payload(self.data.as_deref()).await?;
        changes.priority = editable.priority;
        changes.options = editable.options();
        changes.delay = editable.delay;
        changes.start_at = editable.start_at;
        changes.trace_context = self.trace.context();
        changes.group = if self.no_group { Some(None) } else { editable.group().map(Some) };
        let mut update = match id {
            Some(id) => {
                changes.singleton_key.clone_from(&self.singleton_key);
                JobUpdate::by_id(id, changes)
            }
            None => JobUpdate::by_key(self.singleton_key.clone().unwrap_or_default(), changes),
        };
        update.matching = self.matching.clone();
        update.upsert = self.upsert;
        Ok(update)
    }
}
