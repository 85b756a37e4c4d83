//! `millpond job flow`, which sends jobs that depend on each other, and `job parents`, which reads their outputs.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::path::PathBuf;

use clap::Args;
use millpond_client::jobs::{FlowJob, JobState, OnParentFailure};
use millpond_rules::job::limits::JOBS_MAX;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::failure::failed;
use super::{input, state};
use crate::commands::Common;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, safe};
use crate::reading::{self, REQUEST_MIB_MAX};
use crate::records::{Layout, Records, without_position};

/// The maximum size of the input. A flow is one request, which indentation and UTF-16 can make smaller than its file.
const INPUT_MIB_MAX: u64 = 4 * REQUEST_MIB_MAX;

#[derive(Debug, Args)]
pub(crate) struct Flow {
    /// File of jobs, as JSON Lines or an array, each with ref, queue, depends_on, on_parent_failure and the fields of a job; - is stdin
    file: PathBuf,

    #[command(flatten)]
    common: Common,
}

/// The fields that place a job in its flow.
#[derive(Deserialize)]
struct Place {
    #[serde(rename = "ref")]
    reference: String,
    queue: String,
    #[serde(default)]
    depends_on: Vec<String>,
    on_parent_failure: Option<OnParentFailure>,
}

impl Flow {
    pub(super) async fn run(&self) -> Outcome {
        let jobs = self.common.client()?.jobs();
        let name = reading::name(&self.file);
        let consume = move |records| parse_all(records, &name);
        let flow = reading::records(&self.file, Layout::SplitJson, INPUT_MIB_MAX, consume).await?;
        let sent = jobs.send_flow(&flow).await.map_err(|error| failed("send the flow", &error))?;
        let mut table = Table::new(&["REF", "QUEUE", "JOB"]);
        for job in &flow {
            table.row([job.reference.clone(), job.queue.clone(), sent.ids[&job.reference].clone()]);
        }
        let heading = sent.flow_id.as_ref().map(|id| format!("sent flow {}\n", safe(id))).unwrap_or_default();
        self.common.format.show(&sent, || heading + &table.render())?;
        Ok(Exit::Done)
    }
}

fn parse_all(records: Records<Box<dyn BufRead>>, name: &str) -> Outcome<Vec<FlowJob>> {
    let mut flow = Vec::new();
    for record in input::checked(records, name) {
        let record = record?;
        if flow.len() == JOBS_MAX {
            let why = format!("{name} has more than {JOBS_MAX} jobs");
            return Err(Failure::new(Exit::Refused, "cannot send the flow", why));
        }
        let invalid = |error| input::invalid(&record.position.to_string(), name, without_position(&error));
        flow.push(parse(&record.text).map_err(invalid)?);
    }
    Ok(flow)
}

/// Parses a job in two passes, because `serde(flatten)` cannot keep a payload verbatim.
fn parse(line: &str) -> Result<FlowJob, serde_json::Error> {
    let place: Place = serde_json::from_str(line)?;
    let mut fields: BTreeMap<String, &RawValue> = serde_json::from_str(line)?;
    fields.retain(|name, _| !["ref", "queue", "depends_on", "on_parent_failure"].contains(&name.as_str()));
    let job = serde_json::from_str(&serde_json::to_string(&fields)?)?;
    let mut job = FlowJob::new(place.reference, place.queue, job);
    job.depends_on = place.depends_on;
    job.on_parent_failure = place.on_parent_failure;
    Ok(job)
}

#[derive(Debug, Args)]
pub(crate) struct Parents {
    /// ID or full name of the job queue
    #[arg(env = "MILLPOND_QUEUE")]
    queue: String,

    /// ID of the job: its UUID or msg_… [default: the one that `job work` is running]
    #[arg(value_name = "JOB", env = "MILLPOND_JOB_ID")]
    id: String,

    #[command(flatten)]
    common: Common,
}

impl Parents {
    pub(super) async fn run(&self) -> Outcome {
        let jobs = self.common.client()?.jobs();
        let parents = jobs.parent_outputs(&self.queue, &self.id).await;
        let parents =
            parents.map_err(|error| failed(&format!("list the parents of job {}", self.id), &error))?;
        let mut table = Table::new(&["REF", "QUEUE", "JOB", "STATE", "OUTPUT"]);
        for parent in &parents {
            // Only the job itself tells whether it is ready, deferred or blocked.
            let needs_job =
                !self.common.format.json && matches!(parent.state, JobState::Created | JobState::Retry);
            let job = if needs_job { jobs.get(&parent.queue, &parent.id).await.ok() } else { None };
            table.row([
                parent.reference.clone().unwrap_or_default(),
                parent.queue.clone(),
                parent.id.clone(),
                job.as_ref().map_or(parent.state.as_str(), state::name).to_owned(),
                parent.output.as_deref().map_or("", RawValue::get).to_owned(),
            ]);
        }
        self.common.format.list(&parents, &table, &format!("job {} has no stored parents", self.id))
    }
}
