//! `millpond check`: verifies the checksums and counters of a data directory, backup or database.

use std::path::PathBuf;

use clap::Args;
use millpond_export::{Damage, check};
use millpond_store::Snapshots;
use serde::Serialize;

use super::offline::{DataLocation, environment_name};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Format, count_of, safe};
use crate::progress;
use crate::serve_arguments::DatabaseArguments;

const WHAT: &str = "check the data";
/// The maximum number of problems listed for one environment. The rest are only counted.
const LISTED_MAX: usize = 10_000;

#[derive(Debug, Args)]
pub(crate) struct Check {
    /// Backup directory, or the data directory of a stopped server
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,

    #[command(flatten)]
    database: DatabaseArguments,

    /// Environment to check, as orgs/ORG/projects/PROJECT/envs/ENV; the default is all
    #[arg(long, value_name = "NAME", value_parser = environment_name)]
    environment: Option<String>,

    #[command(flatten)]
    format: Format,
}

#[derive(Serialize)]
struct Report {
    environment: String,
    message_count: String,
    problem_count: String,
    problems: Vec<Problem>,
}

#[derive(Serialize)]
struct Problem {
    #[serde(skip_serializing_if = "Option::is_none")]
    queue: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    job_id: Option<String>,
    problem: String,
}

impl Problem {
    fn of(Damage { queue, message, job, problem }: Damage) -> Self {
        Self {
            queue,
            message_id: message.map(|id| id.to_string()),
            job_id: job.map(|id| id.to_string()),
            problem,
        }
    }

    fn line(&self) -> String {
        let parts = [
            self.queue.as_deref(),
            self.job_id.as_deref().or(self.message_id.as_deref()),
            Some(&self.problem),
        ];
        format!("\n  {}", safe(&parts.into_iter().flatten().collect::<Vec<_>>().join(": ")))
    }
}

impl Check {
    pub(crate) fn run(&self) -> Outcome {
        let location = DataLocation::of(WHAT, self.data_dir.as_deref(), &self.database)?;
        let failed = |error| location.failure(WHAT, &error);
        let snapshots = location.snapshots().map_err(failed)?;
        let mut names = snapshots.environments().map_err(failed)?;
        if let Some(name) = &self.environment {
            if !names.contains(name) {
                let failure = Failure::new(
                    Exit::Refused,
                    format!("cannot {WHAT}"),
                    format!("{location} does not contain {name}"),
                );
                return Err(failure.detail(names).advise("choose one of the environments above"));
            }
            names = vec![name.clone()];
        }
        let mut problems = 0;
        for name in &names {
            problems += self.check_environment(&location, snapshots.as_ref(), name)?;
        }
        if problems == 0 {
            return Ok(Exit::Done);
        }
        let why = format!("{} in {location}", count_of(problems, "problem"));
        Err(Failure::new(Exit::Refused, "the data is damaged", why)
            .advise("check the disk, and see docs/operations/durability.md for the remedy of each problem"))
    }

    /// Prints an environment's report, and returns its number of problems.
    fn check_environment(
        &self,
        location: &DataLocation,
        snapshots: &dyn Snapshots,
        name: &str,
    ) -> Outcome<u64> {
        let bar = progress::of_rows();
        let checked = check(snapshots, name, &mut |done| {
            bar.set_length(done.rows_total);
            bar.set_position(done.rows);
        });
        bar.finish_and_clear();
        let (messages, found) = checked.map_err(|error| location.failure(WHAT, &error))?;
        let count = found.len() as u64;
        let problems = found.into_iter().take(LISTED_MAX).map(Problem::of).collect();
        let (message_count, problem_count) = (messages.to_string(), count.to_string());
        let report = Report { environment: name.to_owned(), message_count, problem_count, problems };
        self.format.show(&report, || {
            let result = if count == 0 { "no damage".to_owned() } else { count_of(count, "problem") };
            let lines: String = report.problems.iter().map(Problem::line).collect();
            let more = if count > LISTED_MAX as u64 {
                format!("\n  (only the first {LISTED_MAX} are listed)")
            } else {
                String::new()
            };
            format!("{name}: {} checked, {result}{lines}{more}", count_of(messages, "message"))
        })?;
        Ok(count)
    }
}
