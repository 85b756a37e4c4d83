//! Confirmation prompts for irreversible or disruptive operations. Without a terminal, `--yes` is required.

use std::io::{self, IsTerminal as _, Write as _};

use clap::Args;

use crate::exit::{Exit, Failure, Outcome};
use crate::output::safe;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Confirm {
    /// Skip the confirmation prompt
    #[arg(long, short)]
    yes: bool,
}

impl Confirm {
    /// Returns whether `--yes` was given.
    pub(crate) fn is_given(self) -> bool {
        self.yes
    }

    /// Returns whether there will be a prompt.
    pub(crate) fn will_ask(self) -> bool {
        !self.yes && io::stdin().is_terminal() && io::stderr().is_terminal()
    }

    /// Fails early if a prompt is needed and there is no terminal, to avoid needless requests. `what`
    /// completes "cannot".
    pub(crate) fn check(self, what: &str) -> Outcome<()> {
        if self.yes || self.will_ask() {
            return Ok(());
        }
        let why = "there is no terminal for a confirmation prompt";
        Err(Failure::usage(format!("cannot {what}"), why).advise("add --yes to confirm"))
    }

    /// Prompts the user, and fails unless the answer is yes.
    pub(crate) async fn ask(self, what: &str, question: &str) -> Outcome<()> {
        let question = format!("{} [y/N] ", safe(question));
        let failed =
            |error: io::Error| Failure::new(Exit::Refused, format!("cannot {what}"), error.to_string());
        // On another thread, so that Ctrl-C works meanwhile.
        let asked = tokio::task::spawn_blocking(move || {
            let mut stderr = io::stderr();
            write!(stderr, "{question}")?;
            stderr.flush()?;
            let mut answer = String::new();
            io::stdin().read_line(&mut answer)?;
            Ok(answer)
        });
        let answer = asked.await.map_err(io::Error::other).and_then(|answer| answer).map_err(failed)?;
        match answer.trim().to_ascii_lowercase().as_str() {
            "y" | "yes" => Ok(()),
            _ => Err(Failure::new(Exit::Refused, format!("did not {what}"), "it was not confirmed")),
        }
    }
}
