//! Decides each setting of a queue: an operator's value hides a declared one, which hides the default.
//!
//! Invariant: an operator's value stays until it is reset, or the declaration of that setting changes.

use super::backlog::Kind;
use super::jobs::Inherited;
use super::{Declaration, QueueOptions, Setting, SettingSet};
use crate::job::limits::{
    TASK_HEARTBEAT, TASK_RETRY_DELAY, TASK_RETRY_DELAY_MAX, TASK_RETRY_LIMIT, WARNING_SIZE_DEFAULT,
};
use crate::job::{JobQueueChange, JobQueueRow, JobQueueView, JobSettings, Policy, Span};
use crate::outcome::Rejection;
use crate::state::Core;

/// Lists the options that the TypeScript SDK of version 0.4 has declared, in camel case.
pub(super) const ANNOTATION: &str = "typescript-task-options";

fn annotated(row: &JobQueueRow) -> Option<SettingSet> {
    let setting = |name: &str| {
        let name = name.trim_end_matches("Ms");
        Setting::ALL
            .iter()
            .copied()
            .find(|setting| setting.word().replace('_', "").eq_ignore_ascii_case(name))
    };
    Some(SettingSet::of(row.annotations.get(ANNOTATION)?.split(' ').filter_map(setting)))
}

/// Returns the settings that an operator may have chosen in a queue of version 0.4: all but its missing safeguards.
fn possibly_chosen(row: &JobQueueRow, current: &QueueOptions) -> SettingSet {
    if annotated(row).is_some() {
        return current.given();
    }
    let backoff = [Setting::RetryDelay, Setting::RetryBackoff, Setting::RetryDelayMax];
    let backoff = backoff.into_iter().filter(|_| row.settings.retry_delay == Span::ZERO);
    let changed = current.differences(&QueueOptions::of_settings(&JobSettings::default()));
    current.given() - (SettingSet::of(backoff.chain([Setting::Heartbeat])) - changed)
}

/// Returns the settings whose declared value or default has changed, unless an override hides that.
pub(super) fn redeclared(before: &JobQueueRow, after: &JobQueueRow) -> SettingSet {
    let [old, new] = [before, after].map(|row| Sources::of(row, None));
    let changed = old.declared().differences(&new.declared())
        | old.defaults().differences(&new.defaults())
        | old.current.differences(&new.current);
    changed - new.overrides()
}

/// A queue's settings and where they come from, while a command changes them.
pub(super) struct Sources {
    pub(super) declaration: Declaration,
    /// The settings whose `current` value is an operator's.
    chosen: SettingSet,
    current: QueueOptions,
}

/// A queue as it is to be stored.
pub(in crate::job) struct Configured {
    pub(in crate::job) row: JobQueueRow,
    pub(in crate::job) concurrency_max: Option<u32>,
    pub(super) warnings: Vec<String>,
}

impl Sources {
    pub(super) fn of(row: &JobQueueRow, concurrency_max: Option<u32>) -> Self {
        let current = QueueOptions::of_queue(row, concurrency_max);
        let mut sources = Self {
            declaration: row.declaration.as_deref().cloned().unwrap_or_default(),
            chosen: row.chosen.unwrap_or_else(|| possibly_chosen(row, &current)),
            current,
        };
        if let Some(names) = annotated(row).filter(|_| row.declaration.is_none()) {
            sources.use_task_defaults();
            sources.declare(Some(sources.current.only(names)));
        }
        sources
    }

    /// Older SDKs create queues with the task defaults, so those values do not count as chosen.
    pub(super) fn use_task_defaults(&mut self) {
        if !self.declaration.has_task_defaults {
            self.declaration.has_task_defaults = true;
            self.chosen = self.chosen & self.current.differences(&self.defaults());
        }
    }

    /// Recognises a queue that an older SDK has created, without changing a setting.
    pub(super) fn keep_defaults(&mut self) {
        let job = &self.current.job;
        let has_them = job.heartbeat == Some(Some(TASK_HEARTBEAT))
            && job.retry_delay_max == Some(Some(TASK_RETRY_DELAY_MAX));
        if has_them && !self.declaration.has_task_defaults {
            self.chosen = self.chosen | (self.current.given() - self.declared().given());
            self.use_task_defaults();
        }
    }

    pub(super) fn declared(&self) -> QueueOptions {
        self.declaration.options.clone().unwrap_or_default()
    }

    /// Omitting the policy or fairness makes it an override, because senders and other workers may rely on it.
    pub(super) fn declare(&mut self, options: Option<QueueOptions>) {
        let before = self.declared();
        self.declaration.options = options;
        let omitted = (before.given() - self.declared().given()) & SettingSet::KIND;
        self.chosen = self.chosen - before.differences(&self.declared());
        self.keep(omitted & self.current.differences(&self.defaults()));
    }

    /// Makes the current values of these settings an operator's.
    pub(super) fn keep(&mut self, settings: SettingSet) {
        self.chosen = self.chosen | settings;
    }

    /// Keeps both the policy and fairness, if an operator's value of one excludes the declared value of the other.
    pub(super) fn keep_conflicting_kind(&mut self) {
        let values = self.resolve(self.chosen);
        let is_chosen = self.chosen & SettingSet::KIND != SettingSet::default();
        if is_chosen && values.fair == Some(true) && values.policy != Some(Policy::Standard) {
            self.keep(SettingSet::KIND | SettingSet::of([Setting::TierWeights]));
        }
    }

    fn defaults(&self) -> QueueOptions {
        let mut row = JobQueueRow::default();
        if self.declaration.has_task_defaults {
            row.settings.retry_limit = TASK_RETRY_LIMIT;
            row.settings.retry_delay = TASK_RETRY_DELAY;
            row.settings.retry_backoff = true;
            row.settings.retry_delay_max = Some(TASK_RETRY_DELAY_MAX);
            row.settings.heartbeat = Some(TASK_HEARTBEAT);
        }
        // This means the same as 0.
        row.warning_size =
            self.current.warning_size.filter(|size| *size == WARNING_SIZE_DEFAULT).unwrap_or_default();
        QueueOptions::of_queue(&row, None)
    }

    /// Returns every setting, if an operator had chosen these.
    fn resolve(&self, chosen: SettingSet) -> QueueOptions {
        let given = self.declared().with(chosen, &self.current);
        let defaults = self.defaults();
        let inherited = Inherited {
            settings: defaults.job.over(&JobSettings::default()),
            has_default_cap: self.declaration.has_task_defaults,
        };
        let job = QueueOptions::of_settings(&inherited.under(&given.job).settings).job;
        QueueOptions { job, ..defaults.with(given.given(), &given) }
    }

    /// Returns the settings that would differ without their operator's value.
    pub(super) fn overrides(&self) -> SettingSet {
        SettingSet::of(self.chosen.iter().filter(|setting| {
            self.resolve(self.chosen - SettingSet::of([*setting]))
                .differences(&self.current)
                .contains(*setting)
        }))
    }
}

impl JobQueueView {
    /// Returns the settings in which an operator overrides the declaration or its defaults.
    #[must_use]
    pub fn overrides(&self) -> SettingSet {
        Sources::of(&self.row, self.queue.queue.spec.concurrency_max).overrides()
    }
}

impl Core {
    pub(super) fn concurrency_of(&self, row: &JobQueueRow) -> Option<u32> {
        self.queues.get(&row.queue)?.row.spec.concurrency_max
    }

    /// Returns a queue after an ordinary creation or update.
    pub(in crate::job) fn operated(
        &self,
        name: &str,
        before: &JobQueueRow,
        change: &JobQueueChange,
    ) -> Result<Configured, Rejection> {
        let mut row = self.changed(name, before, change)?;
        let concurrency_max = change.concurrency_max.unwrap_or(self.concurrency_of(before));
        let mut given = QueueOptions::of_change(change).given() - SettingSet::of([Setting::Fair]);
        if let Some(setting) = (given & change.reset).iter().next() {
            return Err(Rejection::out_of_range(
                "reset",
                setting.word(),
                "settings that the request does not set",
            ));
        }
        if self.number_of(name).is_none() {
            let policy = (row.policy != Policy::Standard).then_some(Setting::Policy);
            given = given | SettingSet::of(policy.into_iter().chain(row.fair.then_some(Setting::Fair)));
        }
        let mut sources = Sources::of(before, self.concurrency_of(before));
        sources.current = QueueOptions::of_queue(&row, concurrency_max);
        if let Some(names) = annotated(&row).filter(|_| change.annotations.is_some()) {
            sources.use_task_defaults();
            let kept = sources.declared().only(names - given);
            sources.declare(Some(sources.current.only(names).with(kept.given(), &kept)));
            // The request's values must not replace an operator's, and the others are defaults that it restores.
            let earlier = QueueOptions::of_queue(before, self.concurrency_of(before));
            given = (given - names) & sources.current.differences(&sources.defaults());
            sources.current = sources.current.with(sources.chosen - given, &earlier);
        }
        sources.chosen = (sources.chosen | given) - change.reset;
        let is_declared = before.declaration.is_some() || sources.declaration.has_task_defaults;
        if is_declared {
            sources.chosen = sources.chosen - (given - sources.overrides());
        } else if change.reset == SettingSet::default() {
            row.chosen = Some(sources.chosen);
            return Ok(Configured { row, concurrency_max, warnings: Vec::new() });
        }
        let mut configured = self.configured(name, &row, sources, change.reset)?;
        if !is_declared {
            configured.row.declaration = None;
        } else if change.annotations.is_some() {
            self.update_backlog(before, &mut configured.row);
        }
        Ok(configured)
    }

    /// Returns a queue with the settings that follow from its sources. If its policy or fairness cannot change now, that
    /// is an error for a `required` setting, and otherwise a warning.
    pub(super) fn configured(
        &self,
        name: &str,
        before: &JobQueueRow,
        sources: Sources,
        required: SettingSet,
    ) -> Result<Configured, Rejection> {
        let mut values = sources.resolve(sources.chosen);
        let kind = Kind { policy: values.policy.unwrap_or_default(), fair: values.fair.unwrap_or_default() };
        if !kind.fair && sources.chosen.contains(Setting::TierWeights) {
            values.tier_weights = Some(Default::default());
        }
        let converted = JobQueueRow { policy: kind.policy, fair: kind.fair, ..before.clone() };
        let mut row = JobQueueRow {
            policy: before.policy,
            fair: before.fair,
            settings: values.job.over(&before.settings),
            chosen: Some(sources.chosen),
            declaration: Some(Box::new(sources.declaration)),
            ..self.changed(name, &converted, &values.to_limits())?
        };
        let warnings = self.convert(name, &mut row, kind, required)?.into_iter().collect();
        Ok(Configured { row, concurrency_max: values.concurrency_max.flatten(), warnings })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the settings of a queue of version 0.4 after a worker has declared no options.
    fn first_declared(row: &JobQueueRow) -> JobSettings {
        let mut sources = Sources::of(row, None);
        assert_eq!(sources.resolve(sources.chosen), sources.current);
        sources.use_task_defaults();
        sources.declare(Some(QueueOptions::default()));
        sources.resolve(sources.chosen).job.over(&row.settings)
    }

    #[test]
    fn an_older_queue_gains_its_missing_safeguards_and_keeps_the_rest() {
        let mut row = JobQueueRow::default();
        let bare = first_declared(&row);
        assert_eq!((bare.retry_limit, bare.retry_backoff, bare.heartbeat), (2, true, Some(TASK_HEARTBEAT)));
        row.settings.retry_delay = Span::seconds(5);
        row.settings.heartbeat = Some(Span::seconds(5));
        assert_eq!(first_declared(&row), row.settings);
    }

    #[test]
    fn an_older_queue_loses_only_the_options_that_its_annotation_names() {
        let mut row = JobQueueRow::default();
        row.annotations.insert(ANNOTATION.into(), "retryLimit expireInMs".into());
        row.settings.expire_in = Span::seconds(5);
        assert_eq!(
            first_declared(&row),
            JobSettings { retry_limit: TASK_RETRY_LIMIT, ..JobSettings::default() }
        );
    }
}
