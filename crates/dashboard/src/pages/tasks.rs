//! The list of tasks, and the page of one.

use millpond_api::response::{JobScheduleList, Task, TaskList, WorkerList};
use serde_json::{Value, json};

use super::{activity, describe_schedule, paged};
use crate::api::with_query;
use crate::error::{Error, Result};
use crate::job::describe_list;
use crate::resource::id;
use crate::visit::Visit;

/// The most recent jobs, and the most workers, on a task's page.
const SHOWN: usize = 20;

pub(super) async fn list(visit: &Visit) -> Result<Value> {
    let query = [("include_counts", "true"), ("search", visit.query.get("search").trim())];
    let listed: TaskList = visit.api.get_as(&with_query(&paged(visit, "tasks"), &query)).await?;
    Ok(json!(listed))
}

pub(super) async fn load(visit: &Visit) -> Result<Value> {
    let queue = id("queue", visit.query.get("queue"))?;
    let task = find(visit, queue, visit.query.get("name")).await?;
    let recent = json!({ "queue": queue, "task": task.name, "order": "newest", "page_size": SHOWN });
    let mut data = activity::of_task(visit, &task).await?;
    data["found"] = describe_list(visit.api.find_jobs(recent).await?)?;
    data["schedules"] = schedules(visit, &task).await?.into();
    if task.worker_count > 0 {
        let listed: WorkerList =
            visit.api.get_as(&format!("workers?queue={queue}&page_size={SHOWN}")).await?;
        data["workers"] = json!(listed.workers);
    }
    data["task"] = json!(task);
    Ok(data)
}

async fn find(visit: &Visit, queue: &str, name: &str) -> Result<Task> {
    let path = with_query("tasks?include_counts=true", &[("queue", queue), ("name", name)]);
    let found = visit.api.get_as::<TaskList>(&path).await?.tasks.into_iter().find(|task| task.name == name);
    found.ok_or_else(|| Error::not_found(format!("no task {name:?} is declared for the queue {queue}")))
}

/// Returns those of its schedules that are on the first page of its queue's.
async fn schedules(visit: &Visit, task: &Task) -> Result<Vec<Value>> {
    if task.schedule_keys.is_empty() {
        return Ok(Vec::new());
    }
    let path = format!("jobSchedules?upcoming=3&page_size=1000&queue={}", task.queue);
    let listed: JobScheduleList = visit.api.get_as(&path).await?;
    let own = listed.schedules.iter().filter(|schedule| task.schedule_keys.contains(&schedule.key));
    own.take(SHOWN).map(describe_schedule).collect()
}
