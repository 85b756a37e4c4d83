//! Gives a job the options of its task and its queue. It stores which options are its own, so that the others can follow
//! a declaration until it starts.

use super::task_name::task_name;
use super::{Declaration, QueueOptions, Setting, SettingSet};
use crate::job::limits::TASK_RETRY_DELAY_MAX;
use crate::job::transaction::Job;
use crate::job::{JobOptions, JobQueueRow, JobSettings, NewJob, UpdateJobs};
use crate::outcome::Rejection;
use crate::planted;

/// The settings to which more specific options apply.
pub(super) struct Inherited {
    pub(super) settings: JobSettings,
    /// Whether `retry_delay_max` is only the task default, which never shortens a `retry_delay`.
    pub(super) has_default_cap: bool,
}

impl Inherited {
    pub(super) fn under(&self, options: &JobOptions) -> Self {
        let mut settings = options.over(&self.settings);
        let has_default_cap = self.has_default_cap && options.retry_delay_max.is_none();
        if has_default_cap {
            settings.retry_delay_max = Some(settings.retry_delay.max(TASK_RETRY_DELAY_MAX));
        }
        Self { settings, has_default_cap }
    }
}

impl Declaration {
    pub(super) fn priority(&self) -> Option<i32> {
        self.options.as_ref()?.priority
    }
}

impl JobQueueRow {
    /// Returns the cost that a new job would have.
    pub(in crate::job) fn cost_of(&self, job: &NewJob) -> Option<u64> {
        let of_task =
            || self.declaration.as_ref()?.tasks.get(&task_name(job.data.as_deref()?)?)?.options.job.cost;
        job.options.cost.or_else(of_task).unwrap_or(self.settings.cost)
    }

    pub(super) fn inherited(&self) -> Inherited {
        let has_default_cap = self.declaration.as_ref().is_some_and(|declaration| {
            declaration.has_task_defaults
                && declaration.options.as_ref().is_none_or(|options| options.job.retry_delay_max.is_none())
                && !self.chosen.unwrap_or_default().contains(Setting::RetryDelayMax)
        });
        Inherited { settings: self.settings.clone(), has_default_cap }
    }
}

impl Job {
    fn task_options(&self) -> Option<&QueueOptions> {
        Some(&self.queue.declaration.as_ref()?.tasks.get(self.row.task.as_ref()?)?.options)
    }

    /// Replaces its settings, and its priority if one is given or declared.
    fn inherit(&mut self, queue: &Inherited, own: &QueueOptions) {
        let task = self.task_options();
        let of_task = task.map(|task| queue.under(&task.job));
        let priority =
            own.priority.or_else(|| task?.priority).or_else(|| self.queue.declaration.as_ref()?.priority());
        self.delivery.priority = priority.unwrap_or(self.delivery.priority);
        let row = self.edit();
        row.settings = of_task.as_ref().unwrap_or(queue).under(&own.job).settings;
        row.own = own.given();
        row.aside = None;
    }

    fn all_options(&self) -> QueueOptions {
        QueueOptions {
            priority: Some(self.delivery.priority),
            ..QueueOptions::of_settings(&self.row.settings)
        }
    }

    fn inherit_again(&mut self, queue: &Inherited) {
        let all = self.all_options();
        // A dead letter has the priority of its source.
        if self.row.source.is_none() {
            self.delivery.priority = 0;
        }
        self.inherit(queue, &all.only(self.row.own));
    }

    /// Replaces its task, settings and priority with those of a send.
    pub(in crate::job) fn configure(&mut self, new: &NewJob) {
        let priority = (new.priority != 0 || new.has_zero_priority).then_some(new.priority);
        self.delivery.priority = new.priority;
        self.edit().task = new.data.as_deref().and_then(task_name);
        self.inherit(
            &self.queue.inherited(),
            &QueueOptions { job: new.options.clone(), priority, ..QueueOptions::default() },
        );
        self.edit().declared = new.declared_options.map(|declared| declared & self.row.own);
    }

    /// Gives a redriven job the options of the call that first sent it, and its task's for the rest.
    pub(in crate::job) fn configure_with(&mut self, given: &QueueOptions) {
        self.delivery.priority = 0;
        self.inherit(&self.queue.inherited(), given);
        self.edit().declared = Some(SettingSet::default());
    }

    /// Returns whether its task is declared: by name, or as the only one of its queue.
    pub(in crate::job) fn is_of_declared_task(&self) -> bool {
        let is_only_task = |declared: &Declaration| declared.tasks.is_empty() && declared.options.is_some();
        self.task_options().is_some() || self.queue.declaration.as_deref().is_some_and(is_only_task)
    }

    /// Lets a dead letter keep the options of the call that sent the failed job, if its sender told them from declared ones.
    pub(in crate::job) fn keep_given_options_of(&mut self, failed: &Self) {
        let Some(declared) = failed.row.declared else { return };
        let mut all = failed.all_options();
        all.job.retry_limit = Some(failed.row.original_retry_limit());
        if let Some(source) = &mut self.edit().source {
            source.given = Some(Box::new(all.only(failed.row.own - declared)));
        }
    }

    /// Adds the priority and the cost of a dead letter's update to the options that a redrive keeps.
    fn keep_for_redrive(&mut self, update: &QueueOptions) {
        let settings = update.given() & SettingSet::of([Setting::Priority, Setting::Cost]);
        if let Some(given) = self.edit().source.as_mut().and_then(|source| source.given.as_mut()) {
            **given = given.clone().with(settings, update);
        }
    }

    /// Gives a finished job that is queued again its task's current options, except those that its sender may have given
    /// in the call. It keeps its retry limit, to which a retry adds one.
    pub(in crate::job) fn redeclare(&mut self) {
        if !self.is_of_declared_task() || !self.knows_own_options() {
            return;
        }
        let own = self.row.own;
        self.edit().own =
            (own - self.row.declared.unwrap_or_default()) | SettingSet::of([Setting::RetryLimit]);
        self.inherit_again(&self.queue.inherited());
        self.edit().own = own;
    }

    /// Configures a job that has no options of its own, except perhaps its priority.
    pub(in crate::job) fn configure_as(&mut self, task: Option<Box<str>>, keeps_priority: bool) {
        let priority = keeps_priority.then_some(self.delivery.priority);
        self.edit().task = task;
        self.inherit(&self.queue.inherited(), &QueueOptions { priority, ..QueueOptions::default() });
    }

    /// Returns whether its sender gave its priority.
    pub(in crate::job) fn has_own_priority(&self) -> bool {
        self.row.own.contains(Setting::Priority) || !self.knows_own_options() && self.delivery.priority != 0
    }

    /// Gives a copy the cost that the sender gave to its source. A notification does other work, so it has its own cost.
    pub(in crate::job) fn keep_cost_of(&mut self, source: &Self) {
        if source.row.own.contains(Setting::Cost) {
            self.edit().settings.cost = source.row.settings.cost;
            self.pin(SettingSet::of([Setting::Cost]));
        }
    }

    /// Keeps declarations from changing these settings.
    pub(in crate::job) fn pin(&mut self, settings: SettingSet) {
        self.edit().own = self.row.own | settings;
        self.edit().declared = self.row.declared.map(|declared| declared - settings);
    }

    /// Applies the options and the priority of an update, and the task that its payload names.
    pub(in crate::job) fn reconfigure(&mut self, update: &UpdateJobs) {
        let given = QueueOptions {
            job: update.options.clone(),
            priority: update.priority,
            ..QueueOptions::default()
        };
        let queue = self.queue.inherited();
        let has_default_cap = given.job.retry_delay.is_some()
            && queue.has_default_cap
            && !self.row.own.contains(Setting::RetryDelayMax)
            && self.task_options().is_none_or(|task| task.job.retry_delay_max.is_none());
        let stored = Inherited { settings: self.row.settings.clone(), has_default_cap };
        self.delivery.priority = update.priority.unwrap_or(self.delivery.priority);
        self.edit().settings = stored.under(&given.job).settings;
        self.pin(given.given());
        self.keep_for_redrive(&given);
        self.end_aside();
        let Some(data) = &update.data else { return };
        let before = self.task_options().cloned();
        self.edit().task = data.as_deref().and_then(task_name);
        self.edit().renamed = false;
        if self.task_options() != before.as_ref() && self.follows_declarations() {
            self.inherit_again(&queue);
        }
    }

    /// Notes a corrected payload, unless that would take the job from a declared task or to one.
    pub(in crate::job) fn keep_task(&mut self, data: Option<&str>) -> Result<(), Rejection> {
        let task = data.and_then(task_name);
        if self.row.renamed || task == self.row.task {
            return Ok(());
        }
        if task.iter().chain(&self.row.task).any(|name| self.queue.declares(name)) {
            let own = self.named_task().unwrap_or("which is none");
            let value = task.as_deref().unwrap_or("missing");
            return Err(Rejection::out_of_range("data.task", value, format!("the job's own task, {own}")));
        }
        self.edit().task = task;
        Ok(())
    }

    /// Version 0.4 did not store them. The version that does is also the first to scope steps by queue.
    fn knows_own_options(&self) -> bool {
        self.is_scoped_by_queue()
    }

    /// A job that a worker has released untouched, because it did not know the task, has not started.
    fn follows_declarations(&self) -> bool {
        let has_started =
            self.delivery.delivery_count > 0 || self.row.resumption.is_some() || self.row.retries_added > 0;
        !has_started && self.knows_own_options()
    }

    /// Applies the declarations that were made since it was sent, unless it has started.
    pub(in crate::job) fn catch_up(&mut self) {
        if let Some(declaration) = &self.queue.declaration
            && self.delivery.entered < declaration.changed_at
            && self.follows_declarations()
            && !planted!(BacklogMissesDeclaration)
        {
            let mut inherited = Inherited { settings: self.row.settings.clone(), has_default_cap: false };
            declaration.revisions.apply(self.delivery.entered, &mut inherited);
            if let Some(task) = self.row.task.as_ref().and_then(|name| declaration.tasks.get(name)) {
                task.revisions.apply(self.delivery.entered, &mut inherited);
            }
            self.inherit_again(&inherited);
        }
    }
}
