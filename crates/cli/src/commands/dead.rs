//! `millpond dead`: the dead letters of a queue or consumer group.

mod chosen;
mod failures;

use std::time::SystemTime;

use clap::{Args, Subcommand};
use millpond_client::{Client, DeadLetterQuery};

use super::reader::{Reader, ReaderArguments};
use super::why::findings;
use super::{Common, kind, peek};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::notice;
use crate::value;

/// The server's maximum page size for dead letters.
const PAGE: usize = 100;

#[derive(Debug, Subcommand)]
pub(crate) enum DeadCommand {
    /// Delete all dead letters or failed jobs, or those with one error or the given IDs
    Delete(failures::Change),
    /// Group dead letters or failed jobs by their last error
    Errors(failures::Errors),
    /// List dead letters or failed jobs with their last errors, oldest first
    List(List),
    /// Retry all dead letters or failed jobs, or those with one error or the given IDs
    Retry(failures::Change),
}

impl DeadCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            DeadCommand::Delete(command) => command.run(failures::Action::Delete).await,
            DeadCommand::Errors(command) => command.run().await,
            DeadCommand::List(command) => command.run().await,
            DeadCommand::Retry(command) => command.run(failures::Action::Retry).await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct List {
    #[command(flatten)]
    source: ReaderArguments,

    /// Maximum number of dead letters to list
    #[arg(long, default_value_t = 100, value_name = "COUNT")]
    max: usize,

    /// Only messages dead-lettered at or after this time: a timestamp (2026-10-07T12:30:00Z) or an age (2h)
    #[arg(long, value_name = "TIME", value_parser = value::moment)]
    since: Option<SystemTime>,

    /// Only messages dead-lettered before this time: a timestamp or an age
    #[arg(long, value_name = "TIME", value_parser = value::moment)]
    until: Option<SystemTime>,

    #[command(flatten)]
    common: Common,
}

impl List {
    async fn run(&self) -> Outcome {
        let (client, reader) = (self.common.client()?, self.source.reader());
        let mut query =
            DeadLetterQuery { start_time: self.since, end_time: self.until, ..DeadLetterQuery::default() };
        let (mut messages, mut more) = (Vec::new(), true);
        while more && messages.len() < self.max {
            query.page_size = u32::try_from((self.max - messages.len()).min(PAGE)).ok();
            let page = client.inspect_dead_letters(reader.source(), &query).await;
            let failed = |error| Failure::call(&format!("list dead letters of {}", reader.called()), &error);
            let page = page.map_err(failed)?;
            messages.extend(page.messages);
            more = !page.next_page_token.is_empty();
            query.page_token = page.next_page_token;
        }
        let job_queue = kind::for_text(&client, &reader, &self.common).await;
        let noun = noun(job_queue.is_some());
        peek::show_list(&client, &messages, job_queue.as_ref(), self.common.format.json).await?;
        if more {
            notice(&format!("more {noun}s exist; raise --max COUNT to list them"));
        } else if messages.is_empty() && !self.common.format.json {
            report_none(&client, &reader, noun).await;
            if client
                .diagnose(reader.source())
                .await
                .is_ok_and(|found| findings::is_dead_letter_queue(&found))
            {
                let words = reader.words();
                notice(&format!(
                    "it is a dead-letter queue, where failures wait as ordinary messages: list them with `millpond peek {words}` or `millpond dead errors {words}`"
                ));
            }
        }
        Ok(Exit::Done)
    }
}

/// Returns the word for one failure in a queue of this kind.
fn noun(holds_jobs: bool) -> &'static str {
    if holds_jobs { "failed job" } else { "dead letter" }
}

/// Reports that there are no dead letters, and where they go instead.
async fn report_none(client: &Client, reader: &Reader, noun: &str) {
    notice(&format!("no {noun}s in {}", reader.called()));
    if let Some(id) = reader.dead_letter_queue(client).await {
        notice(&format!(
            "its failed messages move to the queue {id}: list them with `millpond peek {id}` or `millpond dead errors {id}`"
        ));
    }
}
