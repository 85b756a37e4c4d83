//! `millpond job list`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, SystemTime};

use clap::Args;
use millpond_client::Error;
use millpond_client::jobs::{Job, JobOrder, JobQuery, JobState, Jobs, StepKind};
use millpond_rules::evidence::error_summary;
use serde_json::value::RawValue;

use super::failure::failed;
use super::{id, input, state};
use crate::commands::{Common, first_pages};
use crate::exit::{Exit, Outcome};
use crate::output::{Table, abbreviated_to, ago, duration, notice};
use crate::value;

const DETAIL: &str = "DATA OR ERROR";
/// Keeps a line with a short task name within 120 columns.
const DETAIL_CHARS_MAX: usize = 36;

#[derive(Debug, Args)]
pub(crate) struct List {
    /// ID or full name of the job queue [default: all]
    queue: Option<String>,

    /// Only the jobs of this flow, as `job flow` prints it, with their refs and parents
    #[arg(long, value_name = "FLOW_ID", conflicts_with_all = ["after", "order"], value_parser = value::not_blank)]
    flow: Option<String>,

    /// Only the members of this batch
    #[arg(long, value_name = "BATCH", conflicts_with = "flow", value_parser = value::not_blank)]
    batch: Option<String>,

    /// Only jobs of this task
    #[arg(long, value_name = "TASK", value_parser = value::not_blank)]
    task: Option<String>,

    /// Only jobs that were sent with this deduplication key
    #[arg(long, value_name = "KEY", value_parser = value::not_blank)]
    dedup_key: Option<String>,

    /// Leave out the jobs that calls have sent
    #[arg(long)]
    hide_children: bool,

    /// Only jobs of this group
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,

    /// Only jobs in this state; can be repeated or comma-separated; deferred includes waiting [default: all]
    #[arg(long = "state", visible_alias = "status", value_name = "STATE", value_delimiter = ',', value_parser = [&state::QUEUED[..], JobState::NAMES].concat())]
    states: Vec<String>,

    /// Only jobs that are suspended for this; can be repeated or comma-separated
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = ["signal", "call", "sleep"])]
    waiting_for: Vec<String>,

    /// Only jobs with this key
    #[arg(long, value_name = "KEY")]
    singleton_key: Option<String>,

    /// Only jobs whose payload contains this JSON, such as '{"customer": 7}'
    #[arg(long, value_name = "JSON", value_parser = input::json)]
    contains: Option<Box<RawValue>>,

    /// Only jobs with this text in their payload, output, keys or group, in any case
    #[arg(long, value_name = "TEXT")]
    text: Option<String>,

    /// Only jobs created at or after this time, or this long ago, such as 2h
    #[arg(long, value_name = "TIME", value_parser = value::moment)]
    created_after: Option<SystemTime>,

    /// Only jobs created before this time, or this long ago, such as 2h
    #[arg(long, value_name = "TIME", value_parser = value::moment)]
    created_before: Option<SystemTime>,

    /// Only jobs that finished at or after this time, or this long ago, such as 2h
    #[arg(long, value_name = "TIME", value_parser = value::moment)]
    finished_after: Option<SystemTime>,

    /// Only jobs that finished before this time, or this long ago, such as 2h
    #[arg(long, value_name = "TIME", value_parser = value::moment)]
    finished_before: Option<SystemTime>,

    /// Which jobs come first; last_finished lists only finished jobs [default: oldest, or last_finished with a finish time]
    #[arg(long, value_parser = JobOrder::NAMES.to_vec())]
    order: Option<String>,

    /// Only jobs that follow this one in the order
    #[arg(long, value_name = "JOB", requires = "queue")]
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
        let Some(queue) = self.queue.as_deref() else { return self.list_all(&jobs).await };
        let failed = |error| failed(&format!("list jobs of {queue}"), &error);
        let mut query = self.query();
        if let Some(after) = &self.after {
            query.after = Some(id::uuid(&jobs, queue, after).await.map_err(failed)?);
        }
        let (found, more) = self.find(&jobs, Some(queue), query).await.map_err(failed)?;
        let empty = format!("no matching jobs in {queue}");
        self.common.format.list(&found, &table(&found), &empty)?;
        if let (true, Some(last)) = (more, found.last()) {
            notice(&format!("more jobs may exist; raise --max COUNT, or continue with --after {}", last.id));
        }
        Ok(Exit::Done)
    }

    async fn list_all(&self, jobs: &Jobs) -> Outcome {
        let (found, more) =
            self.find(jobs, None, self.query()).await.map_err(|error| failed("list jobs", &error))?;
        self.common.format.list(&found, &table(&found), "no matching jobs")?;
        if more {
            notice("more jobs may exist; raise --max COUNT");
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
            let (found, has_more) = self.find(jobs, Some(queue), query).await.map_err(failed)?;
            stored.extend(found.into_iter().map(|job| ((queue, job.id.clone()), job)));
            more |= has_more;
        }
        more |= stored.len() > self.max as usize;
        let mut table = Table::new(&["REF", "QUEUE", "JOB", "STATUS", "DEPENDS ON", DETAIL]);
        let matching = members
            .iter()
            .filter_map(|member| Some((member, stored.remove(&(member.queue.as_str(), member.id.clone()))?)));
        let mut found = Vec::new();
        for (member, job) in matching.take(self.max as usize) {
            table.row([
                member.reference.clone().unwrap_or_default(),
                member.queue.clone(),
                member.id.clone(),
                state::cell(&job),
                member.depends_on.join(", "),
                detail(&job),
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
        query.singleton_key = self.singleton_key.clone();
        query.task = self.task.clone();
        query.dedup_key = self.dedup_key.clone();
        query.exclude_children = self.hide_children;
        query.data = self.contains.clone();
        query.batch_id = self.batch.clone();
        query.group_id = self.group.clone();
        query.text = self.text.clone();
        query.order = self.order.clone().map(JobOrder::from);
        query.created_after = self.created_after;
        query.created_before = self.created_before;
        query.finished_after = self.finished_after;
        query.finished_before = self.finished_before;
        // Only this order has an index by finish time.
        if self.finished_after.or(self.finished_before).is_some() {
            query.order.get_or_insert(JobOrder::LastFinished);
        }
        let states: BTreeSet<_> =
            self.states.iter().map(|state| state.replace("waiting", "deferred")).collect();
        query.states = states.into_iter().map(JobState::from).collect();
        let kinds: BTreeSet<_> = self.waiting_for.iter().map(|kind| kind.replace("signal", "wait")).collect();
        query.waiting_for = kinds.into_iter().map(StepKind::from).collect();
        if self.states == ["waiting"] && self.waiting_for.is_empty() {
            query.waiting_for = state::AWAITED.into();
        }
        query
    }

    /// Returns whether a job was found only because the API has no state `waiting`, and was asked for deferred jobs.
    fn is_surplus(&self, job: &Job) -> bool {
        let wants = |name: &str| self.states.iter().any(|state| state == name);
        wants("waiting") && state::name(job) == "deferred" && !wants("deferred") && !wants(job.state.as_str())
    }

    /// Returns up to `--max` jobs, and whether more may exist.
    async fn find(
        &self,
        jobs: &Jobs,
        queue: Option<&str>,
        mut query: JobQuery,
    ) -> Result<(Vec<Job>, bool), Error> {
        let listed = first_pages(self.max, async |size, token| {
            query.page_size = Some(size);
            query.page_token = token.to_owned();
            let mut page = match queue {
                Some(queue) => jobs.find(queue, &query).await?,
                None => jobs.find_all(&query).await?,
            };
            page.jobs.retain(|job| !self.is_surplus(job));
            Ok((page.jobs, page.next_page_token))
        });
        listed.await
    }
}

fn table(jobs: &[Job]) -> Table {
    let mut table = Table::new(&["JOB", "TASK", "STATUS", "CREATED", "DURATION", DETAIL]);
    for job in jobs {
        let task = job.task.as_ref().unwrap_or(&job.queue).clone();
        let length = length(job).map(duration).unwrap_or_default();
        table.row([job.id.clone(), task, state::cell(job), ago(job.create_time), length, detail(job)]);
    }
    table
}

/// Returns the time from a job's start to its end or the present. From ten seconds on, it has only whole ones.
fn length(job: &Job) -> Option<Duration> {
    let has_run = job.finish_time.is_some() || job.state == JobState::Active;
    let start = job.first_start_time.or(job.start_time.filter(|_| has_run))?;
    let length = job.finish_time.unwrap_or_else(SystemTime::now).duration_since(start).unwrap_or_default();
    let millis = Duration::from_millis(length.as_millis() as u64);
    Some(if length.as_secs() < 10 { millis } else { Duration::from_secs(length.as_secs()) })
}

/// Returns the start of the error of a job that has failed or waits for a retry, and otherwise that of its payload.
fn detail(job: &Job) -> String {
    match (&job.state, &job.output) {
        (JobState::Failed | JobState::Retry, Some(output)) => {
            abbreviated_to(&error_summary(output.get()), DETAIL_CHARS_MAX)
        }
        _ => abbreviated_to(&without_task(job), DETAIL_CHARS_MAX),
    }
}

/// Returns a payload without the task that another column shows, so that its arguments fit.
fn without_task(job: &Job) -> String {
    let rest = job.data.get().strip_prefix(&format!(r#"{{"task":{},"#, serde_json::json!(job.task)));
    rest.map_or_else(
        || job.data.get().to_owned(),
        |rest| format!("{{{}", rest.trim_start_matches(r#""args":[],"#)),
    )
}
