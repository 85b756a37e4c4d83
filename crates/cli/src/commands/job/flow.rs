//! `millpond job flow`: sends jobs that depend on each other.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use millpond_client::jobs::FlowJob;
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use super::{failed, input};
use crate::commands::Common;
use crate::exit::{Exit, Outcome};
use crate::output::Table;
use crate::records::Layout;

#[derive(Debug, Args)]
pub(crate) struct Flow {
    /// File of jobs, as JSON Lines or an array, each with ref, queue, depends_on and the fields of a job; - is stdin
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
}

impl Flow {
    pub(super) async fn run(&self) -> Outcome {
        let jobs = self.common.client()?.jobs();
        let flow = input::records(&self.file, Layout::SplitJson, parse).await?;
        let ids = jobs.flow(&flow).await.map_err(|error| failed("send the flow", &error))?;
        let mut table = Table::new(&["REF", "QUEUE", "JOB"]);
        for job in &flow {
            table.row([job.reference.clone(), job.queue.clone(), ids[&job.reference].clone()]);
        }
        self.common.format.show(&json!({ "ids": ids }), || table.render())?;
        Ok(Exit::Done)
    }
}

/// Parses a job in two passes, because `serde(flatten)` cannot keep a payload verbatim.
fn parse(line: &str) -> Result<FlowJob, serde_json::Error> {
    let place: Place = serde_json::from_str(line)?;
    let mut fields: BTreeMap<String, &RawValue> = serde_json::from_str(line)?;
    fields.retain(|name, _| !["ref", "queue", "depends_on"].contains(&name.as_str()));
    let job = serde_json::from_str(&serde_json::to_string(&fields)?)?;
    let mut job = FlowJob::new(place.reference, place.queue, job);
    job.depends_on = place.depends_on;
    Ok(job)
}
