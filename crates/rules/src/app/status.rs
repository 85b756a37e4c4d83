//! Reports the app's queues and recent batches.

use std::cmp::Reverse;
use std::time::Duration;

use crate::app::{AppOutcome, AppQueueView, AppView, AppWhy, Consumer, Declaration};
use crate::apply::Step;
use crate::queue::state::QueueState;
use crate::stamp::Stamp;
use crate::state::Core;

/// How long a host can go without a lease call before it counts as absent.
const HOST_ABSENT_AFTER: Duration = Duration::from_secs(5);

impl Core {
    pub(super) fn app_status(&mut self, stamp: &Stamp) -> Step<AppOutcome> {
        let numbers: Vec<_> = self.app.declared.iter().filter_map(|name| self.number_of(name)).collect();
        self.await_ready_heads(&numbers)?;
        let version = self.app.current();
        let queues = numbers.iter().filter_map(|number| {
            Some(self.queue_status(self.queues.get(number)?, &version?.declaration, stamp))
        });
        Ok(AppOutcome::App(Box::new(AppView {
            version: version.map(|row| self.version_view(row)),
            queues: queues.collect(),
            operations: self.app.row.operations_at(stamp.now),
            daily_operations_max: self.app.row.daily_operations_max,
            resets_at: stamp.now.next_midnight(),
        })))
    }

    fn queue_status(&self, queue: &QueueState, declaration: &Declaration, stamp: &Stamp) -> AppQueueView {
        let name = &queue.row.name;
        let consumer = declaration.consumer(name);
        let elsewhere = consumer.and_then(|own| self.queue_named(own.dead_letter_queue.as_deref()?));
        let producers = declaration.producers.iter().filter(|producer| producer.queue == *name);
        let ended = self.app.batches_of(queue.number()).filter(|row| row.ended_at.is_some());
        AppQueueView {
            name: name.clone(),
            bindings: producers.map(|producer| producer.binding.clone()).collect(),
            consumer: consumer.cloned(),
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
            _ if queue.row.paused_at.is_some() => AppWhy::Paused,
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

    pub(crate) fn list_batches(&self, queue: Option<&str>, limit: usize) -> Step<AppOutcome> {
        let mut rows: Vec<_> = match queue {
            Some(name) => self.app.batches_of(self.existing(name)?).collect(),
            None => self.app.batches.values().collect(),
        };
        rows.sort_by_key(|row| Reverse((row.started_at, row.number)));
        Ok(AppOutcome::Batches(rows.into_iter().take(limit).map(|row| self.batch_view(row)).collect()))
    }
}
