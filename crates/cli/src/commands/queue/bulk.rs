//! Irreversible bulk operations: `millpond queue delete`, `purge`, `replay` and `redrive`.

use clap::Args;
use millpond_client::{DeleteQueue, ErrorCode, Queue};
use serde_json::json;

use super::jobs;
use crate::commands::bulk::{PurgeOptions, ReplayOptions, Which, ask_about};
use crate::commands::delete_flags::DeleteFlags;
use crate::commands::job::id::is_uuid;
use crate::commands::reader::{Counts, Reader};
use crate::commands::{Common, kind};
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::count_of;
use crate::{progress, value};

/// Runs a bulk operation through the API of the queue's kind. `ids` are the selected messages or jobs.
async fn either(
    queue: &str,
    (ids, confirm, common): (&[String], Confirm, &Common),
    on_plain: impl AsyncFnOnce() -> Outcome,
    on_jobs: impl AsyncFnOnce() -> Outcome,
) -> Outcome {
    if let Some(id) = ids.iter().find(|id| is_uuid(id)) {
        return kind::naming(&format!("the job ID {id}"), queue, on_jobs().await);
    }
    // A prompt comes before the request, so it needs the kind first.
    let holds_jobs = confirm.will_ask()
        && kind::job_queue(&common.client()?, &Reader::Queue(queue.to_owned())).await.is_some();
    kind::either(queue, holds_jobs, on_plain, on_jobs).await
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// ID or full name of the queue
    queue: String,

    /// Delete only if the current etag matches
    #[arg(long, value_name = "ETAG", value_parser = value::not_blank)]
    etag: Option<String>,

    #[command(flatten)]
    flags: DeleteFlags,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Delete {
    pub(super) async fn run(&self) -> Outcome {
        let what = format!("delete queue {}", self.queue);
        if !self.flags.allow_missing {
            self.confirm.check(&what)?;
        }
        let client = self.common.client()?;
        let failed = |error| Failure::call(&what, &error);
        if !self.confirm.is_given() {
            match client.get_queue(&self.queue).await {
                Ok(Queue { status, .. }) => {
                    self.confirm.check(&what)?;
                    let held = match kind::job_queue(&client, &Reader::Queue(self.queue.clone())).await {
                        Some(queue) => {
                            format!("{} and its schedules", count_of(queue.status.total_count, "job"))
                        }
                        None => count_of(status.unfinished_count() + status.dead_letter_count, "message"),
                    };
                    self.confirm.ask(&what, &format!("Delete queue {} with {held}?", self.queue)).await?;
                }
                // There is nothing to delete, so no confirmation is needed.
                Err(error) if self.flags.allow_missing && error.code() == Some(&ErrorCode::QueueNotFound) => {
                    return self.report();
                }
                Err(error) => return Err(failed(error)),
            }
        }
        let how = DeleteQueue {
            etag: self.etag.clone(),
            allow_missing: self.flags.allow_missing,
            force: self.flags.force,
            validate_only: false,
        };
        client.delete_queue(&self.queue, &how).await.map_err(failed)?;
        self.report()
    }

    fn report(&self) -> Outcome {
        let answer = json!({ "queue": self.queue, "deleted": true });
        self.common.format.show(&answer, || format!("deleted queue {}", self.queue))?;
        Ok(Exit::Done)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Purge {
    /// ID or full name of the queue
    queue: String,

    #[command(flatten)]
    options: PurgeOptions,

    #[command(flatten)]
    common: Common,
}

impl Purge {
    pub(super) async fn run(&self) -> Outcome {
        let Self { queue, options, common } = self;
        let on_plain = async || options.run(&Reader::Queue(queue.clone()), common).await;
        let on_jobs = async || jobs::purge(queue, options.job_states(), options.confirm, common).await;
        either(queue, (&[], options.confirm, common), on_plain, on_jobs).await
    }
}

#[derive(Debug, Args)]
pub(crate) struct Replay {
    /// ID or full name of the queue
    queue: String,

    #[command(flatten)]
    options: ReplayOptions,

    #[command(flatten)]
    common: Common,
}

impl Replay {
    pub(super) async fn run(&self) -> Outcome {
        let Self { queue, options, common } = self;
        let on_plain = async || options.run(&Reader::Queue(queue.clone()), common).await;
        let on_jobs = async || jobs::replay(queue, &options.which.selection(), options.confirm, common).await;
        either(queue, (&options.which.messages, options.confirm, common), on_plain, on_jobs).await
    }
}

#[derive(Debug, Args)]
pub(crate) struct Redrive {
    /// ID or full name of the queue that holds the dead letters
    queue: String,

    /// Destination queue [default: each message's source queue or trigger group]
    #[arg(long, value_name = "QUEUE")]
    to: Option<String>,

    #[command(flatten)]
    which: Which,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Redrive {
    pub(super) async fn run(&self) -> Outcome {
        let Self { queue, to, which, confirm, common } = self;
        let on_jobs =
            async || jobs::redrive(queue, to.as_deref(), &which.selection(), *confirm, common).await;
        either(queue, (&which.messages, *confirm, common), async || self.redrive_messages().await, on_jobs)
            .await
    }

    async fn redrive_messages(&self) -> Outcome {
        let what = format!("redrive dead letters of queue {}", self.queue);
        self.confirm.check(&what)?;
        let client = self.common.client()?;
        let failed = |error| Failure::call(&what, &error);
        let reader = Reader::Queue(self.queue.clone());
        let question = |counts: Counts| {
            let to = self.to.as_deref().unwrap_or("their source queues");
            // A dead-letter queue holds other queues' dead letters as ordinary messages, which have no
            // separate count.
            let which = match (counts.dead, self.which.has_ids()) {
                (0, false) => "dead letters".to_owned(),
                _ => self.which.describe(counts),
            };
            format!("Move {which} of queue {} to {to}?", self.queue)
        };
        ask_about(&client, &reader, self.confirm, &what, question).await?;
        let selection = self.which.selection();
        let call = client.redrive(&self.queue, self.to.as_deref(), &selection);
        let left = async || reader.counts(&client).await.ok().map(|counts| counts.waiting + counts.dead);
        let moved = progress::while_counting("redriving", left, call).await;
        let moved = moved.map_err(failed)?;
        let mut done = format!("moved {}", count_of(moved.redriven_count, "message"));
        if moved.redriven_count == 0
            && let Some(id) = reader.dead_letter_queue(&client).await
        {
            done += &format!("; this queue's dead letters go to {id}: run `millpond queue redrive {id}`");
        }
        self.common.format.show(&moved, || {
            match moved.skipped_count {
                0 => done,
                skipped => {
                    format!("{done}, skipped {skipped} with no source queue (move them with --to QUEUE); to retry a queue's own dead letters, use `queue replay`")
                }
            }
        })?;
        Ok(Exit::Done)
    }
}
