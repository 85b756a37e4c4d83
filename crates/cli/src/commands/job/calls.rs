//! `millpond job calls`, and the children that `job steps` shows below each call.

use clap::Args;
use millpond_client::Error;
use millpond_client::jobs::{ChildQuery, ChildState, JobCall, JobChild, JobStep, Jobs};
use millpond_rules::evidence::error_summary;
use serde::Serialize;
use serde_json::value::RawValue;

use super::failure::failed;
use super::steps::label;
use crate::commands::{Common, first_pages};
use crate::exit::{Exit, Outcome};
use crate::output::{Table, abbreviated, duration, notice};

/// The most children of one call that `job steps` shows.
const SAMPLE_MAX: u32 = 5;

#[derive(Debug, Args)]
pub(crate) struct Calls {
    /// ID or full name of the job queue
    queue: String,

    /// ID of the calling job: its UUID or msg_…
    #[arg(value_name = "JOB")]
    id: String,

    /// Only the jobs of calls with this name
    #[arg(long)]
    name: Option<String>,

    /// Only jobs with this outcome; unsuccessful is any end other than completed [default: all]
    #[arg(long, value_parser = ChildState::NAMES.to_vec())]
    state: Option<String>,

    /// Maximum number of jobs to list
    #[arg(long, default_value_t = 100, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    max: u32,

    #[command(flatten)]
    common: Common,
}

#[derive(Serialize)]
struct Called<'a> {
    name: &'a str,
    occurrence: u32,
    #[serde(flatten)]
    child: JobChild,
}

impl Calls {
    pub(super) async fn run(&self) -> Outcome {
        let jobs = self.common.client()?.jobs();
        let failed = |error| failed(&format!("list the calls of job {}", self.id), &error);
        let mut steps = jobs.steps(&self.queue, &self.id).await.map_err(failed)?;
        steps.retain(|step| step.call.is_some() && self.name.as_ref().is_none_or(|name| *name == step.name));
        let caller = Caller { jobs: &jobs, queue: &self.queue, id: &self.id };
        let mut table = Table::new(&["CALL", "INDEX", "QUEUE", "JOB", "STATE", "DURATION", "RESULT"]);
        let mut found = Vec::new();
        for step in &steps {
            for child in caller
                .children(step, self.state.as_deref(), self.max - found.len() as u32)
                .await
                .map_err(failed)?
            {
                table.row([
                    label(step),
                    child.index.to_string(),
                    child.queue.clone(),
                    child.id.clone(),
                    child.state.to_string(),
                    length(&child),
                    result(&child),
                ]);
                found.push(Called { name: &step.name, occurrence: step.occurrence, child });
            }
        }
        table.optional_column("ERROR", found.iter().map(|called| error(&called.child)).collect());
        self.common.format.list(&found, &table, &format!("job {} has called no matching jobs", self.id))?;
        if found.len() == self.max as usize {
            notice("more jobs may exist; raise --max COUNT");
        }
        Ok(Exit::Done)
    }
}

/// A job whose children are read.
pub(super) struct Caller<'a> {
    pub(super) jobs: &'a Jobs,
    pub(super) queue: &'a str,
    pub(super) id: &'a str,
}

impl Caller<'_> {
    async fn children(&self, step: &JobStep, state: Option<&str>, max: u32) -> Result<Vec<JobChild>, Error> {
        if max == 0 {
            return Ok(Vec::new());
        }
        let mut query = ChildQuery::default();
        query.state = state.map(|state| state.to_owned().into());
        let listed = first_pages(max, async |size, token| {
            query.page_size = Some(size);
            query.page_token = token.to_owned();
            let page = self.jobs.call_children(self.queue, self.id, step.number, &query).await?;
            Ok((page.children, page.next_page_token))
        });
        Ok(listed.await?.0)
    }

    /// Returns all children of a small call. Of a larger one, it prefers the unsuccessful and then the pending ones.
    pub(super) async fn sample(&self, step: &JobStep) -> Result<Vec<JobChild>, Error> {
        let Some(call) = &step.call else { return Ok(Vec::new()) };
        // An ended call of one job has its outcome, which saves a loop of calls a request for each.
        if let Some(Ok(child)) = step.result.as_ref().map(|result| serde_json::from_str(result.get())) {
            return Ok(vec![child]);
        }
        let state = match call.failed {
            _ if call.total <= SAMPLE_MAX || call.completed == call.total => None,
            0 => Some("pending"),
            _ => Some("unsuccessful"),
        };
        self.children(step, state, SAMPLE_MAX).await
    }
}

pub(super) fn progress(call: &JobCall) -> String {
    let completed = format!("{} of {} completed", call.completed, call.total);
    if call.failed == 0 { completed } else { format!("{completed}, {} unsuccessful", call.failed) }
}

pub(super) fn length(child: &JobChild) -> String {
    child
        .end_time
        .map(|end| duration(end.duration_since(child.start_time).unwrap_or_default()))
        .unwrap_or_default()
}

pub(super) fn result(child: &JobChild) -> String {
    abbreviated(
        child.output.as_deref().filter(|_| child.state == ChildState::Completed).map_or("", RawValue::get),
    )
}

pub(super) fn error(child: &JobChild) -> String {
    let error = child.output.as_deref().filter(|_| child.state != ChildState::Completed);
    abbreviated(
        &error.map(|error| error_summary(error.get())).or(child.output_error.clone()).unwrap_or_default(),
    )
}
