//! `millpond job show` and `list`.

use clap::Args;
use millpond_client::jobs::{Job, JobQuery, JobReference, JobState};
use serde_json::value::RawValue;

use super::options::word;
use super::{failed, input};
use crate::commands::{Common, attempts};
use crate::exit::{Exit, Outcome};
use crate::output::{
    Table, abbreviated, count_of, fields, members, notice, print, print_bytes, print_json, when,
};

/// The maximum number of jobs in a page.
const PAGE: u32 = 1_000;

#[derive(Debug, Args)]
pub(crate) struct Show {
    /// ID or full name of the job queue
    queue: String,

    /// ID of the job
    id: String,

    /// Write only the payload, exactly as it was sent
    #[arg(long, conflicts_with = "json")]
    data: bool,

    #[command(flatten)]
    common: Common,
}

impl Show {
    pub(super) async fn run(&self) -> Outcome {
        let jobs = self.common.client()?.jobs();
        let failed = |error| failed(&format!("show job {}", self.id), &error);
        let job = jobs.get(&self.queue, &self.id).await.map_err(failed)?;
        if self.data {
            print_bytes(job.data.get().as_bytes())?;
        } else if self.common.format.json {
            print_json(&job)?;
        } else {
            let parents = jobs.parents(&self.queue, &self.id).await.map_err(failed)?;
            let children = jobs.children(&self.queue, &self.id).await.map_err(failed)?;
            print(&describe(&job, &parents, &children))?;
        }
        Ok(Exit::Done)
    }
}

fn describe(job: &Job, parents: &[JobReference], children: &[JobReference]) -> String {
    let list = |jobs: &[JobReference]| {
        jobs.iter().map(|job| format!("{} in {}", job.id, job.queue)).collect::<Vec<_>>().join(", ")
    };
    let json = |json: Option<&RawValue>| json.map_or("", RawValue::get).to_owned();
    let group = job.group.as_ref().map(|group| match &group.tier {
        Some(tier) => format!("{} (tier {tier})", group.id),
        None => group.id.clone(),
    });
    let source = job.source.as_ref();
    let mut pairs = vec![
        ("id", job.id.clone()),
        ("queue", job.queue.clone()),
        ("state", state(job)),
        ("lease", job.lease_generation.map(|_| lease(job)).unwrap_or_default()),
        ("progress", json(job.progress.as_deref())),
        ("priority", job.priority.to_string()),
        ("retries", job.retry_count.to_string()),
        ("singleton key", job.singleton_key.clone().unwrap_or_default()),
        ("dedup key", job.dedup_key.clone().unwrap_or_default()),
        ("dedup until", job.dedup_until.map(when).unwrap_or_default()),
        ("group", group.unwrap_or_default()),
        ("created", when(job.create_time)),
        ("start at", when(job.start_at)),
        ("started", job.start_time.map(when).unwrap_or_default()),
        ("finished", job.finish_time.map(when).unwrap_or_default()),
        ("parents", list(parents)),
        ("children", list(children)),
        ("source", source.map(|source| format!("{} in {}", source.id, source.queue)).unwrap_or_default()),
        ("source output", json(source.and_then(|source| source.output.as_deref()))),
    ];
    let settings = members(&job.settings);
    pairs.extend(settings.iter().map(|(name, value)| (name.as_str(), value.clone())));
    pairs.extend([("data", json(Some(&job.data))), ("output", json(job.output.as_deref()))]);
    attempts::append(fields(&pairs), &job.attempts) + &logs(job)
}

/// Returns the job's log, with a line break before each line.
fn logs(job: &Job) -> String {
    let dropped = job.logs_dropped_count.filter(|count| *count > 0);
    let mut text =
        dropped.map(|count| format!("\n{} dropped", count_of(count, "log line"))).unwrap_or_default();
    for lines in job.logs.chunk_by(|one, next| one.attempt == next.attempt) {
        text += &format!("\nlog of attempt {}:", lines[0].attempt);
        for line in lines {
            let line = format!("{}  {}", humantime::format_rfc3339_seconds(line.time), line.text);
            text += &format!("\n{}", attempts::indented(&line));
        }
    }
    text
}

fn state(job: &Job) -> String {
    if job.blocked { format!("{} (blocked)", job.state) } else { job.state.to_string() }
}

/// Returns the job as the commands that change its state accept it: fenced, if it is active.
pub(super) fn lease(job: &Job) -> String {
    job.lease_generation.map_or_else(|| job.id.clone(), |generation| format!("{}@{generation}", job.id))
}

/// Returns a table in which `name` identifies each job.
pub(super) fn table(jobs: &[Job], name: impl Fn(&Job) -> String) -> Table {
    let mut table = Table::new(&["JOB", "STATE", "PRIORITY", "RETRIES", "KEY", "CREATED", "DATA"]);
    for job in jobs {
        table.row([
            name(job),
            state(job),
            job.priority.to_string(),
            job.retry_count.to_string(),
            abbreviated(job.singleton_key.as_deref().unwrap_or_default()),
            when(job.create_time),
            abbreviated(job.data.get()),
        ]);
    }
    table
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// ID or full name of the job queue
    queue: String,

    /// Only jobs in this state; can be repeated or comma-separated [default: all]
    #[arg(long = "state", value_name = "STATE", value_delimiter = ',', value_parser = word::<JobState>(JobState::NAMES))]
    states: Vec<JobState>,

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
        let mut query = JobQuery::default();
        (query.states, query.singleton_key) = (self.states.clone(), self.singleton_key.clone());
        (query.data, query.after) = (self.contains.clone(), self.after.clone());
        let (mut found, mut left, mut more) = (Vec::new(), self.max, true);
        while more && left > 0 {
            query.page_size = Some(left.min(PAGE));
            let page = jobs.find(&self.queue, &query).await;
            let page = page.map_err(|error| failed(&format!("list jobs of {}", self.queue), &error))?;
            left = left.saturating_sub(u32::try_from(page.jobs.len()).unwrap_or(u32::MAX));
            more = !page.next_page_token.is_empty();
            query.page_token = page.next_page_token;
            found.extend(page.jobs);
        }
        let empty = format!("no matching jobs in {}", self.queue);
        self.common.format.list(&found, &table(&found, |job| job.id.clone()), &empty)?;
        if let (true, Some(last)) = (more, found.last()) {
            notice(&format!("more jobs may exist; raise --max COUNT, or continue with --after {}", last.id));
        }
        Ok(Exit::Done)
    }
}
