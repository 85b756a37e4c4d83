//! Warns about options that have no effect. Scripts written for a release may pass them, so they are not refused.
//!
//! An environment variable is shared by many commands, so only options on the command line count. A connection
//! string is checked wherever it comes from, because no command uses another driver's keywords.

use clap::ArgMatches;
use clap::parser::ValueSource;

use crate::output::notice;
use crate::wiring::unused_keywords;

/// Checks the options of the innermost subcommand.
pub(crate) fn warn(mut matches: &ArgMatches) {
    let mut words = Vec::new();
    while let Some((word, inner)) = matches.subcommand() {
        words.push(word);
        matches = inner;
    }
    let options = Options(matches);
    for warning in
        unused(&words, &options).into_iter().chain(contradiction(&options)).chain(foreign_keywords(&options))
    {
        notice(&format!("warning: {warning}"));
    }
}

struct Options<'a>(&'a ArgMatches);

impl Options<'_> {
    fn is_given(&self, id: &str) -> bool {
        self.0.ids().any(|own| own == id) && self.0.value_source(id) == Some(ValueSource::CommandLine)
    }

    /// Returns the values from any source, and none if the command has no such option.
    fn values(&self, id: &str) -> Vec<&str> {
        self.0
            .try_get_raw(id)
            .ok()
            .flatten()
            .into_iter()
            .flatten()
            .filter_map(|value| value.to_str())
            .collect()
    }
}

fn unused(command: &[&str], options: &Options<'_>) -> Vec<String> {
    let has_database = options.values("database_url").iter().any(|url| !url.is_empty());
    let is_offline = command == ["backup"] && options.is_given("data_dir")
        || options.is_given(crate::connection::DIRECTORY);
    let is_server_wide = matches!(command, ["environment", _] | ["key", "list" | "revoke"]);
    let waits_for_several = command == ["lease"] && options.values("min") != ["1"];
    let names_queue = matches!(command, ["lease" | "stats" | "why" | "work"])
        && options.is_given("queue")
        && !options.is_given("topic");
    let scenarios = options.values("scenarios");
    let skips = |scenario| command == ["bench"] && !scenarios.is_empty() && !scenarios.contains(&scenario);
    let rules = [
        ("group", names_queue, "with a queue; it needs --topic"),
        ("partition", names_queue, "with a queue; it needs --topic"),
        ("lease_generation", command == ["message", "show"] && !options.is_given("data"), "without --data"),
        ("server_pid", options.is_given("own"), "with --own"),
        ("directory", command == ["bench"] && options.is_given("server"), "with --server"),
        ("database_schema", !has_database, "without --database-url"),
        ("max_database_connections", !has_database, "without --database-url"),
        ("trust_database_clock", !has_database, "without --database-url"),
        ("wait_for_database", !has_database, "without --database-url"),
        ("expect_volume", has_database, "with a PostgreSQL database"),
        ("port_variable", options.is_given("attached"), "with --attached"),
        ("expect_volume", options.is_given("attached"), "with --attached"),
        ("advertise", options.is_given("paused"), "with --paused"),
        ("backup_dir", has_database, "with a PostgreSQL database"),
        ("backup_keep", has_database, "with a PostgreSQL database"),
        ("server", is_offline, "with --data-dir"),
        ("ca_file", is_offline, "with --data-dir"),
        ("environment", is_server_wide, "on this command, which is not limited to one environment"),
        ("environment", options.is_given("parent"), "with --parent"),
        ("min", waits_for_several && !options.is_given("wait"), "without --wait"),
        ("max_wait", !waits_for_several, "without --wait and a --min above 1"),
        ("backlog", skips("backlog"), "without the backlog scenario"),
        ("rate", skips("latency"), "without the latency scenario"),
        ("receive_rate", skips("receives"), "without the receives scenario"),
    ];
    let unused = rules.into_iter().filter(|(id, is_unused, _)| *is_unused && options.is_given(id));
    unused.map(|(id, _, when)| format!("--{} has no effect {when}", id.replace('_', "-"))).collect()
}

fn foreign_keywords(options: &Options<'_>) -> Option<String> {
    let keywords = unused_keywords(options.values("database_url").first()?);
    let advice = if keywords.contains(&"schema") { "; --database-schema sets Millpond's schema" } else { "" };
    (!keywords.is_empty()).then(|| {
        format!("these keywords of the database URL have no effect: {}{advice}", keywords.join(", "))
    })
}

/// Finds a field or label that is both set and removed.
fn contradiction(options: &Options<'_>) -> Option<String> {
    [("set", "--set", "unset"), ("labels", "--label", "unlabel")].into_iter().find_map(
        |(id, flag, remove)| {
            let removed = options.values(remove);
            options.values(id).into_iter().find_map(|assignment| {
                let (name, _) = assignment.split_once('=')?;
                let is_within = |outer: &str| id == "set" && name.starts_with(&format!("{outer}."));
                let other = removed.iter().find(|other| **other == name || is_within(other))?;
                Some(format!("{flag} {assignment} contradicts --{remove} {other}"))
            })
        },
    )
}
