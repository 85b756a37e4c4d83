//! `millpond job report`. It prints no text on success, because under `job work` stdout is the job's output.

use clap::Args;
use millpond_client::jobs::JobReport;
use serde_json::json;

use super::failure::failed;
use super::{change, id, input};
use crate::commands::Common;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::print_json;

#[derive(Debug, Args)]
pub(crate) struct Report {
    /// ID or full name of the job queue
    #[arg(env = "MILLPOND_QUEUE")]
    queue: String,

    /// The attempt, as ID@GENERATION [default: the one that `job work` is running]
    #[arg(value_name = "JOB")]
    job: Option<String>,

    /// Progress of up to 4096 bytes, as JSON if it parses and as a JSON string otherwise; - reads it from stdin
    #[arg(long, value_name = "DATA", allow_negative_numbers = true, required_unless_present = "logs")]
    progress: Option<String>,

    /// Line to append to the job's log; can be repeated
    #[arg(long = "log", value_name = "TEXT", allow_hyphen_values = true)]
    logs: Vec<String>,

    #[command(flatten)]
    common: Common,
}

impl Report {
    pub(super) async fn run(&self) -> Outcome {
        let usage = |why: &str| Failure::usage("cannot report on a job", why);
        let mut report = self
            .empty_report()
            .ok_or_else(|| usage("expected the job as ID@GENERATION, as `job fetch` prints it"))?;
        report.progress = input::payload(self.progress.as_deref()).await?;
        report.logs = self.logs.clone();
        if report.progress.as_ref().is_some_and(|json| json.get() == "null") {
            return Err(usage("--progress is null, expected any other value"));
        }
        let what = format!("report on job {}", report.id);
        let jobs = self.common.client()?.jobs();
        report.id = id::uuid(&jobs, &self.queue, &report.id).await.map_err(|error| failed(&what, &error))?;
        let stored = jobs.report(&self.queue, &report).await;
        if !stored.map_err(|error| failed(&what, &error))? {
            let failure =
                Failure::new(Exit::Refused, format!("cannot {what}"), "it is not active under this lease");
            return Err(failure
                .advise(format!("check the state with `millpond job show {} {}`", self.queue, report.id)));
        }
        if self.common.format.json {
            print_json(&json!({ "ids": [report.id], "skipped_ids": [] }))?;
        }
        Ok(Exit::Done)
    }

    fn empty_report(&self) -> Option<JobReport> {
        let variable = |name| std::env::var(name).ok();
        let running =
            || Some(format!("{}@{}", variable("MILLPOND_JOB_ID")?, variable("MILLPOND_LEASE_GENERATION")?));
        let target = change::target(&self.job.clone().or_else(running)?).ok()?;
        Some(JobReport::new(target.id, target.lease_generation?))
    }
}
