//! Purge and replay, which the `queue` and `group` commands share. Both are irreversible and ask first.

use std::time::SystemTime;

use clap::{Args, ValueEnum};
use millpond_client::jobs::JobState;
use millpond_client::{Client, PurgeTarget, Selection};
use serde_json::json;

use super::Common;
use super::reader::{Counts, Reader};
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::count_of;
use crate::{progress, value};

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Target {
    /// Ready and delayed messages, or queued jobs
    Waiting,
    /// Dead letters, or failed jobs
    DeadLetters,
    /// Both
    All,
}

impl Target {
    fn count(self, counts: Counts) -> u64 {
        match self {
            Target::Waiting => counts.waiting,
            Target::DeadLetters => counts.dead,
            Target::All => counts.waiting + counts.dead,
        }
    }
}

#[derive(Debug, Args)]
pub(super) struct PurgeOptions {
    /// Messages to remove
    #[arg(long, value_enum, default_value_t = Target::Waiting)]
    target: Target,

    #[command(flatten)]
    pub(super) confirm: Confirm,
}

impl PurgeOptions {
    /// Returns the states of the jobs that the target selects.
    pub(super) fn job_states(&self) -> &'static [JobState] {
        match self.target {
            Target::Waiting => &[JobState::Created, JobState::Retry],
            Target::DeadLetters => &[JobState::Failed],
            Target::All => &[JobState::Created, JobState::Retry, JobState::Failed],
        }
    }

    pub(super) async fn run(&self, reader: &Reader, common: &Common) -> Outcome {
        let what = format!("purge {}", reader.titled());
        self.confirm.check(&what)?;
        let client = common.client()?;
        let question = |counts| {
            format!("Remove {} from {}?", count_of(self.target.count(counts), "message"), reader.titled())
        };
        ask_about(&client, reader, self.confirm, &what, question).await?;
        let target = match self.target {
            Target::Waiting => PurgeTarget::Waiting,
            Target::DeadLetters => PurgeTarget::DeadLetters,
            Target::All => PurgeTarget::All,
        };
        let left = async || Some(self.target.count(reader.counts(&client).await.ok()?));
        let count = progress::while_counting("purging", left, client.purge(reader.source(), target)).await;
        show_purged(count.map_err(|error| Failure::call(&what, &error))?, common)
    }
}

pub(super) fn show_purged(count: u64, common: &Common) -> Outcome {
    let answer = json!({ "purged_count": count.to_string() });
    common.format.show(&answer, || format!("removed {}", count_of(count, "message")))?;
    Ok(Exit::Done)
}

/// Asks for confirmation unless `--yes` was given. The question quotes the current counts.
pub(super) async fn ask_about(
    client: &Client,
    reader: &Reader,
    confirm: Confirm,
    what: &str,
    question: impl FnOnce(Counts) -> String,
) -> Outcome<()> {
    if confirm.is_given() {
        return Ok(());
    }
    let counts = reader.counts(client).await.map_err(|error| Failure::call(what, &error))?;
    confirm.ask(what, &question(counts)).await
}

/// Which dead letters are meant; all of them unless something is given.
#[derive(Debug, Args)]
pub(super) struct Which {
    /// Only this message, or the job with this UUID; can be repeated, up to 100 times
    #[arg(long = "message", value_name = "MESSAGE_ID")]
    pub(super) messages: Vec<String>,

    /// Only messages dead-lettered at or after this time: a timestamp (2026-10-07T12:30:00Z) or an age (2h)
    #[arg(long, value_name = "TIME", value_parser = value::moment)]
    since: Option<SystemTime>,

    /// Only messages dead-lettered before this time: a timestamp or an age
    #[arg(long, value_name = "TIME", value_parser = value::moment)]
    until: Option<SystemTime>,
}

impl Which {
    pub(super) fn selection(&self) -> Selection {
        Selection {
            start_time: self.since,
            end_time: self.until,
            message_ids: self.has_ids().then(|| self.messages.clone()),
        }
    }

    /// Returns whether messages are selected by ID.
    pub(super) fn has_ids(&self) -> bool {
        !self.messages.is_empty()
    }

    /// Describes the selected dead letters, for the prompt.
    pub(super) fn describe(&self, counts: Counts) -> String {
        if self.has_ids() {
            return count_of(self.messages.len() as u64, "dead letter");
        }
        let all = count_of(counts.dead, "dead letter");
        let is_all = self.since.is_none() && self.until.is_none();
        if is_all { all } else { format!("up to {all} (those in the time range)") }
    }
}

#[derive(Debug, Args)]
pub(super) struct ReplayOptions {
    #[command(flatten)]
    pub(super) which: Which,

    #[command(flatten)]
    pub(super) confirm: Confirm,
}

impl ReplayOptions {
    pub(super) async fn run(&self, reader: &Reader, common: &Common) -> Outcome {
        let what = format!("replay dead letters of {}", reader.titled());
        self.confirm.check(&what)?;
        let client = common.client()?;
        let question = |counts| format!("Replay {} of {}?", self.which.describe(counts), reader.titled());
        ask_about(&client, reader, self.confirm, &what, question).await?;
        let selection = self.which.selection();
        let call = client.replay_dead_letters(reader.source(), &selection);
        let left = async || Some(reader.counts(&client).await.ok()?.dead);
        let count = progress::while_counting("replaying", left, call).await.map_err(|error| {
            Failure::call_in_state(&what, &error, "run `millpond queue redrive` on the dead-letter queue")
        })?;
        let answer = json!({ "replayed_count": count.to_string() });
        common.format.show(&answer, || format!("replayed {}", count_of(count, "dead letter")))?;
        Ok(Exit::Done)
    }
}
