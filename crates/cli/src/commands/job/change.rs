//! `millpond job complete`, `fail`, `release`, `cancel`, `resume`, `retry` and `delete`.

use std::collections::HashSet;
use std::time::Duration;

use clap::Args;
use millpond_client::Error;
use millpond_client::jobs::{Job, JobState, JobTarget, Jobs};
use serde_json::json;

use super::failure::failed;
use super::repair::Repair;
use super::{id, input};
use crate::commands::Common;
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{count_of, notice};
use crate::reading::REQUEST_MIB_MAX;
use crate::value;

#[derive(Debug, Args)]
pub(crate) struct Targets {
    /// ID or full name of the job queue, or only one job's UUID, to search every queue
    queue: String,

    /// Up to 1000 job IDs, each a UUID or msg_…; ID@GENERATION, as `job fetch` prints it, applies only to that attempt
    #[arg(value_name = "JOB", value_parser = target)]
    jobs: Vec<JobTarget>,

    #[command(flatten)]
    common: Common,
}

pub(super) fn target(text: &str) -> Result<JobTarget, String> {
    let (id, generation) = text.split_once('@').map_or((text, None), |(id, number)| (id, Some(number)));
    // The server returns UUIDs in lower case.
    let mut target =
        JobTarget::new(if id::is_message_id(id) { id.to_owned() } else { id.to_ascii_lowercase() });
    let generation = generation.map(str::parse).transpose();
    target.lease_generation =
        generation.map_err(|_| format!("{text} is not a job, expected ID[@GENERATION]"))?;
    Ok(target)
}

/// The words for one change of state.
struct Wording {
    verb: &'static str,
    done: &'static str,
    /// The states that it applies to.
    states: &'static str,
}

impl Targets {
    /// Finds the queue of a job that is given alone. Every command calls this first.
    async fn locate(&mut self, verb: &str) -> Outcome<()> {
        if self.jobs.is_empty() {
            let job =
                target(&self.queue).map_err(|why| Failure::usage(format!("cannot {verb} this job"), why))?;
            self.queue = id::queue_of(&self.common.client()?.jobs(), &job.id, &format!("job {verb}")).await?;
            self.jobs = vec![job];
        }
        Ok(())
    }

    pub(super) async fn cancel(mut self) -> Outcome {
        self.locate("cancel").await?;
        let wording = Wording { verb: "cancel", done: "cancelled", states: "queued or active" };
        self.change(&wording, self.jobs.clone(), async |api, jobs| api.cancel(&self.queue, jobs).await).await
    }

    async fn with_output(&self, output: Option<&str>) -> Outcome<Vec<JobTarget>> {
        let (mut jobs, output) = (self.jobs.clone(), input::payload(output).await?);
        let bytes = output.as_ref().map_or(0, |json| json.get().len()) * jobs.len();
        if bytes as u64 > REQUEST_MIB_MAX << 20 {
            let why = format!("its copies for {} jobs exceed {REQUEST_MIB_MAX} MiB", jobs.len());
            return Err(
                Failure::new(Exit::Refused, "cannot store this output", why).advise("pass fewer jobs")
            );
        }
        jobs.iter_mut().for_each(|job| job.output.clone_from(&output));
        Ok(jobs)
    }

    /// Calls the API with the jobs' UUIDs, prints the result, and fails if any job was skipped.
    async fn change(
        &self,
        wording: &Wording,
        given: Vec<JobTarget>,
        call: impl AsyncFnOnce(&Jobs, &[JobTarget]) -> Result<Vec<String>, Error>,
    ) -> Outcome {
        let Wording { verb, done, states } = wording;
        let api = self.common.client()?.jobs();
        let failed = |error| failed(&format!("{verb} jobs of {}", self.queue), &error);
        let (mut jobs, mut gone) = (Vec::new(), Vec::new());
        for mut job in given {
            match id::stored_uuid(&api, &self.queue, &job.id).await.map_err(failed)? {
                Some(uuid) => {
                    job.id = uuid;
                    jobs.push(job);
                }
                None => gone.push(job.id),
            }
        }
        let ids = if jobs.is_empty() { Vec::new() } else { call(&api, &jobs).await.map_err(failed)? };
        let changed: HashSet<&String> = ids.iter().collect();
        let skipped: Vec<&String> =
            jobs.iter().map(|job| &job.id).filter(|id| !changed.contains(id)).chain(&gone).collect();
        let result = json!({ "ids": ids, "skipped_ids": skipped });
        self.common.format.show(&result, || format!("{done} {}", count_of(ids.len() as u64, "job")))?;
        let Some(first) = skipped.first() else { return Ok(Exit::Done) };
        let what = format!("cannot {verb} {}", count_of(skipped.len() as u64, "job"));
        let why = format!("the job must be {states}, and its lease, if given, must be current");
        let advice = format!("check the state with `millpond job show {} {first}`", self.queue);
        Err(Failure::new(Exit::Refused, what, why).detail(skipped.into_iter().cloned()).advise(advice))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Requeue {
    /// Delete the stored steps, so that the jobs run from the start
    #[arg(long)]
    discard_steps: bool,

    #[command(flatten)]
    targets: Targets,
}

impl Requeue {
    pub(super) async fn resume(mut self) -> Outcome {
        self.targets.locate("resume").await?;
        let wording = Wording { verb: "resume", done: "resumed", states: "cancelled" };
        let queue = &self.targets.queue;
        self.targets.change(&wording, self.jobs(), async |api, jobs| api.resume(queue, jobs).await).await
    }

    fn jobs(&self) -> Vec<JobTarget> {
        let mut jobs = self.targets.jobs.clone();
        jobs.iter_mut().for_each(|job| job.discard_steps = self.discard_steps);
        jobs
    }
}

#[derive(Debug, Args)]
pub(crate) struct Retry {
    /// Run this failed or timed-out step again, even if its failure is final or was caught; repeatable
    #[arg(long = "step", value_name = "NAME", conflicts_with = "discard_steps")]
    steps: Vec<String>,

    #[command(flatten)]
    repair: Repair,

    #[command(flatten)]
    requeue: Requeue,
}

impl Retry {
    pub(super) async fn run(mut self) -> Outcome {
        self.requeue.targets.locate("retry").await?;
        let wording = Wording { verb: "retry", done: "retried", states: "failed and not yet redriven" };
        let targets = &self.requeue.targets;
        let exit = if self.repair.is_given() {
            self.repair.run(&targets.common, &targets.queue, &targets.jobs).await?
        } else {
            let mut jobs = self.requeue.jobs();
            jobs.iter_mut().for_each(|job| job.steps.clone_from(&self.steps));
            targets.change(&wording, jobs, async |api, jobs| api.retry(&targets.queue, jobs).await).await?
        };
        if let [job] = &targets.jobs[..]
            && let Some(caller) =
                failed_caller(&targets.common.client()?.jobs(), &targets.queue, &job.id).await
        {
            notice(&format!(
                "its caller has failed too; retry that with `millpond job retry {} {}`",
                caller.queue, caller.id
            ));
        }
        Ok(exit)
    }
}

/// Returns the top of the chain of failed jobs that have called a job. It is only a hint, so one that cannot be read ends it.
async fn failed_caller(api: &Jobs, queue: &str, id: &str) -> Option<Job> {
    let mut next = api.get(queue, id).await.ok()?.caller;
    let mut top = None;
    // The bound ends a cycle of reused IDs.
    for _ in 0..next.as_ref()?.depth {
        let Some(caller) = next else { break };
        let found = api.get(&caller.queue, &caller.id).await.ok();
        let Some(failed) = found.filter(|job| job.state == JobState::Failed) else { break };
        next = failed.caller.clone();
        top = Some(failed);
    }
    top
}

#[derive(Debug, Args)]
pub(crate) struct Complete {
    /// Result to store, as JSON if it parses and as a JSON string otherwise; - reads it from stdin
    #[arg(long, value_name = "DATA", allow_negative_numbers = true)]
    output: Option<String>,

    /// Also complete jobs that have not been fetched
    #[arg(long)]
    include_queued: bool,

    #[command(flatten)]
    targets: Targets,
}

impl Complete {
    pub(super) async fn run(mut self) -> Outcome {
        self.targets.locate("complete").await?;
        let queue = &self.targets.queue;
        let jobs = self.targets.with_output(self.output.as_deref()).await?;
        let states = if self.include_queued { "queued or active" } else { "active" };
        let call = async |api: &Jobs, jobs: &[JobTarget]| match self.include_queued {
            true => api.complete_queued(queue, jobs).await,
            false => api.complete(queue, jobs).await,
        };
        self.targets.change(&Wording { verb: "complete", done: "completed", states }, jobs, call).await
    }
}

#[derive(Debug, Args)]
pub(crate) struct Fail {
    /// Error to store, as JSON if it parses and as a JSON string otherwise; - reads it from stdin
    #[arg(long, value_name = "DATA", allow_negative_numbers = true)]
    output: Option<String>,

    /// Skip the remaining retries
    #[arg(long)]
    terminal: bool,

    /// Delay before the retry, if one is left [default: the job's retry delay]
    #[arg(long, value_name = "DURATION", value_parser = value::duration, conflicts_with = "terminal")]
    delay: Option<Duration>,

    #[command(flatten)]
    targets: Targets,
}

impl Fail {
    pub(super) async fn run(mut self) -> Outcome {
        self.targets.locate("fail").await?;
        let queue = &self.targets.queue;
        let mut jobs = self.targets.with_output(self.output.as_deref()).await?;
        jobs.iter_mut().for_each(|job| job.delay = self.delay);
        let call = async |api: &Jobs, jobs: &[JobTarget]| match self.terminal {
            true => api.fail_terminally(queue, jobs).await,
            false => api.fail(queue, jobs).await,
        };
        self.targets
            .change(&Wording { verb: "fail", done: "failed", states: "queued or active" }, jobs, call)
            .await
    }
}

#[derive(Debug, Args)]
pub(crate) struct Release {
    /// Delay before the jobs may start again [default: none]
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    delay: Option<Duration>,

    #[command(flatten)]
    targets: Targets,
}

impl Release {
    pub(super) async fn run(mut self) -> Outcome {
        self.targets.locate("release").await?;
        let mut jobs = self.targets.jobs.clone();
        jobs.iter_mut().for_each(|job| job.delay = self.delay);
        let wording = Wording { verb: "release", done: "released", states: "active" };
        self.targets
            .change(&wording, jobs, async |api, jobs| api.release(&self.targets.queue, jobs).await)
            .await
    }
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    targets: Targets,
}

impl Delete {
    pub(super) async fn run(mut self) -> Outcome {
        self.targets.locate("delete").await?;
        let Targets { queue, jobs, .. } = &self.targets;
        let what = format!("delete jobs of {queue}");
        self.confirm.check(&what)?;
        if !self.confirm.is_given() {
            let question = format!("Delete {} from job queue {queue}?", count_of(jobs.len() as u64, "job"));
            self.confirm.ask(&what, &question).await?;
        }
        let wording = Wording { verb: "delete", done: "deleted", states: "in this queue" };
        self.targets.change(&wording, jobs.clone(), async |api, jobs| api.delete(queue, jobs).await).await
    }
}
