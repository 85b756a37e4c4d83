//! The list of commands in `millpond --help`, grouped by task. Every visible command is in exactly one group.

use std::fmt::Write as _;

use clap::Command;

const GROUPS: [(&str, &[&str]); 9] = [
    ("Get started", &["serve", "demo", "help"]),
    ("Run jobs", &["job", "job-queue", "limit", "schedule", "workers"]),
    ("Send and process, on job queues and plain queues", &["queue", "send", "work"]),
    ("Inspect and repair", &["why", "doctor", "peek", "message", "dead", "stats", "dashboard", "pg"]),
    ("Lease messages in scripts", &["lease", "ack", "nack", "extend"]),
    ("Publish and subscribe", &["topic", "group", "publish", "event", "subscription"]),
    ("Push to apps", &["trigger", "deploy", "deployment", "signing-secret", "app", "rollback"]),
    ("Back up and move data", &["backup", "restore", "check", "export", "import"]),
    ("Administer", &["key", "environment", "alert", "servers", "health", "config", "bench", "completions"]),
];

/// Replaces the alphabetical list of commands, because clap has no headings for subcommands.
pub(crate) fn group_commands(root: Command) -> Command {
    let (header, literal) = (*root.get_styles().get_header(), *root.get_styles().get_literal());
    let width = GROUPS.iter().flat_map(|(_, names)| *names).map(|name| name.len()).max().unwrap_or(0);
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        let _ = writeln!(template, "\n{header}{heading}:{header:#}");
        for name in names {
            // Clap adds `help` later, when it parses the arguments.
            let about = root.find_subcommand(name).and_then(Command::get_about);
            let about =
                about.map_or_else(|| "Show a command's options and examples".to_owned(), ToString::to_string);
            let _ = writeln!(template, "  {literal}{name:width$}{literal:#}  {about}");
        }
    }
    let _ = write!(template, "\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    root.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::arguments::Arguments;

    #[test]
    fn every_visible_command_is_in_one_group() {
        let mut root = Arguments::command();
        root.build();
        let mut visible: Vec<_> =
            root.get_subcommands().filter(|command| !command.is_hide_set()).map(Command::get_name).collect();
        let mut grouped: Vec<_> = GROUPS.iter().flat_map(|(_, names)| *names).copied().collect();
        visible.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, visible);
    }
}
