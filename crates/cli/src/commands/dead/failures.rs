//! `millpond dead errors`, `retry` and `delete`: dead letters and failed jobs, grouped by their last error.

use clap::Args;
use millpond_client::failures::{FailureGroup, FailureQuery, FailureSelection, Failures};

use crate::commands::reader::{Reader, ReaderArguments};
use crate::commands::{Common, attempts};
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
        match (&self.error, found.groups.first()) {
            (Some(id), None) => return Err(no_such_error(&what, id, &reader).detail([coverage(&found)])),
            (Some(_), Some(group)) => {
                self.common.format.show(&found, || format!("{}\n{}", describe(group), coverage(&found)))?;
            }
            (None, None) if found.complete && !self.common.format.json => {
                super::report_none(&client, &reader).await
            }
            (None, _) => self.common.format.show(&found, || summarize(&found))?,
        }
        Ok(Exit::Done)
    }
}

fn query(limit: u32, error_id: Option<&str>) -> FailureQuery {
    let mut query = FailureQuery::default();
    (query.limit, query.error_id) = (Some(limit), error_id.map(str::to_owned));
    query
}

fn no_such_error(what: &str, id: &str, reader: &Reader) -> Failure {
    Failure::new(
        Exit::Refused,
        format!("cannot {what}"),
        format!("no dead letter with the error {id} was found"),
    )
    .advise(format!("list the error IDs with `millpond dead errors {}`", reader.words()))
}

fn summarize(found: &Failures) -> String {
    let mut table = Table::new(&["ERROR ID", "COUNT", "LAST", "ERROR"]);
    for group in &found.groups {
        let error = group.error.as_deref().unwrap_or(NO_ERROR).to_owned();
        table.row([group.error_id.clone(), group.count.to_string(), ago(group.last_time), error]);
    }
    let mut text = format!("{}\n{}", table.render(), coverage(found));
    if found.group_count > found.groups.len() as u64 {
        text += &format!("\nthese are the largest {} of {} groups", found.groups.len(), found.group_count);
    }
    text
}

/// Describes how many of the dead letters the listing covers.
fn coverage(found: &Failures) -> String {
    let examined = count_of(found.examined_count, "message");
    match found.complete {
        true => format!("examined {examined}, which covers all dead letters"),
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

#[derive(Debug, Args)]
pub(crate) struct Change {
    #[command(flatten)]
    source: ReaderArguments,

    /// Only those with this error, as listed by `dead errors` [default: all]
    #[arg(long, value_name = "ERROR_ID", value_parser = value::not_blank)]
    error: Option<String>,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Change {
    pub(super) async fn run(&self, action: Action) -> Outcome {
        let (verb, asking, doing, done) = match action {
            Action::Delete => ("delete", "Delete", "deleting", "deleted"),
            Action::Retry => ("retry", "Retry", "retrying", "retried"),
        };
        let reader = self.source.reader();
        let what = format!("{verb} dead letters of {}", reader.titled());
        self.confirm.check(&what)?;
        let client = self.common.client()?;
        let failed = |error| Failure::call(&what, &error);
        let mut which = FailureSelection::default();
        which.error_id.clone_from(&self.error);
        if !self.confirm.is_given() {
            let query = query(EXAMINED_MAX, self.error.as_deref());
            let found = client.list_failures(reader.source(), &query).await.map_err(failed)?;
            // Those that fail while the prompt is open were not counted, so they are left alone.
            which.end_time = Some(found.time);
            if !(found.complete && found.groups.is_empty()) {
                self.confirm.ask(&what, &format!("{asking} {}?", self.selected(&found, &reader))).await?;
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
            return Err(no_such_error(&what, id, &reader));
        }
        let mut done = format!("{done} {}", count_of(result.affected_count, "dead letter"));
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

    /// Describes what the command would affect, for the prompt.
    fn selected(&self, found: &Failures, reader: &Reader) -> String {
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
        format!(
            "{bound}{} of {}{}",
            count_of(count, "dead letter"),
            reader.titled(),
            error.unwrap_or_default()
        )
    }
}
