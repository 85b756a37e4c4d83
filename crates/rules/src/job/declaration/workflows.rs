//! Refuses to change a task into a workflow while it has unfinished jobs with steps, which the workflow could not continue.
//!
//! No index has those jobs, so the declaration searches the queue a page at a time. The queue then records the name as a
//! workflow's, so that only the change pays for a search, and not every start of a worker.

use super::{Declaration, Declare, DeclareMode, QueueDeclaration};
use crate::apply::{RuleResult, Stop};
use crate::command::WaiterId;
use crate::job::{JobRow, JobState, Search, StateFilter};
use crate::outcome::Rejection;
use crate::queue::DueKey;
use crate::stamp::Stamp;
use crate::state::Core;

/// The progress of one declaration's search.
#[derive(Debug, Default)]
pub(crate) struct WorkflowCheck {
    /// The number of the declaration's queues that have passed.
    passed: usize,
    /// The position in the next one.
    after: Option<DueKey>,
}

impl QueueDeclaration {
    /// Returns the workflow of the jobs that name none of its tasks.
    pub(super) fn queue_workflow(&self) -> Option<&str> {
        self.workflows.iter().map(|name| &**name).find(|name| !self.tasks.contains_key(*name))
    }

    /// Returns the workflow to which it gives a job.
    fn workflow_of(&self, job: &JobRow) -> Option<&str> {
        match job.task.as_ref().filter(|task| self.tasks.contains_key(*task)) {
            Some(task) => self.workflows.get(task).map(|name| &**name),
            None => self.queue_workflow(),
        }
    }

    /// Returns whether one of its workflows is not yet one in the stored declaration.
    fn is_new_workflow(&self, name: &str, stored: Option<&Declaration>) -> bool {
        let Some(stored) = stored else { return true };
        if self.tasks.contains_key(name) {
            stored.tasks.get(name).is_none_or(|task| !task.is_workflow)
        } else {
            !stored.is_workflow
        }
    }
}

impl Declaration {
    /// Records which of the names in an applied declaration are workflows, handlers or copies.
    pub(super) fn note_kinds(&mut self, applied: &QueueDeclaration) {
        for name in applied.tasks.keys() {
            if let Some(task) = self.tasks.get_mut(name) {
                task.is_workflow = applied.workflows.contains(name);
                task.is_handler = applied.handler.as_ref() == Some(name);
                task.is_unlisted = applied.is_unlisted;
            }
        }
        // A worker that declares only tasks of a shared queue says nothing about its other jobs.
        let is_workflow = applied.queue_workflow().is_some();
        if is_workflow || applied.tasks.is_empty() || applied.options.is_some() {
            self.is_workflow = is_workflow;
        }
    }
}

impl Core {
    /// Rejects a declaration that changes a task with unfinished steps into a workflow.
    pub(super) fn check_new_workflows(
        &mut self,
        call: WaiterId,
        declare: &Declare,
        stamp: &Stamp,
    ) -> RuleResult<()> {
        if declare.mode != DeclareMode::Apply {
            return Ok(());
        }
        let mut check = self.jobs.workflow_checks.remove(&call).unwrap_or_default();
        while let Some(wanted) = declare.queues.get(check.passed) {
            let stop = match self.check_page(call, wanted, check.after, stamp) {
                Ok(None) => {
                    check = WorkflowCheck { passed: check.passed + 1, after: None };
                    continue;
                }
                Ok(next) => {
                    check.after = next;
                    Stop::Yield
                }
                Err(rejected @ Stop::Rejected(_)) => return Err(rejected),
                Err(stop) => stop,
            };
            self.jobs.workflow_checks.insert(call, check);
            return Err(stop);
        }
        Ok(())
    }

    /// Checks a page of a queue's unfinished jobs. Returns the position after it, unless it is the last.
    fn check_page(
        &mut self,
        call: WaiterId,
        wanted: &QueueDeclaration,
        after: Option<DueKey>,
        stamp: &Stamp,
    ) -> RuleResult<Option<DueKey>> {
        let queue = self.job_queue(&wanted.queue).ok().cloned();
        let is_new = |name: &str| {
            queue.as_ref().is_some_and(|queue| wanted.is_new_workflow(name, queue.declaration.as_deref()))
        };
        if !wanted.workflows.iter().any(|name| is_new(name)) {
            // Another worker may have made the same change while this call waited for a read.
            self.jobs.searches.remove(&call);
            return Ok(None);
        }
        let search = Search {
            queue: Some(wanted.queue.clone()),
            states: [JobState::Created, JobState::Retry, JobState::Active].map(StateFilter::Is).into(),
            after,
            contents: false,
            ..Search::default()
        };
        let page = self.search_page(call, &search, stamp)?;
        for job in page.jobs.iter().filter(|job| job.row.has_task_steps()) {
            if let Some(name) = wanted.workflow_of(&job.row).filter(|name| is_new(name)) {
                let queue = wanted.queue.clone();
                return Err(Rejection::TaskHasSteps { queue, task: name.into(), job: job.row.id }.into());
            }
        }
        Ok(page.next)
    }
}
