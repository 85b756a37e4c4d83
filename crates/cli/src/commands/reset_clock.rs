//! `millpond environment reset-clock`: sets an offline environment's time back to the present.

use std::path::PathBuf;

use clap::Args;
use millpond_rules::time::Timestamp;
use millpond_store::StoreError;
use serde_json::json;

use super::offline::{DataLocation, environment_name, of_writer};
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::serve_arguments::DatabaseArguments;

#[derive(Debug, Args)]
pub(crate) struct ResetClock {
    /// Full name, as orgs/ORG/projects/PROJECT/envs/ENV
    #[arg(value_parser = environment_name)]
    name: String,

    /// Data directory; its server must be stopped
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,

    #[command(flatten)]
    database: DatabaseArguments,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    format: Format,
}

impl ResetClock {
    pub(crate) async fn run(&self) -> Outcome {
        let what = format!("reset the clock of {}", self.name);
        let location = DataLocation::of(&what, self.data_dir.as_deref(), &self.database)?;
        self.confirm.check(&what)?;
        if !self.confirm.is_given() {
            let question =
                "Delays and leases that began while the clock was ahead will end that much later. Reset it?";
            self.confirm.ask(&what, question).await?;
        }
        // The PostgreSQL store blocks on a runtime of its own.
        let reset = || self.reset(&what, &location);
        let ahead = std::thread::scope(|scope| scope.spawn(reset).join());
        let ahead = ahead.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        self.format.show(
            &json!({ "environment": self.name, "ahead_seconds": ahead.as_secs_f64() }),
            || {
                if ahead.is_zero() {
                    return format!("{} is not ahead of the clock; nothing was changed", self.name);
                }
                format!("set {} back by {}", self.name, humantime::format_duration(ahead))
            },
        )?;
        Ok(Exit::Done)
    }

    fn reset(&self, what: &str, location: &DataLocation) -> Outcome<std::time::Duration> {
        let failed = |error: StoreError| of_writer(location.failure(what, &error), &error);
        let store = location.open().map_err(failed)?;
        if !store.factory.has_environment(&self.name).map_err(failed)? {
            let why = format!("{location} has no such environment");
            let known = store.factory.environment_names().map_err(failed)?;
            return Err(Failure::new(Exit::Refused, format!("cannot {what}"), why)
                .detail(known)
                .advise("choose one of the environments above"));
        }
        let now = Timestamp::from_millis(store.clock.read().wall_millis);
        if !millpond_runtime::agrees_with_reference(&*store.clock, now.as_millis()) {
            let why = "the clocks of the database and this machine differ by over an hour";
            return Err(Failure::new(Exit::Refused, format!("cannot {what}"), why)
                .advise("correct the wrong clock, or run this on a machine whose clock is right"));
        }
        millpond_runtime::reset_clock(&*store.factory, &self.name, now).map_err(failed)
    }
}
