//! `millpond restore`: restores environments from a backup into an offline data directory.

use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use clap::Args;
use millpond_rules::id::Incarnation;
use millpond_rules::time::Timestamp;
use millpond_store::{AccessKey, BackedUp, RowKind, StoreError, StoreFactory as _};
use serde::Serialize;

use super::offline::{environment_name, of_writer, store_failure};
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Format, Table, count_of, notice, print, print_json};
use crate::value::moment;
use crate::{progress, wiring};

const WHAT: &str = "restore a backup";

/// Below this incarnation, lease generations stay under 2^53. The clock reaches it in 2054.
const INCARNATIONS_MAX: u64 = 1 << 33;

#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// Backup directory created by `millpond backup`
    #[arg(long, value_name = "DIR")]
    from: PathBuf,

    /// Destination data directory, created if missing; its server must be stopped
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,

    /// Restore this environment, as orgs/ORG/projects/PROJECT/envs/ENV; can be repeated [default: all]
    #[arg(long = "environment", value_name = "NAME", value_parser = environment_name)]
    environments: Vec<String>,

    /// Start lease generations after this time, so old leases cannot match new ones; needed only if an
    /// earlier server's clock was ahead of the current time
    #[arg(long, value_name = "TIME", value_parser = moment)]
    after: Option<SystemTime>,

    /// Also keep access keys revoked that are revoked in this data directory or later backup; can be repeated
    #[arg(long, value_name = "DIR")]
    revocations_from: Vec<PathBuf>,

    /// Restore access keys as revoked unless a data directory shows that they are still valid
    #[arg(long)]
    revoke_unchecked_keys: bool,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    format: Format,
}

/// The result of a restore.
#[derive(Serialize)]
struct Restored {
    data_dir: String,
    environments: Vec<RestoredEnvironment>,
}

#[derive(Serialize)]
struct RestoredEnvironment {
    name: String,
    /// Whether it overwrote an environment with the same name.
    replaced: bool,
    queue_count: String,
    delivery_count: String,
}

impl Restore {
    pub(crate) async fn run(&self) -> Outcome {
        let failed = |error: StoreError| store_failure(WHAT, &error);
        let after = self.after.map(incarnation).transpose()?.unwrap_or_default();
        let mut backup = wiring::open_backup(&self.from).map_err(|error| {
            match self.from.join("backup.json").try_exists() {
                _ if self.from.is_file() => {
                    failed(error).advise("a backup is a directory; load an export with `millpond import`")
                }
                Ok(false) => failed(error)
                    .advise("pass the directory that `millpond backup` printed, such as data/backups/ID"),
                _ => failed(error),
            }
        })?;
        if self.environments.is_empty() {
            backup.include_all_keys();
        }
        backup.find_revocations();
        for directory in &self.revocations_from {
            backup.add_revocations_from(directory).map_err(|error| {
                failed(error).advise("pass a data directory or a backup as --revocations-from")
            })?;
        }
        let held: Vec<BackedUp> = backup.environments().cloned().collect();
        let names: Vec<String> = if self.environments.is_empty() {
            held.iter().map(|of| of.environment.clone()).collect()
        } else {
            self.environments.clone()
        };
        if let Some(name) = names.iter().find(|name| !held.iter().any(|of| of.environment == **name)) {
            let why = format!("{} does not contain {name}", self.from.display());
            let known = held.iter().map(|of| of.environment.clone());
            return Err(Failure::new(Exit::Refused, format!("cannot {WHAT}"), why)
                .detail(known)
                .advise("choose one of the environments above, or omit --environment for all"));
        }
        let directory = wiring::open_or_create_directory(&self.data_dir)
            .map_err(|error| of_writer(store_failure(WHAT, &error), &error))?;
        let mut there = Vec::new();
        for name in &names {
            if directory.has_environment(name).map_err(failed)? {
                there.push(name.clone());
            }
        }
        self.confirm_replacing(&there).await?;
        let unchecked = backup.unchecked_keys(&names, &directory.access_keys().map_err(failed)?);
        if self.revoke_unchecked_keys {
            backup.revoke_keys(&unchecked, timestamp(SystemTime::now()).as_millis());
        }
        let bar = progress::of_environments(names.len());
        let done = |of: &BackedUp| {
            bar.set_message(of.environment.clone());
            bar.inc(1);
        };
        directory.restore(&backup, &names, after, done).map_err(failed)?;
        bar.finish_and_clear();
        self.report_keys(&unchecked);
        let environments = held.iter().filter(|of| names.contains(&of.environment));
        self.show(environments.map(|of| summary_of(of, &there)).collect())
    }

    fn report_keys(&self, unchecked: &[AccessKey]) {
        if unchecked.is_empty() {
            return;
        }
        let keys = count_of(unchecked.len() as u64, "access key");
        notice(&if self.revoke_unchecked_keys {
            format!("revoked {keys}:")
        } else {
            format!(
                "warning: restored {keys} that may have been revoked since the backup; revoke them with \
                 `millpond key revoke`, or restore into an empty directory with --revocations-from or \
                 --revoke-unchecked-keys:"
            )
        });
        unchecked.iter().for_each(|key| notice(&format!("  {} {}", key.id, key.display_name)));
    }

    /// Lists the environments that would be overwritten, and asks for confirmation.
    async fn confirm_replacing(&self, there: &[String]) -> Outcome<()> {
        if there.is_empty() || self.confirm.is_given() {
            return Ok(());
        }
        let what = "overwrite existing environments";
        self.confirm.check(what).map_err(|failure| failure.detail(there.to_vec()))?;
        there.iter().for_each(|name| notice(name));
        let count = count_of(there.len() as u64, "environment");
        self.confirm.ask(what, &format!("Replace {count} with the contents of the backup?")).await
    }

    fn show(&self, environments: Vec<RestoredEnvironment>) -> Outcome {
        if self.format.json {
            print_json(&Restored { data_dir: self.data_dir.display().to_string(), environments })?;
            return Ok(Exit::Done);
        }
        let mut table = Table::new(&["ENVIRONMENT", "QUEUES", "DELIVERIES", "RESULT"]);
        for of in environments {
            let before = if of.replaced { "replaced" } else { "created" };
            table.row([of.name, of.queue_count, of.delivery_count, before.to_owned()]);
        }
        print(&table.render())?;
        Ok(Exit::Done)
    }
}

fn summary_of(of: &BackedUp, there: &[String]) -> RestoredEnvironment {
    RestoredEnvironment {
        name: of.environment.clone(),
        replaced: there.contains(&of.environment),
        queue_count: of.counts.of(RowKind::Queue).to_string(),
        delivery_count: of.counts.of(RowKind::Delivery).to_string(),
    }
}

fn timestamp(time: SystemTime) -> Timestamp {
    Timestamp::ZERO.plus(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Returns the incarnation for a time. The environment's first opening uses a higher one.
fn incarnation(after: SystemTime) -> Outcome<Incarnation> {
    let incarnation = Incarnation::by_clock(timestamp(after));
    if incarnation.0 >= INCARNATIONS_MAX {
        let why = format!("{} is too far in the future", humantime::format_rfc3339_seconds(after));
        return Err(Failure::usage(format!("cannot {WHAT}"), why).advise("set --after to a time before 2054"));
    }
    Ok(incarnation)
}
