//! Runs the command for one job, and reports the job's outcome.

use std::collections::{HashMap, HashSet};
use std::ffi::OsString;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use millpond_client::CancellationToken;
use millpond_client::jobs::{ActiveJob, Cancellation, Job, JobFailure, JobWorkerEvent};
use serde_json::json;
use serde_json::value::RawValue;

use super::Work;
use super::capture::{self, Captured};
use crate::commands::why::advice;
use crate::commands::work::child::{self, Ended, LEASE_LOST, WORKER_STOPPED};
use crate::commands::work::report::Report;
use crate::commands::work::session::Session;

/// Errors less than this far apart belong to one outage, in which each is printed once.
const OUTAGE_GAP: Duration = Duration::from_secs(10);
/// The maximum number of errors printed for one outage.
const OUTAGE_ERRORS_MAX: usize = 10;

const TIMED_OUT: &str = "the job timed out";
const LOST: &str = "its lease was lost: it expired, or another client cancelled, deleted or settled the job";

pub(super) struct Runner {
    queue: String,
    /// The program and its arguments.
    command: Vec<OsString>,
    /// The connection settings for nested `millpond` commands.
    environment: Vec<(&'static str, String)>,
    kill: CancellationToken,
    report: Arc<Report>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Why commands failed, by job ID. The stored error repeats their stderr, which was already copied.
    reasons: HashMap<String, String>,
    /// The errors of the current outage, and the time of the latest.
    errors: HashSet<String>,
    last_error_at: Option<Instant>,
}

impl Runner {
    pub(super) fn new(work: &Work, session: &Session) -> Self {
        Self {
            queue: work.queue.clone(),
            command: work.program.words(),
            environment: work.common.environment(),
            kill: session.stops.kill.clone(),
            report: Arc::clone(&session.report),
            state: Mutex::default(),
        }
    }

    pub(super) async fn run(self: Arc<Self>, active: ActiveJob) -> Result<Option<Box<RawValue>>, JobFailure> {
        let (ended, captured) = self.execute(&active).await;
        self.report.ended(&active.job.id, &ended);
        let Err(reason) = &ended.result else { return Ok(captured.and_then(|captured| captured.result())) };
        self.state().reasons.insert(active.job.id.clone(), reason.clone());
        if ended.is_fault {
            self.report.fault(reason);
        }
        // A command that ran may have failed for this job alone, which would block its queue if it were released.
        let is_released = if ended.is_fault { ended.code.is_none() } else { self.kill.is_cancelled() };
        Err(match captured {
            Some(captured) if !is_released => captured.failure(&ended),
            _ => JobFailure::release(reason),
        })
    }

    /// Runs the command. Nothing is captured if the job was cancelled before that.
    async fn execute(&self, active: &ActiveJob) -> (Ended, Option<Captured>) {
        let stop = || async {
            match active.cancelled().await {
                Cancellation::LeaseLost => LEASE_LOST,
                Cancellation::TimedOut => TIMED_OUT,
                _ => WORKER_STOPPED,
            }
        };
        let job = &active.job;
        tokio::select! {
            biased;
            reason = stop() => return (Ended::not_begun(reason), None),
            () = self.report.room(&job.id) => {}
        }
        let program = &self.command[0];
        let mut command = child::command(program, &self.environment);
        command.args(&self.command[1..]).envs(self.variables(job));
        child::continue_trace(&mut command, |name| job.trace_context.get(name).cloned());
        let (ended, captured) = match capture::spawn(&mut command) {
            Ok(child) => capture::run(child, job.data.get().as_bytes(), stop).await,
            Err(error) => (Ended::not_spawned(&program.to_string_lossy(), &error), Captured::default()),
        };
        (ended, Some(captured))
    }

    fn variables(&self, job: &Job) -> impl Iterator<Item = (&'static str, String)> {
        let variables = [
            ("MILLPOND_QUEUE", Some(self.queue.clone())),
            ("MILLPOND_JOB_ID", Some(job.id.clone())),
            ("MILLPOND_MESSAGE_ID", Some(job.message_id.clone())),
            ("MILLPOND_LEASE_GENERATION", job.lease_generation.map(|number| number.to_string())),
            ("MILLPOND_JOB_RETRY_COUNT", Some(job.retry_count.to_string())),
            ("MILLPOND_JOB_RETRY_LIMIT", Some(job.settings.retry_limit.to_string())),
            ("MILLPOND_JOB_SINGLETON_KEY", job.singleton_key.clone()),
            ("MILLPOND_JOB_GROUP", job.group.as_ref().map(|group| group.id.clone())),
            ("MILLPOND_JOB_FLOW_ID", job.flow_id.clone()),
            ("MILLPOND_JOB_REF", job.reference.clone()),
            ("MILLPOND_JOB_BATCH_ID", job.batch_id.clone()),
            ("MILLPOND_JOB_BATCH_COUNTS", job.batch_counts.map(|counts| json!(counts).to_string())),
            ("MILLPOND_EXTENSION_TRACEPARENT", job.trace_context.get("traceparent").cloned()),
            ("MILLPOND_EXTENSION_TRACESTATE", job.trace_context.get("tracestate").cloned()),
        ];
        variables.into_iter().filter_map(|(name, value)| Some((name, value?)))
    }

    pub(super) fn event(&self, event: JobWorkerEvent<'_>) {
        let own_reason = |job_id| self.state().reasons.remove(job_id);
        let settled = |job_id, outcome, reason: &str| {
            self.report.settled(job_id, outcome, Some(own_reason(job_id).as_deref().unwrap_or(reason)));
        };
        match event {
            JobWorkerEvent::Completed { job_id } => self.report.settled(job_id, "completed", None),
            JobWorkerEvent::Failed { job_id, reason } => settled(job_id, "failed", reason),
            JobWorkerEvent::Released { job_id, reason } => settled(job_id, "released", reason),
            JobWorkerEvent::Lost { job_id, error } => {
                own_reason(job_id);
                let reason = error.map(|error| format!("its result was not stored: {error}"));
                self.report.settled(job_id, "lost", Some(reason.as_deref().unwrap_or(LOST)));
            }
            JobWorkerEvent::Stalled { why } => self.report.say(&advice::job_sentence(&self.queue, why)),
            JobWorkerEvent::Trouble { error } => self.trouble(&error.to_string()),
            _ => {}
        }
    }

    fn trouble(&self, error: &str) {
        let mut state = self.state();
        if state.last_error_at.replace(Instant::now()).is_some_and(|last| last.elapsed() >= OUTAGE_GAP) {
            state.errors.clear();
        }
        if state.errors.len() < OUTAGE_ERRORS_MAX && state.errors.insert(error.to_owned()) {
            self.report.say(error);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
