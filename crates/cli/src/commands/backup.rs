//! `millpond backup`: an online backup through the server, or an offline copy of a data directory.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use indicatif::ProgressBar;
use millpond_client::backups::{BackedUpEnvironment, Backup as Answered, BackupState};
use millpond_client::{Client, Error};
use millpond_store::{BackedUp, RowKind, StoreCause, StoreError};
use serde::Serialize;

use super::offline::{environment_name, store_failure};
use crate::connection::{DEFAULT_URL, Trust};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Format, Table, notice, print, print_json};
use crate::{progress, wiring};

/// The interval at which the backup's progress is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

const WHAT: &str = "create a backup";

#[derive(Debug, Args)]
pub(crate) struct Backup {
    /// Back up this data directory instead of calling a server; its server must be stopped
    #[arg(long, value_name = "DIR", requires = "to")]
    data_dir: Option<PathBuf>,

    /// New directory for an offline backup; a running server writes to its own --backup-dir
    #[arg(long, value_name = "DIR")]
    to: Option<PathBuf>,

    /// Server URL
    #[arg(long, visible_alias = "url", env = "MILLPOND_URL", default_value = DEFAULT_URL, value_name = "URL")]
    server: String,

    /// Back up this environment, as orgs/ORG/projects/PROJECT/envs/ENV; can be repeated [default: all]
    #[arg(long = "environment", value_name = "NAME", value_parser = environment_name)]
    environments: Vec<String>,

    #[command(flatten)]
    format: Format,

    #[command(flatten)]
    trust: Trust,
}

/// A finished backup.
#[derive(Serialize)]
struct FinishedBackup {
    directory: String,
    environments: Vec<BackedUpEnvironment>,
}

impl Backup {
    pub(crate) async fn run(&self) -> Outcome {
        let made = match (&self.data_dir, &self.to) {
            (Some(from), Some(to)) => self.of_directory(from, to)?,
            (None, Some(_)) => {
                return Err(Failure::usage(
                    format!("cannot {WHAT}"),
                    "--to is only for the --data-dir of a stopped server",
                )
                .advise("omit --to: a running server writes the backup to its own --backup-dir"));
            }
            _ => self.by_server().await?,
        };
        if self.format.json {
            print_json(&made)?;
            return Ok(Exit::Done);
        }
        let mut table = Table::new(&["ENVIRONMENT", "QUEUES", "DELIVERIES", "BYTES"]);
        for of in &made.environments {
            let counts = [of.queue_count, of.delivery_count, of.bytes].map(|count| count.to_string());
            table.row(std::iter::once(of.name.clone()).chain(counts));
        }
        print(&format!("{}\n{}", made.directory, table.render()))?;
        Ok(Exit::Done)
    }

    fn of_directory(&self, from: &Path, to: &Path) -> Outcome<FinishedBackup> {
        let failed = |error: StoreError| store_failure(WHAT, &error);
        let directory = wiring::open_directory(from).map_err(failed)?;
        let mut backup = wiring::begin_backup(&directory, to).map_err(|error| {
            let failure = store_failure(WHAT, &error);
            match error.known_cause() {
                Some(StoreCause::BackupExists) => failure.advise("choose another directory with --to"),
                Some(StoreCause::BackupUnfinished) => failure.advise(
                    "wait for the running backup to finish, or remove the directory if none is running",
                ),
                _ => failure,
            }
        })?;
        let known = backup.environments().map_err(failed)?;
        if let Some(name) = self.environments.iter().find(|name| !known.contains(name)) {
            return Err(Failure::new(
                Exit::Refused,
                format!("cannot {WHAT}"),
                format!("environment {name} does not exist"),
            )
            .detail(known)
            .advise("choose one of the environments above, or omit --environment for all"));
        }
        if self.environments.is_empty() {
            backup.include_all_keys();
        }
        let names = if self.environments.is_empty() { &known } else { &self.environments };
        let bar = progress::of_pages();
        let mut environments = Vec::new();
        for name in names {
            bar.set_message(name.clone());
            let mut show = |copy: millpond_store::CopyProgress| show(&bar, copy.pages, copy.pages_left);
            backup.copy_closed(name, &mut show).map_err(failed)?;
            if let Some(loss) = backup.loss() {
                bar.suspend(|| notice(&format!("warning: {name}: {loss}")));
            }
            environments.push(summary_of(backup.add(name).map_err(failed)?));
        }
        backup.finish().map_err(failed)?;
        bar.finish_and_clear();
        Ok(FinishedBackup { directory: to.display().to_string(), environments })
    }

    async fn by_server(&self) -> Outcome<FinishedBackup> {
        let failed = |error: &Error| Failure::call(WHAT, error);
        let client = self.trust.build(Client::builder(&self.server))?;
        let mut backup = client.begin_backup(&self.environments).await.map_err(|error| failed(&error))?;
        let bar = progress::of_pages();
        while backup.state == BackupState::Running {
            if let Some(progress) = &backup.progress {
                bar.set_message(progress.environment.clone());
                show(&bar, progress.pages, progress.pages_left);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            backup = client.backup(&backup.name).await.map_err(|error| failed(&error))?;
        }
        bar.finish_and_clear();
        let Answered { directory, environments, error, .. } = backup;
        let Some(error) = error else { return Ok(FinishedBackup { directory, environments }) };
        Err(match wiring::declined_backup(&error) {
            Some(reason) => Failure::new(Exit::Refused, format!("cannot {WHAT}"), reason).advise(
                "back up the database with `pg_dump` (the whole database or the schema), pg_basebackup or your provider's backups",
            ),
            None => Failure::new(Exit::Refused, format!("cannot {WHAT}"), error)
                .advise("check the server log; the partial backup was removed"),
        })
    }
}

fn show(bar: &ProgressBar, pages: u64, left: u64) {
    bar.set_length(pages);
    bar.set_position(pages.saturating_sub(left));
}

fn summary_of(of: BackedUp) -> BackedUpEnvironment {
    BackedUpEnvironment {
        queue_count: of.counts.of(RowKind::Queue),
        delivery_count: of.counts.of(RowKind::Delivery),
        bytes: of.bytes,
        name: of.environment,
    }
}
