//! Records which of a queue's settings each declaration gives to the jobs that are already stored.
//!
//! Invariant: a stored job's setting changes only if its declaration does, so a deploy carries no unrelated PATCH with it.

use serde::{Deserialize, Serialize};

use super::jobs::Inherited;
use super::{Declaration, QueueOptions, Setting, SettingSet};
use crate::id::Sequence;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Revision {
    /// It applies to the jobs before this creation order.
    before: Sequence,
    /// A copy of the queue's values, because an operator's later change must not reach those jobs.
    values: QueueOptions,
    has_default_cap: bool,
}

/// The last revision of each setting, for a queue or one of its tasks. Its JSON is part of the storage format.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Revisions(Vec<Revision>);

impl Revisions {
    fn record(&mut self, settings: SettingSet, queue: &Inherited, before: Sequence) {
        self.forget(settings);
        let values = QueueOptions::of_settings(&queue.settings).only(settings);
        if values != QueueOptions::default() {
            self.0.push(Revision { before, values, has_default_cap: queue.has_default_cap });
        }
    }

    fn forget(&mut self, settings: SettingSet) {
        self.0.retain_mut(|revision| {
            revision.values = revision.values.only(revision.values.given() - settings);
            revision.values != QueueOptions::default()
        });
    }

    /// Applies those that were made since a job was created.
    pub(super) fn apply(&self, created: Sequence, inherited: &mut Inherited) {
        for revision in self.0.iter().filter(|revision| created < revision.before) {
            inherited.settings = revision.values.job.over(&inherited.settings);
            if revision.values.job.retry_delay_max.is_some() {
                inherited.has_default_cap = revision.has_default_cap;
            }
        }
    }
}

impl Inherited {
    /// Returns the settings that follow the changed ones: the default cap depends on the delay.
    fn dependents(&self, changed: SettingSet) -> SettingSet {
        let moves_cap = self.has_default_cap && changed.contains(Setting::RetryDelay);
        SettingSet::of(moves_cap.then_some(Setting::RetryDelayMax))
    }
}

impl Declaration {
    /// Records the `changed` settings of the queue, and those that each task has left to the queue since `old`.
    pub(super) fn revise(&mut self, old: &Self, changed: SettingSet, queue: &Inherited, order: Sequence) {
        let changed = changed | queue.dependents(changed);
        self.changed_at = order;
        self.revisions.record(changed, queue, order);
        let none = QueueOptions::default();
        for (name, task) in &mut self.tasks {
            let before = old.tasks.get(name).map_or(&none, |task| &task.options);
            let altered = before.differences(&task.options);
            let inherited = (altered | queue.dependents(altered)) - task.options.given();
            task.revisions.record(inherited, queue, order);
            task.revisions.forget(changed);
        }
    }
}
