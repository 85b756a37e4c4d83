//! `millpond dead errors`, `retry` and `delete`: dead letters and failed jobs, grouped by their last error.

use clap::Args;
use millpond_client::failures::{FailureGroup, FailureQuery, FailureSelection, Failures};
use serde_json::json;

use super::{chosen, noun};
use crate::commands::job::id::is_uuid;
use crate::commands::reader::{Reader, ReaderArguments};
use crate::commands::{Common, attempts, kind};
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, ago, count_of, fields, safe, when};
use crate::{progress, value};

/// The maximum number of failures that the server examines in one request.
const EXAMINED_MAX: u32 = 10_000;
const NO_ERROR: &str = "(no error was recorded)";

#[derive(Debug, Args)]
pub(crate) struct Errors {
    #[command(flatten)]
    source: ReaderArguments,

    /// Show this error in full, with up to 100 of its messages
    #[arg(long, value_name = "ERROR_ID", value_parser = value::not_blank)]
    error: Option<String>,

    /// Maximum number of dead letters to examine, oldest first, 1 to 10000
    #[arg(long, default_value_t = 1_000, value_name = "COUNT",
        value_parser = clap::value_parser!(u32).range(1..=i64::from(EXAMINED_MAX)))]
    max: u32,

    #[command(flatten)]
    common: Common,
}

impl Errors {
    pub(super) async fn run(&self) -> Outcome {
        let (client, reader) = (self.common.client()?, self.source.reader());
        let what = format!("list the errors of {}", reader.called());
        let found = client.list_failures(reader.source(), &query(self.max, self.error.as_deref())).await;
        let found = found.map_err(|error| Failure::call(&what, &error))?;
        let holds_jobs = kind::for_text(&client, &reader, &self.common).await.is_some();
        let coverage = coverage(&found, holds_jobs);
        match (&self.error, found.groups.first()) {
            (Some(id), None) => {
                return Err(no_such_error(&what, id, &reader, noun(holds_jobs)).detail([coverage]));
            }
            (Some(_), Some(group)) => {
                self.common.format.show(&found, || format!("{}\n{coverage}", describe(group)))?;
            }
            (None, None) if found.complete && !self.common.format.json => {
                super::report_none(&client, &reader, noun(holds_jobs)).await
            }
            (None, _) => self.common.format.show(&found, || summarize(&found, &coverage))?,
        }
        Ok(Exit::Done)
    }
}

fn query(limit: u32, error_id: Option<&str>) -> FailureQuery {
    let mut query = FailureQuery::default();
    query.limit = Some(limit);
    query.error_id = error_id.map(str::to_owned);
    query
}

fn no_such_error(what: &str, id: &str, reader: &Reader, noun: &str) -> Failure {
    Failure::new(Exit::Refused, format!("cannot {what}"), format!("no {noun} with the error {id} was found"))
        .advise(format!("list the error IDs with `millpond dead errors {}`", reader.words()))
}

fn summarize(found: &Failures, coverage: &str) -> String {
    let mut table = Table::new(&["ERROR ID", "COUNT", "LAST", "ERROR"]);
    for group in &found.groups {
        let error = group.error.as_deref().unwrap_or(NO_ERROR).to_owned();
        table.row([group.error_id.clone(), group.count.to_string(), ago(group.last_time), error]);
    }
    let mut text = format!("{}\n{coverage}", table.render());
    if found.group_count > found.groups.len() as u64 {
        text += &format!("\nthese are the largest {} of {} groups", found.groups.len(), found.group_count);
    }
    text
}

/// Describes how many of the dead letters the listing covers.
fn coverage(found: &Failures, holds_jobs: bool) -> String {
    let examined = count_of(found.examined_count, if holds_jobs { "job" } else { "message" });
    match found.complete {
        true => format!("examined {examined}, which covers all {}s", noun(holds_jobs)),
        false => {
            format!("examined only the oldest {examined}; --max COUNT raises that to at most {EXAMINED_MAX}")
        }
    }
}

fn describe(group: &FailureGroup) -> String {
    let mut lines = vec![fields(&[
        ("error id", group.error_id.clone()),
        ("error", group.error.as_deref().unwrap_or(NO_ERROR).to_owned()),
        ("count", group.count.to_string()),
        ("first", when(group.first_time)),
        ("last", when(group.last_time)),
    ])];
    lines.extend(group.last_error.iter().map(|error| format!("last error:\n{}", attempts::indented(error))));
    lines.push("messages:".to_owned());
    lines.extend(group.messages.iter().map(|message| {
        format!(
            "    {}  {}",
            safe(message.job_id.as_ref().unwrap_or(&message.message_id)),
            when(message.time)
        )
    }));
    lines.join("\n")
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Action {
    Delete,
    Retry,
}

impl Action {
    /// Returns the verb for errors, the prompt, the spinner and the result.
    fn words(self) -> [&'static str; 4] {
        match self {
            Action::Delete => ["delete", "Delete", "deleting", "deleted"],
            Action::Retry => ["retry", "Retry", "retrying", "retried"],
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Change {
    #[command(flatten)]
    source: ReaderArguments,

    /// Only those with this error, as listed by `dead errors` [default: all]
    #[arg(long, value_name = "ERROR_ID", value_parser = value::not_blank)]
    error: Option<String>,

    /// Only this message or job, by its msg_… ID or UUID; can be repeated
    #[arg(long = "message", visible_alias = "job", value_name = "ID", conflicts_with = "error", value_parser = value::not_blank)]
    ids: Vec<String>,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Change {
    pub(super) async fn run(&self, action: Action) -> Outcome {
        let [verb, asking, doing, done] = action.words();
        let reader = self.source.reader();
        let what = format!("{verb} dead letters of {}", reader.titled());
        self.confirm.check(&what)?;
        if !self.ids.is_empty() {
            return self.change_chosen(action, &reader).await;
        }
        let client = self.common.client()?;
        let is_worded = !self.common.format.json || !self.confirm.is_given();
        let noun = noun(is_worded && kind::job_queue(&client, &reader).await.is_some());
        let failed = |error| Failure::call(&what, &error);
        let mut which = FailureSelection::default();
        which.error_id.clone_from(&self.error);
        if !self.confirm.is_given() {
            let query = query(EXAMINED_MAX, self.error.as_deref());
            let found = client.list_failures(reader.source(), &query).await.map_err(failed)?;
            // Those that fail while the prompt is open were not counted, so they are left alone.
            which.end_time = Some(found.time);
            if !(found.complete && found.groups.is_empty()) {
                self.confirm
                    .ask(&what, &format!("{asking} {}?", self.selected(&found, &reader, noun)))
                    .await?;
            }
        }
        let spinner = progress::spinner().with_message(doing);
        let result = match action {
            Action::Delete => client.delete_failures(reader.source(), &which).await,
            Action::Retry => client.retry_failures(reader.source(), &which).await,
        };
        spinner.finish_and_clear();
        let result = result.map_err(failed)?;
        if let (Some(id), 0, 0) = (&self.error, result.affected_count, result.skipped_count) {
            return Err(no_such_error(&what, id, &reader, noun));
        }
        let mut done = format!("{done} {}", count_of(result.affected_count, noun));
        if (result.affected_count, result.skipped_count) == (0, 0)
            && let Some(id) = reader.dead_letter_queue(&client).await
        {
            done += &format!("; its failed messages move to the queue {id}: run `millpond dead {verb} {id}`");
        }
        self.common.format.show(&result, || match result.skipped_count {
            0 => done,
            skipped => format!("{done}, skipped {skipped}; see `millpond dead errors {}`", reader.words()),
        })?;
        Ok(Exit::Done)
    }

    /// Changes the failures that `--message` names, and fails if any was skipped.
    async fn change_chosen(&self, action: Action, reader: &Reader) -> Outcome {
        let [verb, asking, _, done] = action.words();
        let client = self.common.client()?;
        let holds_jobs =
            self.ids.iter().any(|id| is_uuid(id)) || kind::job_queue(&client, reader).await.is_some();
        let noun = noun(holds_jobs);
        let what = format!("{verb} {noun}s of {}", reader.titled());
        if !self.confirm.is_given() {
            let count = count_of(self.ids.len() as u64, noun);
            self.confirm.ask(&what, &format!("{asking} {count} of {}?", reader.titled())).await?;
        }
        let mut skipped = Vec::new();
        for id in &self.ids {
            let changed = match reader {
                Reader::Queue(queue) if holds_jobs => chosen::change_job(&client, queue, id, action).await,
                _ => chosen::change_message(&client, reader, id, action).await,
            };
            if !changed.map_err(|error| Failure::call(&format!("{verb} {id}"), &error))? {
                skipped.push(id.clone());
            }
        }
        let count = (self.ids.len() - skipped.len()) as u64;
        let result = json!({ "affected_count": count, "skipped_count": skipped.len() });
        self.common.format.show(&result, || format!("{done} {}", count_of(count, noun)))?;
        let Some(first) = skipped.first() else { return Ok(Exit::Done) };
        let advice = format!("check its state with `millpond why {} {first}`", reader.words());
        let why = format!("these are not {noun}s, or cannot run again");
        Err(Failure::new(Exit::Refused, format!("cannot {what}"), why).detail(skipped).advise(advice))
    }

    /// Describes what the command would affect, for the prompt.
    fn selected(&self, found: &Failures, reader: &Reader, noun: &str) -> String {
        let listed: u64 = found.groups.iter().map(|group| group.count).sum();
        let is_exact =
            found.complete && (self.error.is_some() || found.group_count == found.groups.len() as u64);
        let count =
            if self.error.is_some() || is_exact { listed } else { listed.max(found.dead_letter_count) };
        let bound = if is_exact { "" } else { "at least " };
        let error = self.error.as_ref().map(|id| {
            let summary = found.groups.first().and_then(|group| group.error.as_ref());
            format!(" with the error \"{}\"", safe(summary.unwrap_or(id)))
        });
        format!("{bound}{} of {}{}", count_of(count, noun), reader.titled(), error.unwrap_or_default())
    }
}
