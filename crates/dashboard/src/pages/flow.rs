//! A flow's graph, and the failures that block its jobs.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use crate::error::{Error, Result};
use crate::graph::lay_out;
use crate::job::described;
use crate::json::{items, text};
use crate::resource::id;
use crate::visit::Visit;

pub(super) struct Flow {
    pub(super) jobs: Vec<Value>,
    /// The positions of each job's parents.
    parents: Vec<Vec<usize>>,
}

pub(super) async fn load(visit: &Visit, id: &str) -> Result<Value> {
    let flow = Flow::load(visit, id).await?;
    Ok(json!({ "id": id, "causes": flow.causes(0..flow.jobs.len()), "flow": flow.draw().await? }))
}

impl Flow {
    pub(super) async fn load(visit: &Visit, flow: &str) -> Result<Self> {
        let listed = described(visit.api.get(&format!("jobFlows/{}", id("flow", flow)?)).await?);
        let jobs = items(&listed["jobs"]);
        // A redriven job has the name of the failed one, and comes later.
        let mut positions = BTreeMap::new();
        positions.extend(jobs.iter().map(|job| text(&job["ref"])).zip(0..));
        let parents = |job: &Value| {
            items(&job["depends_on"]).iter().filter_map(|name| positions.get(text(name)).copied()).collect()
        };
        Ok(Self { parents: jobs.iter().map(parents).collect(), jobs: jobs.to_vec() })
    }

    pub(super) fn position(&self, job: &Value) -> Option<usize> {
        self.jobs.iter().position(|own| own["id"] == job["id"] && own["queue"] == job["queue"])
    }

    /// Returns the failed or cancelled jobs that block these, directly or through other blocked jobs.
    pub(super) fn causes(&self, jobs: impl IntoIterator<Item = usize>) -> Vec<Value> {
        let (mut open, mut seen, mut causes) = (Vec::from_iter(jobs), BTreeSet::new(), BTreeSet::new());
        while let Some(job) = open.pop() {
            if self.jobs[job]["blocked"] == true && seen.insert(job) {
                let waits = self.jobs[job]["on_parent_failure"] != "run";
                let has_ended =
                    |parent: &usize| matches!(text(&self.jobs[*parent]["state"]), "failed" | "cancelled");
                causes.extend(self.parents[job].iter().copied().filter(|parent| waits && has_ended(parent)));
                open.extend(&self.parents[job]);
            }
        }
        causes.into_iter().map(|job| self.jobs[job].clone()).collect()
    }

    pub(super) async fn draw(self) -> Result<Value> {
        let Self { jobs, parents } = self;
        let graph = tokio::task::spawn_blocking(move || lay_out(&parents)).await.map_err(Error::internal)?;
        Ok(json!({ "jobs": jobs, "graph": graph }))
    }
}
