//! The option tables of `docs/reference/cli.md`, generated from the clap definitions. The rest of the page is written
//! by hand.
//!
//! A command's table is between `<!-- generated -->` and `<!-- end -->` in its section. If the first marker is
//! `<!-- generated, shared with: job send, peek -->`, the options that those commands define identically are only named,
//! with a link.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;

use clap::builder::PossibleValue;
use clap::{Arg, Command};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/cli.md");
const START: &str = "<!-- generated";
const END: &str = "<!-- end -->\n";
const COLUMNS: [&str; 4] = ["Option", "Variable", "Default", "Meaning"];
/// The options of the section "Common options". A command repeats one only if it defines it differently.
const COMMON: [&str; 6] = ["server", "environment", "data-dir", "ca-file", "json", "yes"];

/// The options of each command, by its words, such as `job send`.
type Commands = BTreeMap<String, Vec<Row>>;

/// An option, with a Markdown cell for each of `COLUMNS`.
#[derive(PartialEq)]
struct Row {
    long: String,
    cells: [String; 4],
}

#[test]
fn the_reference_has_every_command_and_its_current_options() {
    let mut commands = Commands::new();
    collect(&millpond::command(), &[], &mut commands);
    let page = fs::read_to_string(PAGE).expect("the page can be read");

    let sections: BTreeSet<&str> =
        page.lines().filter_map(|line| line.strip_prefix("### millpond ")).collect();
    let names: BTreeSet<&str> = commands.keys().map(String::as_str).collect();
    let unmatched: Vec<_> = names.symmetric_difference(&sections).collect();
    assert!(unmatched.is_empty(), "docs/reference/cli.md: add or remove the sections of {unmatched:?}");

    let sections: Vec<String> = page.split("\n##").map(|section| regenerate(section, &commands)).collect();
    let current = sections.join("\n##");
    if current != page {
        let may_write = std::env::var_os("MILLPOND_GENERATE").is_some();
        assert!(may_write, "docs/reference/cli.md is out of date: run `make generate`");
        fs::write(PAGE, current).expect("the page can be written");
    }
}

/// Adds the visible commands at and below `command`. A family that has its own options also runs without a subcommand.
fn collect(command: &Command, words: &[&str], commands: &mut Commands) {
    let mut options: Vec<&Arg> = command.get_arguments().filter(|option| !option.is_hide_set()).collect();
    options.sort_by_key(|option| option.get_display_order());
    if !command.has_subcommands() || !options.is_empty() {
        commands.insert(words.join(" "), options.into_iter().filter_map(row).collect());
    }
    for inner in command.get_subcommands().filter(|inner| !inner.is_hide_set()) {
        let mut words = words.to_vec();
        words.push(inner.get_name());
        collect(inner, &words, commands);
    }
}

/// Returns a section with its current options. A section without markers gets them at its end, if it needs them.
fn regenerate(section: &str, commands: &Commands) -> String {
    // This command has all the common options.
    let find =
        |long: &str| commands["queue delete"].iter().find(|row| row.long == long).expect("it is common");
    let common = Vec::from(COMMON.map(find));
    let heading = section.lines().next().unwrap_or_default();
    let rows: Vec<&Row> = match heading.strip_prefix("# millpond ") {
        Some(name) => commands[name].iter().filter(|row| !common.contains(row)).collect(),
        None if heading == " Common options" => common,
        None => return section.to_owned(),
    };
    let Some((before, rest)) = section.split_once(START) else {
        if rows.is_empty() {
            return section.to_owned();
        }
        return format!("{section}\n{START} -->\n{}{END}", table(&rows));
    };
    let (marker, rest) = rest.split_once(" -->\n").expect("the marker is a whole line");
    let (_, after) = rest.split_once(END).unwrap_or_else(|| panic!("##{heading} lacks {END}"));
    let others = marker.strip_prefix(", shared with: ").into_iter().flat_map(|names| names.split(", "));
    format!("{before}{START}{marker} -->\n{}{END}{after}", describe(rows, others, commands))
}

/// Returns a table of `rows`, and a paragraph for each of the `others` that has some of them.
fn describe<'a>(mut rows: Vec<&Row>, others: impl Iterator<Item = &'a str>, commands: &Commands) -> String {
    let mut paragraphs = Vec::new();
    for other in others {
        let theirs =
            commands.get(other).unwrap_or_else(|| panic!("a marker names `{other}`, which is no command"));
        let shared: Vec<String> =
            rows.iter().filter(|row| theirs.contains(row)).map(|row| format!("`--{}`", row.long)).collect();
        assert!(!shared.is_empty(), "a marker names `{other}`, which shares no option with its section");
        rows.retain(|row| !theirs.contains(row));
        let anchor = other.replace(' ', "-");
        paragraphs.push(format!("Options as in [`{other}`](#millpond-{anchor}): {}.\n", shared.join(", ")));
    }
    if !rows.is_empty() {
        paragraphs.insert(0, table(&rows));
    }
    paragraphs.join("\n")
}

/// Formats a table without its empty columns.
fn table(rows: &[&Row]) -> String {
    let is_used = |column: &usize| rows.iter().any(|row| !row.cells[*column].is_empty());
    let columns: Vec<usize> = (0..COLUMNS.len()).filter(is_used).collect();
    let body = rows.iter().map(|row| row.cells.each_ref().map(String::as_str));
    let mut text = String::new();
    for cells in [COLUMNS, ["---"; 4]].into_iter().chain(body) {
        for column in &columns {
            let _ = match cells[*column] {
                "" => write!(text, "| "),
                cell => write!(text, "| {} ", cell.replace('|', "\\|")),
            };
        }
        text.push_str("|\n");
    }
    text
}

/// Returns `None` for a positional argument.
fn row(option: &Arg) -> Option<Row> {
    let long = option.get_long()?;
    let help = option.get_long_help().or(option.get_help()).map(ToString::to_string).unwrap_or_default();
    // A default that clap does not know is written in the help.
    let (meaning, default) = match help.split_once(" [default: ") {
        Some((before, rest)) => {
            let (default, after) = rest.split_once(']').expect("a closing bracket");
            let is_value = !default.contains(' ')
                && default.starts_with(|first: char| first.is_ascii_digit())
                || default == "default";
            (
                markdown(&format!("{before}{after}")),
                if is_value { format!("`{default}`") } else { markdown(default) },
            )
        }
        None => (markdown(&help), default_value(option)),
    };
    let variable = option.get_env().map(|name| format!("`{}`", name.to_string_lossy())).unwrap_or_default();
    let cells = [spellings(option, long), variable, default, format!("{meaning}{}", possible_values(option))];
    Some(Row { long: long.to_owned(), cells })
}

/// Returns the option with its value, followed by its short form and aliases.
fn spellings(option: &Arg, long: &str) -> String {
    let value = match option.get_value_names() {
        Some([name, ..]) if option.get_action().takes_values() => match option.get_value_delimiter() {
            Some(delimiter) => format!(" {name}{delimiter}…"),
            None => format!(" {name}"),
        },
        _ => String::new(),
    };
    let mut all = vec![format!("`--{long}{value}`")];
    all.extend(option.get_short().map(|short| format!("`-{short}`")));
    all.extend(option.get_visible_aliases().into_iter().flatten().map(|alias| format!("`--{alias}`")));
    all.join(", ")
}

fn default_value(option: &Arg) -> String {
    let values: Vec<_> = option.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    match values.join(",").as_str() {
        "" if option.is_required_set() => "required".to_owned(),
        "" => String::new(),
        value => format!("`{value}`"),
    }
}

/// Returns a sentence that lists the option's values, if it has a fixed set.
fn possible_values(option: &Arg) -> String {
    let describe = |value: &PossibleValue| match value.get_help() {
        Some(help) => format!("`{}` ({})", value.get_name(), markdown(&help.to_string())),
        None => format!("`{}`", value.get_name()),
    };
    let values: Vec<String> =
        option.get_possible_values().iter().filter(|value| !value.is_hide_set()).map(describe).collect();
    if values.is_empty() || !option.get_action().takes_values() {
        return String::new();
    }
    format!(". Values: {}", values.join(", "))
}

/// Converts help to one line of Markdown. Its code spans stay, and flags, identifiers and URLs become code spans.
fn markdown(help: &str) -> String {
    let mut is_in_code = false;
    let convert = |word: &str| {
        let backticks = word.matches('`').count();
        is_in_code ^= backticks % 2 == 1;
        let bare = word.trim_start_matches('(').trim_end_matches([',', ';', '.', ')']);
        if is_in_code || backticks > 0 {
            word.to_owned()
        } else if bare.starts_with("--") || bare.contains('_') || bare.contains("://") {
            word.replacen(bare, &format!("`{bare}`"), 1)
        } else {
            word.replace('\\', "\\\\").replace('*', "\\*").replace('<', "\\<")
        }
    };
    help.split_whitespace().map(convert).collect::<Vec<_>>().join(" ")
}
