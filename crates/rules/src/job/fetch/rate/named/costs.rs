//! Refuses costs that can never fit. Jobs from SQL and copies are not checked: no client would receive the error, so they
//! are stored and wait aside.

use crate::job::{AddMembers, JobCommand, JobQueueRow, JobStep, NewJob};
use crate::outcome::Rejection;
use crate::state::Core;

type Checked = Result<(), Rejection>;

pub(in crate::job) fn check_cost(cost: Option<u64>, limit: &str, max: u64) -> Checked {
    match cost.filter(|cost| *cost > max) {
        Some(cost) => {
            Err(Rejection::out_of_range("cost", cost, format!("at most {max}, the max of the limit {limit}")))
        }
        None => Ok(()),
    }
}

pub(in crate::job) fn unknown_limit(name: &str) -> Rejection {
    Rejection::out_of_range("limit", name, "the name of a limit that has been declared or set")
}

impl Core {
    /// Checks the jobs of a client's command. A call checks only its new children, and so does that itself.
    pub(in crate::job) fn check_costs(&self, command: &JobCommand) -> Checked {
        use JobCommand as C;
        if self.jobs.limits.is_empty() {
            return Ok(());
        }
        let check = |name: &str, job: &NewJob| {
            self.job_queue(name).map_or(Ok(()), |queue| self.check_job_cost(queue, job))
        };
        let check_members =
            |add: &AddMembers| add.jobs.iter().try_for_each(|member| check(&member.queue, &member.job));
        match command {
            C::AddToBatch(_, add) => check_members(add),
            C::Commit(steps) => steps.iter().try_for_each(|step| match step {
                JobStep::Send(queue, job) => check(queue, job),
                JobStep::CancelAll(_) | JobStep::Settle(..) => Ok(()),
            }),
            C::CreateBatch(new, add) => check(&new.queue, &new.job).and(check_members(add)),
            C::Flow(jobs) => jobs.iter().try_for_each(|member| check(&member.queue, &member.job)),
            C::Publish { event, job, .. } => {
                let subscribers = self.jobs.queues.values().filter(|queue| queue.events.contains(event));
                subscribers
                    .filter(|queue| self.reaches(queue.queue))
                    .try_for_each(|queue| self.check_job_cost(queue, job))
            }
            C::PutSchedule(queue, schedule) => check(queue, &schedule.job),
            C::Send(queue, jobs) | C::SendAfter { queue, jobs, .. } => {
                jobs.iter().try_for_each(|job| check(queue, job))
            }
            C::Update(queue, update) => {
                self.check_cost_in(self.job_queue(queue)?, update.options.cost.flatten())
            }
            _ => Ok(()),
        }
    }

    pub(in crate::job) fn check_job_cost(&self, queue: &JobQueueRow, job: &NewJob) -> Checked {
        if queue.limit.is_some() { self.check_cost_in(queue, queue.cost_of(job)) } else { Ok(()) }
    }

    /// Checks a queue's limit and default cost, if either has changed.
    pub(in crate::job) fn check_queue_cost(&self, before: &JobQueueRow, after: &JobQueueRow) -> Checked {
        let is_same = before.limit == after.limit && before.settings.cost == after.settings.cost;
        if is_same { Ok(()) } else { self.check_cost_in(after, after.settings.cost) }
    }

    fn check_cost_in(&self, queue: &JobQueueRow, cost: Option<u64>) -> Checked {
        let Some(name) = &queue.limit else { return Ok(()) };
        check_cost(cost, name, self.limit(name).ok_or_else(|| unknown_limit(name))?.settings.max)
    }
}
