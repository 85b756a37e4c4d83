//! Refers the commands that bundle or run JavaScript to the npm package.

use std::ffi::OsString;
use std::path::Path;

use clap::Args;

use crate::exit::Failure;

const APP_FILES: [&str; 4] = ["runlot.json", "wrangler.json", "wrangler.jsonc", "wrangler.toml"];

#[derive(Debug, Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Referral {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    _arguments: Vec<OsString>,
}

/// Returns the error for a command that only the npm package has.
pub(crate) fn refer(command: &str) -> Failure {
    Failure::usage(format!("cannot run {command}"), "it needs Node.js, so it is in the npm package").advise(
        format!("install the npm package millpond in the project, then run `npx millpond {command} DIR`"),
    )
}

/// Returns the error for a `dev` without a command.
pub(crate) fn refer_dev() -> Failure {
    Failure::usage(
        "cannot run dev",
        "it needs a command, or for the directory of an app Node.js and the npm package",
    )
    .advise(
        "run `millpond dev -- COMMAND`, or install the npm package millpond and run `npx millpond dev DIR`",
    )
}

/// Returns the error for deploying a directory that contains a Workers app, if it contains one.
pub(super) fn refer_deploy(what: &str, directory: &Path) -> Option<Failure> {
    let file = APP_FILES.iter().find(|file| directory.join(file).is_file())?;
    let why = format!("{file} describes a Workers app, which the npm package bundles and deploys");
    let advice = format!("run `npx millpond deploy {}`", shell_word(&directory.to_string_lossy()));
    Some(Failure::usage(format!("cannot {what}"), why).advise(advice))
}

fn shell_word(text: &str) -> String {
    let is_plain = text.chars().all(|character| character.is_alphanumeric() || "/._-".contains(character));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}
