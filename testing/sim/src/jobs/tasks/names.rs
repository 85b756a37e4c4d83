//! Checks that a job's task is the name in its payload if that is declared, and otherwise its queue's name.

use millpond_rules::job::{JobId, Search, TaskQuery};
use millpond_rules::{JobCommand, JobOutcome, Outcome};

use super::declarations::TASKS;
use super::{QUEUE, World};
use crate::auditor::{Verdict, demand};
use crate::jobs::stored::Job;

impl World {
    /// Lists the tasks of an idle server, and searches for one name, which may not be declared.
    pub(super) fn check_names(&mut self) -> Verdict {
        let declaration = self.stored.queues[QUEUE].declaration.clone().unwrap_or_default();
        let task_of = |job: &Job| job.row.task.clone().filter(|name| declaration.tasks.contains_key(name));
        let name = self.random.one_of(&[TASKS[0], TASKS[1], TASKS[2], QUEUE]);
        let is_wanted = |job: &&Job| *job.queue == *QUEUE && task_of(job).as_deref().unwrap_or(QUEUE) == name;
        let expected: Vec<JobId> =
            self.stored.jobs.values().filter(is_wanted).map(|job| job.row.id).collect();

        let search = Search { task: Some(name.into()), contents: false, ..Search::default() };
        if let Outcome::Job(JobOutcome::Searched(page)) =
            self.job_request(JobCommand::Search(Box::new(search)))?
        {
            let found: Vec<_> = page.jobs.iter().map(|job| job.row.id).collect();
            demand!(found == expected || page.next.is_some(), "{name} has {found:?}, expected {expected:?}");
            demand!(
                page.jobs.iter().all(|job| job.task(QUEUE) == name),
                "a job of {name} shows another task"
            );
        }
        let query = TaskQuery { queue: Some(QUEUE.into()), limit: 10, ..TaskQuery::default() };
        if let Outcome::Job(JobOutcome::Tasks(tasks)) = self.job_request(JobCommand::ListTasks(query))? {
            let named = tasks.iter().filter(|task| task.is_named).map(|task| &task.name);
            demand!(named.eq(declaration.tasks.keys()), "{tasks:?} are listed for {declaration:?}");
        }
        Ok(())
    }
}
