//! `millpond job list`.

use std::collections::{BTreeMap, HashMap};

use clap::Args;
use millpond_client::Error;
use millpond_client::jobs::{Job, JobQuery, JobState, Jobs};
use serde_json::value::RawValue;

use super::{failed, id, input, show, state};
use crate::commands::Common;
use crate::exit::{Exit, Outcome};
use crate::output::{Table, abbreviated, notice};
use crate::value;

/// The maximum number of jobs in a page.
const PAGE: usize = 1_000;

#[derive(Debug, Args)]
pub(crate) struct List {
    /// ID or full name of the job queue; optional with --flow
    #[arg(required_unless_present = "flow")]
    queue: Option<String>,

    /// Only the jobs of this flow, as `job flow` prints it, with their refs and parents
    #[arg(long, value_name = "FLOW_ID", conflicts_with = "after", value_parser = value::not_blank)]
    flow: Option<String>,

    /// Only jobs in this state; can be repeated or comma-separated [default: all]
    #[arg(long = "state", value_name = "STATE", value_delimiter = ',', value_parser = [&state::QUEUED[..], JobState::NAMES].concat())]
    states: Vec<String>,

    /// Only jobs with this key
    #[arg(long, value_name = "KEY")]
    singleton_key: Option<String>,

    /// Only jobs whose payload contains this JSON, such as '{"customer": 7}'
    #[arg(long, value_name = "JSON", value_parser = input::json)]
    contains: Option<Box<RawValue>>,

    /// Only jobs created after this one
    #[arg(long, value_name = "JOB")]
    after: Option<String>,

    /// Maximum number of jobs to list
    #[arg(long, default_value_t = 100, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    max: u32,

    #[command(flatten)]
    common: Common,
}

impl List {
    pub(super) async fn run(&self) -> Outcome {
        let jobs = self.common.client()?.jobs();
        if let Some(flow) = &self.flow {
            return self.list_flow(&jobs, flow).await;
        }
        let queue = self.queue.as_deref().unwrap_or_default();
        let failed = |error| failed(&format!("list jobs of {queue}"), &error);
        let mut query = self.query();
        if let Some(after) = &self.after {
            query.after = Some(id::uuid(&jobs, queue, after).await.map_err(failed)?);
        }
        let (found, more) = self.find(&jobs, queue, query).await.map_err(failed)?;
        let empty = format!("no matching jobs in {queue}");
        self.common.format.list(&found, &show::table(&found, |job| job.id.clone()), &empty)?;
        if let (true, Some(last)) = (more, found.last()) {
            notice(&format!("more jobs may exist; raise --max COUNT, or continue with --after {}", last.id));
        }
        Ok(Exit::Done)
    }

    /// Lists whole jobs, because a flow's own list has neither their payloads nor their start times.
    async fn list_flow(&self, jobs: &Jobs, flow: &str) -> Outcome {
        let failed = |error| failed(&format!("list jobs of flow {flow}"), &error);
        let mut members = jobs.get_flow(flow).await.map_err(failed)?.jobs;
        if let Some(queue) = &self.queue {
            let id = jobs.get_queue(queue).await.map_err(failed)?.id;
            members.retain(|member| member.queue == id);
        }
        let mut by_queue: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for member in &members {
            by_queue.entry(&member.queue).or_default().push(member.id.clone());
        }
        let (mut stored, mut more) = (HashMap::new(), false);
        for (queue, ids) in by_queue {
            let mut query = self.query();
            query.ids = Some(ids);
            let (found, has_more) = self.find(jobs, queue, query).await.map_err(failed)?;
            stored.extend(found.into_iter().map(|job| ((queue, job.id.clone()), job)));
            more |= has_more;
        }
        more |= stored.len() > self.max as usize;
        let mut table = Table::new(&["REF", "QUEUE", "JOB", "STATE", "DEPENDS ON", "DATA"]);
        let matching = members
            .iter()
            .filter_map(|member| Some((member, stored.remove(&(member.queue.as_str(), member.id.clone()))?)));
        let mut found = Vec::new();
        for (member, job) in matching.take(self.max as usize) {
            table.row([
                member.reference.clone().unwrap_or_default(),
                member.queue.clone(),
                member.id.clone(),
                state::name(&job).to_owned(),
                member.depends_on.join(", "),
                abbreviated(job.data.get()),
            ]);
            found.push(job);
        }
        self.common.format.list(&found, &table, &format!("no matching jobs in flow {flow}"))?;
        if more {
            notice("more jobs may exist; raise --max COUNT");
        }
        Ok(Exit::Done)
    }

    fn query(&self) -> JobQuery {
        let mut query = JobQuery::default();
        (query.singleton_key, query.data) = (self.singleton_key.clone(), self.contains.clone());
        let is_wanted = |name: &str| {
            self.states
                .iter()
                .any(|own| own == name || (self.divides_queued() && matches!(name, "created" | "retry")))
        };
        let states = JobState::NAMES.iter().filter(|name| is_wanted(name));
        query.states = states.map(|name| JobState::from((*name).to_owned())).collect();
        query
    }

    /// Returns whether a state is wanted that the server cannot filter by.
    fn divides_queued(&self) -> bool {
        self.states.iter().any(|name| state::QUEUED.contains(&name.as_str()))
    }

    /// Returns up to `--max` jobs, and whether more may exist.
    async fn find(&self, jobs: &Jobs, queue: &str, mut query: JobQuery) -> Result<(Vec<Job>, bool), Error> {
        let is_wanted = |job: &Job| {
            !self.divides_queued()
                || self.states.iter().any(|own| own == state::name(job) || own == job.state.as_str())
        };
        let (max, mut found, mut more) = (self.max as usize, Vec::new(), true);
        while more && found.len() < max {
            let size = if self.divides_queued() { PAGE } else { PAGE.min(max - found.len()) };
            query.page_size = u32::try_from(size).ok();
            let page = jobs.find(queue, &query).await?;
            more = !page.next_page_token.is_empty();
            query.page_token = page.next_page_token;
            found.extend(page.jobs.into_iter().filter(is_wanted));
        }
        more |= found.len() > max;
        found.truncate(max);
        Ok((found, more))
    }
}
