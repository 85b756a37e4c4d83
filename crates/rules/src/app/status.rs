//! Reports the apps' queues and recent batches.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::app::{AppOutcome, AppQueueView, AppView, AppWhy, Consumer, VersionRow};
use crate::apply::RuleResult;
use crate::queue::state::QueueState;
use crate::stamp::Stamp;
use crate::state::Core;

/// How long a host can go without a lease call before it counts as absent.
const HOST_ABSENT_AFTER: Duration = Duration::from_secs(5);

/// The apps that a status covers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Primary,
    All,
}

impl Core {
    pub(super) fn app_status(&mut self, scope: Scope, stamp: &Stamp) -> RuleResult<AppOutcome> {
        let numbers: Vec<_> = self.queues_in(scope).map(QueueState::number).collect();
        self.await_ready_heads(&numbers)?;
        Ok(self.cached_app_status(scope, stamp))
    }

    pub(super) fn cached_app_status(&self, scope: Scope, stamp: &Stamp) -> AppOutcome {
        let versions = || self.versions_in(scope).map(|row| self.version_view(row));
        AppOutcome::App(Box::new(AppView {
            version: versions().find(|view| !view.row.shared),
            shared: versions().filter(|view| view.row.shared).collect(),
            queues: self.queues_in(scope).map(|queue| self.queue_status(queue, scope, stamp)).collect(),
            operations: self.app.row.operations_at(stamp.now),
            daily_operations_max: self.app.row.daily_operations_max,
            resets_at: stamp.now.next_midnight(),
        }))
    }

    fn versions_in(&self, scope: Scope) -> impl Iterator<Item = &Arc<VersionRow>> {
        self.app.all_current().filter(move |row| scope == Scope::All || !row.shared)
    }

    fn queues_in(&self, scope: Scope) -> impl Iterator<Item = &QueueState> {
        let names: BTreeSet<_> = self.versions_in(scope).flat_map(|row| row.declaration.queues()).collect();
        names.into_iter().filter_map(|name| self.queue_named(name))
    }

    fn queue_status(&self, queue: &QueueState, scope: Scope, stamp: &Stamp) -> AppQueueView {
        let name = &queue.row.name;
        let consumer = self.app.consumer(name);
        let elsewhere = consumer.and_then(|own| self.queue_named(own.dead_letter_queue.as_deref()?));
        let producers = self
            .versions_in(scope)
            .flat_map(|row| &row.declaration.producers)
            .filter(|producer| producer.queue == *name);
        let ended = self.app.batches_of(queue.number()).filter(|row| row.ended_at.is_some());
        AppQueueView {
            name: name.clone(),
            bindings: producers.map(|producer| producer.binding.clone()).collect(),
            consumer: consumer.cloned(),
            consumer_app: self.app.consumed_by.get(name).map(|row| row.declaration.name.clone()),
            counters: queue.counters,
            dead_letters: queue.counters.dead
                + elsewhere.map_or(0, |own| own.counters.ready + own.counters.delayed),
            oldest_ready_at: self.first_visible_at(queue),
            last_batch: ended.max_by_key(|row| (row.ended_at, row.number)).map(|row| self.batch_view(row)),
            why: self.app_why(queue, consumer, stamp),
        }
    }

    fn app_why(&self, queue: &QueueState, consumer: Option<&Consumer>, stamp: &Stamp) -> AppWhy {
        let counters = &queue.counters;
        let has_host = self.jobs.fetches_on(queue.number()).next().is_some()
            || self.jobs.roster.has_connected(queue.number(), stamp.now)
            || queue.polled_at.is_some_and(|at| stamp.now.since(at) < HOST_ABSENT_AFTER);
        match consumer {
            _ if self.is_paused(queue) => AppWhy::Paused,
            _ if counters.ready == 0 && counters.leased > 0 => AppWhy::Delivering,
            _ if counters.ready == 0 && counters.delayed > 0 => AppWhy::AllDelayed,
            _ if counters.ready == 0 => AppWhy::Empty,
            None => AppWhy::NoConsumer,
            Some(own) if queue.room() == 0 || self.is_at_concurrency(queue.number(), own) => {
                AppWhy::ConcurrencyFull
            }
            Some(_) if !has_host => AppWhy::NoHost,
            Some(own) if self.batch_due_at(queue, own).is_some_and(|at| at > stamp.now) => AppWhy::Filling,
            Some(_) => AppWhy::Delivering,
        }
    }

    pub(crate) fn list_batches(&self, queue: Option<&str>, limit: usize) -> RuleResult<AppOutcome> {
        let mut rows: Vec<_> = match queue {
            Some(name) => self.app.batches_of(self.existing(name)?).collect(),
            None => self.app.batches.values().collect(),
        };
        rows.sort_by_key(|row| Reverse((row.started_at, row.number)));
        Ok(AppOutcome::Batches(rows.into_iter().take(limit).map(|row| self.batch_view(row)).collect()))
    }
}
