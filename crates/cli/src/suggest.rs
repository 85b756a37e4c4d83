//! Suggests the command or queue that a misspelt name is closest to. A suggestion never changes the exit code.

use clap::error::{ContextKind, ContextValue};
use clap::{ArgMatches, Command, FromArgMatches as _};
use millpond_client::QueueQuery;

use crate::commands::{PAGE, run};
use crate::connection::{Connection, Trust};
use crate::exit::{Exit, Failure};

/// Returns the closest name, if it needs at most one edit for every three characters. Case is ignored.
pub(crate) fn closest<'a>(wanted: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let lower = wanted.to_lowercase();
    let others = names.filter(|name| *name != wanted);
    let (edits, name) =
        others.map(|name| (strsim::osa_distance(&lower, &name.to_lowercase()), name)).min()?;
    (edits <= wanted.len() / 3).then_some(name)
}

fn arguments() -> impl Iterator<Item = String> {
    std::env::args_os().skip(1).filter_map(|argument| argument.into_string().ok())
}

/// Suggests a command where clap does not: its measure misses swapped letters in a name as short as `job` or `why`.
pub(crate) fn command(root: &Command, mut error: clap::Error) -> clap::Error {
    let (Some(ContextValue::String(wanted)), None) =
        (error.get(ContextKind::InvalidSubcommand), error.get(ContextKind::SuggestedSubcommand))
    else {
        return error;
    };
    let words = arguments().take_while(|word| word != wanted);
    let parent = words.fold(root, |parent, word| parent.find_subcommand(word).unwrap_or(parent));
    let visible = parent.get_subcommands().filter(|command| !command.is_hide_set());
    if let Some(name) = closest(wanted, visible.map(Command::get_name)) {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::String(name.to_owned()));
    }
    error
}

/// Adds a similar queue to the failure for a missing one, if the key may list queues. Reads one page of them.
pub(crate) fn queue(matches: &ArgMatches, failure: Failure) -> Failure {
    match failure.missing_queue().and_then(|wanted| similar_queue(matches, wanted)) {
        Some(name) => failure.detail([format!("did you mean {name}?")]),
        None => failure,
    }
}

fn similar_queue(mut matches: &ArgMatches, wanted: &str) -> Option<String> {
    while let Some((_, inner)) = matches.subcommand() {
        matches = inner;
    }
    // Every command that names a queue has these options.
    let (connection, trust) =
        (Connection::from_arg_matches(matches).ok()?, Trust::from_arg_matches(matches).ok()?);
    let is_full_name = |word: &String| word.starts_with("orgs/") && word.rsplit('/').next() == Some(wanted);
    let connection = connection.for_queue(&arguments().find(is_full_name).unwrap_or_default());
    let mut queues = Vec::new();
    let listed = run(async {
        let query = QueueQuery { page_size: Some(PAGE), ..QueueQuery::default() };
        let page = connection.client(&trust)?.list_queues(&query).await;
        queues = page.map_err(|error| Failure::call("list queues", &error))?.queues;
        Ok(Exit::Done)
    });
    listed.ok()?;
    closest(wanted, queues.iter().map(|queue| queue.id())).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_close_name_is_suggested() {
        let suggest = |wanted| closest(wanted, ["a", "mail", "mail-dead", "Receipts"].into_iter());
        assert_eq!(
            ["mial", "mail_dead", "reciepts"].map(suggest),
            ["mail", "mail-dead", "Receipts"].map(Some)
        );
        assert_eq!(["b", "mail", "orders"].map(suggest), [None; 3]);
    }
}
