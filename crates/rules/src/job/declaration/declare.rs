//! The command that declares queues and tasks. It plans every queue before it stores any, and writes only what changes.

use std::collections::{BTreeMap, BTreeSet};

use super::limits::{LimitPlans, override_warning};
use super::renewal::{Declarer, OPTIONS};
use super::sources::{ANNOTATION, Configured, Sources};
use super::{Declaration, QueueOptions, SettingSet};
use crate::apply::RuleResult;
use crate::command::WaiterId;
use crate::id::QueueNumber;
use crate::job::limits::{JOBS_MAX, NAME_BYTES_MAX, TASKS_DECLARED_MAX, TASKS_KEPT_MAX, WORKFLOWS_MAX};
use crate::job::request::check::{check_queue_name, check_text};
use crate::job::worker::WorkerId;
use crate::job::{JobOptions, JobOutcome, JobQueueRow, LimitChange};
use crate::outcome::Rejection;
use crate::queue::create::check_range;
use crate::stamp::Stamp;
use crate::state::Core;

/// The effect of a declaration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DeclareMode {
    /// Creates missing queues, and changes none.
    Ensure,
    /// Creates and changes queues.
    Apply,
    /// Changes only what no living worker has declared, and creates nothing.
    Renew,
}

/// Arguments of [`crate::JobCommand::Declare`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Declare {
    /// The worker.
    pub worker: Option<WorkerId>,
    /// Its effect.
    pub mode: DeclareMode,
    /// The queues; at most 1,000, each once.
    pub queues: Vec<QueueDeclaration>,
    /// The named limits; at most 1,000, each once.
    pub limits: Vec<(Box<str>, LimitChange)>,
}

/// What a client declares for one queue.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct QueueDeclaration {
    /// The queue's name.
    pub queue: Box<str>,
    /// Its options. Without them the stored ones stay, unless they came with one of these tasks.
    pub options: Option<QueueOptions>,
    /// The job options and priority of up to 2,000 tasks.
    pub tasks: BTreeMap<Box<str>, QueueOptions>,
    /// Whether an existing queue keeps its defaults, instead of moving to those of tasks.
    pub keep_defaults: bool,
    /// The names of up to 2,000 workflows. One that is not among `tasks` has the queue's remaining jobs.
    pub workflows: BTreeSet<Box<str>>,
    /// The one of `tasks` that takes every job's payload as it is. It is listed under the queue's name.
    pub handler: Option<Box<str>>,
    /// Whether its `tasks` belong to other queues, and so are listed only for a request that names this one.
    pub is_unlisted: bool,
}

/// The result of declaring one queue.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Declared {
    /// The queue's name.
    pub queue: Box<str>,
    /// Whether it was created.
    pub created: bool,
    /// Whether it existed and was changed.
    pub changed: bool,
    /// What is not as declared.
    pub warnings: Vec<String>,
    /// The values of the overrides that it has removed, and the values that replace them.
    pub replaced: (QueueOptions, QueueOptions),
}

struct Plan<'a> {
    queue: Configured,
    /// The parts that are as the caller has declared them.
    parts: Vec<&'a str>,
    replaced: (QueueOptions, QueueOptions),
}

impl QueueDeclaration {
    fn job_options(&self) -> impl Iterator<Item = &JobOptions> {
        self.options.iter().chain(self.tasks.values()).map(|options| &options.job)
    }

    /// Iterates over the queues that receive copies of its jobs, each with its field.
    fn links(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let fields = self
            .job_options()
            .flat_map(|job| [("dead_letter", &job.dead_letter), ("on_complete", &job.on_complete)]);
        let failures =
            self.job_options().filter_map(|job| Some(("on_failure", job.other_failure_queue(&self.queue)?)));
        fields.filter_map(|(field, name)| Some((field, name.as_ref()?.as_deref()?))).chain(failures)
    }

    /// Adds the queue's name to an error, because a request has many.
    fn explain(&self, mut rejection: Rejection) -> Rejection {
        let queue = format!("the queue {}", self.queue);
        if let Rejection::OutOfRange { limit, .. } = &mut rejection
            && !limit.contains(&queue)
        {
            *limit = format!("{limit} (in {queue})");
        }
        rejection
    }
}

impl Core {
    pub(in crate::job) fn declare_queues(
        &mut self,
        call: WaiterId,
        declare: &Declare,
        stamp: &Stamp,
    ) -> RuleResult<JobOutcome> {
        self.check_new_workflows(call, declare, stamp)?;
        let linked = self.check_declare(declare)?;
        let caller = Declarer {
            worker: declare.worker.filter(|_| declare.mode != DeclareMode::Ensure),
            at: stamp.now,
        };
        let limits = self.plan_limits(declare, caller)?;
        let named = declare.queues.iter().map(|queue| (queue, declare.mode));
        let mut plans = Vec::new();
        for (queue, mode) in named.chain(linked.iter().map(|queue| (queue, DeclareMode::Ensure))) {
            let plan = match self.plan_declaration(queue, mode, caller, &limits) {
                // One queue must not keep the others from being renewed.
                Err(_) if mode == DeclareMode::Renew => None,
                planned => planned.map_err(|rejection| queue.explain(rejection))?,
            };
            plans.push((&*queue.queue, plan));
        }
        let new =
            plans.iter().filter(|(name, plan)| plan.is_some() && self.number_of(name).is_none()).count();
        if new > self.settings.queues.saturating_sub(self.names.len()) {
            return Err(Rejection::QueueLimit { what: "queues", limit: self.settings.queues }.into());
        }
        let mut results: Vec<_> =
            plans.into_iter().map(|(name, plan)| self.store_plan(name, plan, caller, stamp)).collect();
        // This edits the rows of queues, which their plans would overwrite.
        self.store_limits(limits, declare.mode, caller);
        for queue in &declare.queues {
            self.record_standing(queue, declare.mode, caller);
        }
        for result in results.iter().filter(|result| result.created) {
            self.restore_declarations(&result.queue, stamp);
        }
        results.truncate(declare.queues.len());
        Ok(JobOutcome::Declared(results))
    }

    /// Renews a recreated queue for its living workers, because one may start a job before its own next renewal.
    pub(in crate::job) fn restore_declarations(&mut self, name: &str, stamp: &Stamp) {
        let living: Vec<_> = self
            .jobs
            .standing
            .of(name)
            .filter(|(_, last)| self.is_declarer_alive(*last, stamp.now))
            .cloned()
            .collect();
        for (wanted, last) in living {
            let caller = Declarer { at: stamp.now, ..last };
            let plan =
                self.plan_declaration(&wanted, DeclareMode::Renew, caller, &LimitPlans::new()).ok().flatten();
            self.store_plan(name, plan, caller, stamp);
        }
    }

    /// Returns the linked queues to ensure as well.
    fn check_declare(&self, declare: &Declare) -> Result<Vec<QueueDeclaration>, Rejection> {
        check_range("queues", declare.queues.len(), 0, JOBS_MAX)?;
        let mut names = BTreeSet::new();
        for queue in &declare.queues {
            if !names.insert(&*queue.queue) {
                return Err(Rejection::out_of_range(
                    "queues",
                    format!("{} twice", queue.queue),
                    "each queue once",
                ));
            }
            self.check_queue_declaration(queue).map_err(|rejection| queue.explain(rejection))?;
        }
        let links = declare.queues.iter().flat_map(QueueDeclaration::links);
        let others = links.filter(|(_, name)| declare.mode != DeclareMode::Renew && names.insert(*name));
        Ok(others
            .map(|(_, name)| QueueDeclaration { queue: name.into(), ..QueueDeclaration::default() })
            .collect())
    }

    fn check_queue_declaration(&self, queue: &QueueDeclaration) -> Result<(), Rejection> {
        check_range("tasks", queue.tasks.len(), 0, TASKS_DECLARED_MAX)?;
        queue.tasks.keys().try_for_each(|name| check_text("tasks", Some(name), NAME_BYTES_MAX))?;
        check_range("workflows", queue.workflows.len(), 0, WORKFLOWS_MAX)?;
        queue.workflows.iter().try_for_each(|name| check_text("workflows", Some(name), NAME_BYTES_MAX))?;
        if let Some(name) = queue.handler.as_ref().filter(|name| !queue.tasks.contains_key(*name)) {
            return Err(Rejection::out_of_range("handler", name, "a name in tasks"));
        }
        if let Some((field, name)) = queue.links().find(|(_, name)| **name == *queue.queue) {
            return Err(Rejection::out_of_range(field, name, "another job queue"));
        }
        queue.job_options().try_for_each(|job| {
            self.check_job_options(
                &queue.queue,
                &JobOptions { dead_letter: None, on_complete: None, on_failure: None, ..job.clone() },
            )
        })
    }

    /// Returns `None` if the mode leaves the queue alone.
    fn plan_declaration<'a>(
        &self,
        wanted: &'a QueueDeclaration,
        mode: DeclareMode,
        caller: Declarer,
        limits: &LimitPlans<'_>,
    ) -> Result<Option<Plan<'a>>, Rejection> {
        let name = &*wanted.queue;
        check_queue_name(name)?;
        let stored = self.number_of(name).map(|_| self.job_queue(name)).transpose()?;
        let blank = self.blank_job_queue();
        let before = match (stored, mode) {
            (Some(_), DeclareMode::Ensure) | (None, DeclareMode::Renew) => return Ok(None),
            (Some(row), _) => &**row,
            (None, _) => &blank,
        };
        let mut sources = Sources::of(before, self.concurrency_of(before));
        if wanted.keep_defaults && stored.is_some() {
            sources.keep_defaults();
        } else {
            sources.use_task_defaults();
        }
        let overrides = sources.overrides();
        let has_workers_options = sources.declaration.has_had_worker && sources.declaration.options.is_some();
        let parts = self.merge_declaration(before.queue, &mut sources, wanted, mode, caller);
        self.forget_old_tasks(before.queue, &mut sources.declaration, wanted);
        let required: SettingSet = wanted
            .options
            .as_ref()
            .filter(|_| mode != DeclareMode::Renew)
            .map(QueueOptions::given)
            .unwrap_or_default();
        if mode == DeclareMode::Renew && !has_workers_options {
            sources.keep(overrides);
            sources.keep_conflicting_kind();
        } else if mode == DeclareMode::Renew || self.is_running(wanted, caller.at) {
            sources.keep(overrides - SettingSet::KIND);
        } else if !sources.declaration.has_had_worker {
            // The options that it omits were only a sender's.
            sources.keep(overrides - required);
        }
        let hidden = sources.overrides() & required;
        let omitted = (sources.overrides() - overrides - sources.declared().given()) & SettingSet::KIND;
        let mut queue = self.configured(name, before, sources, required)?;
        self.check_declared_limit(wanted, &queue.row, limits)?;
        queue.warnings.extend(override_warning(&queue.row, limits).filter(|_| mode == DeclareMode::Apply));
        queue.warnings.extend(hidden.iter().map(|setting| {
            format!("an operator has overridden {} of the queue {name}, so its declared value is not in effect until the override is reset", setting.word())
        }));
        queue.warnings.extend(omitted.iter().map(|setting| {
            format!("{} of the queue {name} is not declared, so it stays as it is. To change it, declare another value", setting.word())
        }));
        if let Some(declaration) = &mut queue.row.declaration {
            declaration.has_had_worker |= mode != DeclareMode::Ensure;
            if mode == DeclareMode::Apply {
                declaration.note_kinds(wanted);
            }
        }
        if parts.contains(&OPTIONS) {
            queue.row.annotations.remove(ANNOTATION);
        }
        self.update_backlog(before, &mut queue.row);
        let old = QueueOptions::of_queue(before, self.concurrency_of(before));
        let new = QueueOptions::of_queue(&queue.row, queue.concurrency_max);
        let lost = overrides & old.differences(&new);
        Ok(Some(Plan { queue, parts, replaced: (old.only(lost), new.only(lost)) }))
    }

    /// Returns the parts that are now as wanted.
    fn merge_declaration<'a>(
        &self,
        queue: QueueNumber,
        sources: &mut Sources,
        wanted: &'a QueueDeclaration,
        mode: DeclareMode,
        caller: Declarer,
    ) -> Vec<&'a str> {
        let accepts = |part: &str, old: Option<&QueueOptions>, new: Option<&QueueOptions>| {
            mode != DeclareMode::Renew || old == new || !self.is_upheld(queue, part, old.is_some(), caller)
        };
        let declaration = &mut sources.declaration;
        let mut parts = Vec::new();
        for (name, options) in &wanted.tasks {
            if accepts(name, declaration.tasks.get(name).map(|task| &task.options), Some(options)) {
                declaration.tasks.entry(name.clone()).or_default().options = options.clone();
                parts.push(&**name);
            }
        }
        let owns_queue = wanted.options.is_some()
            || wanted
                .tasks
                .keys()
                .any(|name| declaration.tasks.get(name).is_some_and(|task| task.owns_queue));
        if owns_queue && accepts(OPTIONS, declaration.options.as_ref(), wanted.options.as_ref()) {
            let is_same = declaration.options == wanted.options;
            for (name, task) in &mut declaration.tasks {
                task.owns_queue = wanted.tasks.contains_key(name) || is_same && task.owns_queue;
            }
            sources.declare(wanted.options.clone());
            parts.push(OPTIONS);
        }
        parts
    }

    /// Makes room by removing the tasks that have not been declared for the longest.
    fn forget_old_tasks(&self, queue: QueueNumber, declaration: &mut Declaration, wanted: &QueueDeclaration) {
        let Some(excess) = declaration.tasks.len().checked_sub(TASKS_KEPT_MAX) else { return };
        let others = declaration.tasks.keys().filter(|name| !wanted.tasks.contains_key(*name));
        let by_age: BTreeSet<_> = others
            .map(|name| (self.jobs.declarers.get(queue, name).map(|last| last.at), name.clone()))
            .collect();
        for (_, name) in by_age.iter().take(excess) {
            declaration.tasks.remove(name);
        }
    }

    fn store_plan(
        &mut self,
        name: &str,
        plan: Option<Plan<'_>>,
        caller: Declarer,
        stamp: &Stamp,
    ) -> Declared {
        let Some(Plan { queue: Configured { row, concurrency_max, warnings }, parts, replaced }) = plan
        else {
            return Declared { queue: name.into(), ..Declared::default() };
        };
        let stored = self.job_queue(name).ok();
        let created = stored.is_none();
        let changed = stored.is_some_and(|old| **old != row || self.concurrency_of(old) != concurrency_max);
        let number = if created { self.environment.next_queue } else { row.queue };
        let is_stored =
            |task: &str| row.declaration.as_ref().is_some_and(|declared| declared.tasks.contains_key(task));
        self.jobs.declarers.record(number, &parts, caller, is_stored);
        if created {
            self.add_job_queue(name, JobQueueRow { queue: number, ..row }, concurrency_max, stamp);
        } else if changed {
            self.revise_job_queue(row, concurrency_max, stamp);
        }
        Declared { queue: name.into(), created, changed, warnings, replaced }
    }
}
