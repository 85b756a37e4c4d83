//! The command that a worker runs, in either syntax: `--exec CMD` or `-- CMD`.

use std::ffi::OsString;

use clap::Args;

use super::preflight;
use crate::exit::{Exit, Failure, Outcome};
use crate::value;

#[derive(Clone, Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct Program {
    /// Command to run with sh -c. It receives the payload on stdin and attributes in environment variables (see
    /// docs/reference/cli.md). Exit code 0 acks the message, or completes the job with stdout as its output; any
    /// other fails it with the end of stderr as its error, and 126 or 127 (cannot be run) also stops the worker
    #[arg(long, value_name = "COMMAND", value_parser = value::not_blank)]
    exec: Option<String>,

    /// Program and arguments to run without a shell, instead of --exec
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Program {
    /// Returns the program, followed by its arguments.
    pub(crate) fn words(&self) -> Vec<OsString> {
        match &self.exec {
            Some(script) => ["sh", "-c", script].map(OsString::from).into(),
            None => self.command.clone(),
        }
    }

    /// Fails if the command cannot run. `called` names the queue or group.
    pub(crate) fn check(&self, called: &str) -> Outcome<()> {
        let checked = match (&self.exec, self.command.first().and_then(|program| program.to_str())) {
            (Some(script), _) => preflight::check(script),
            (None, Some(program)) => preflight::check_without_shell(program),
            (None, None) => Ok(()),
        };
        checked.map_err(|why| {
            Failure::new(Exit::Unreachable, format!("cannot work on {called}"), why)
                .advise("fix the problem and restart the worker; nothing was leased")
        })
    }
}
