//! A running trigger: its read options, its target's health and one leasing task per topic.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use millpond_rules::topic::{Reading, TriggerRow, TriggerView};
use tokio::sync::{Notify, Semaphore, watch};
use tokio::task::JoinHandle;

use crate::circuit::Circuit;
use crate::lane;
use crate::pusher::{EnvironmentState, Shared};
use crate::record::{Record, Records, Statistics};
use crate::slots::Owner;

pub(crate) struct Feed {
    pub(crate) environment: Arc<EnvironmentState>,
    pub(crate) runtime: Arc<TriggerRuntime>,
    pub(crate) owner: Owner,
    view: TriggerView,
    lanes: Mutex<HashMap<Box<str>, JoinHandle<()>>>,
    stopped: watch::Sender<bool>,
}

/// The state of a trigger that survives a change of its read options.
pub(crate) struct TriggerRuntime {
    /// Permits that limit the trigger's pushes in flight.
    pub(crate) calls: Arc<Semaphore>,
    pub(crate) circuit: Mutex<Circuit>,
    /// Held while reporting the target's health to the core.
    pub(crate) reporting: tokio::sync::Mutex<()>,
    /// Notified when the target's health changes.
    pub(crate) health_changed: Notify,
    records: Mutex<Records>,
    calls_max: usize,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl TriggerRuntime {
    pub(crate) fn new(calls: usize) -> Self {
        Self {
            calls: Arc::new(Semaphore::new(calls)),
            circuit: Mutex::default(),
            reporting: tokio::sync::Mutex::default(),
            health_changed: Notify::new(),
            records: Mutex::default(),
            calls_max: calls,
        }
    }

    pub(crate) fn circuit(&self) -> MutexGuard<'_, Circuit> {
        lock(&self.circuit)
    }

    pub(crate) fn record(&self, record: Record) {
        lock(&self.records).add(record);
    }

    pub(crate) fn statistics(&self) -> Statistics {
        let in_flight = self.calls_max.saturating_sub(self.calls.available_permits());
        lock(&self.records).statistics(in_flight)
    }
}

impl Feed {
    pub(crate) fn new(
        environment: Arc<EnvironmentState>,
        view: &TriggerView,
        runtime: Arc<TriggerRuntime>,
    ) -> Self {
        let view = TriggerView { trouble: None, ..view.clone() };
        let owner = Owner { environment: environment.name().into(), trigger: view.trigger.uid };
        Self {
            environment,
            runtime,
            owner,
            view,
            lanes: Mutex::default(),
            stopped: watch::Sender::new(false),
        }
    }

    pub(crate) fn trigger(&self) -> &TriggerRow {
        &self.view.trigger
    }

    /// Returns whether this feed was built from the same trigger and read options as `view`.
    pub(crate) fn is_built_from(&self, view: &TriggerView) -> bool {
        self.view.trigger == view.trigger && self.view.current == view.current
    }

    /// Returns the options that select which of the group's messages it leases.
    pub(crate) fn reading(&self) -> Reading {
        let partition = self.view.trigger.deployment.clone();
        Reading { partition, unpinned: self.view.current, pushes: true, ..Reading::default() }
    }

    /// Starts the lease loop for a topic, unless it is already running.
    pub(crate) fn begin(self: &Arc<Self>, shared: &Arc<Shared>, topic: &str) {
        if self.is_stopped() {
            return;
        }
        let mut lanes = lock(&self.lanes);
        if lanes.get(topic).is_none_or(JoinHandle::is_finished) {
            let lane = lane::run(Arc::clone(shared), Arc::clone(self), topic.into());
            let (feed, ended) = (Arc::clone(self), Box::<str>::from(topic));
            let lane = async move {
                lane.await;
                // A loop that ends because its topic was deleted removes its own entry.
                lock(&feed.lanes).remove(&ended);
            };
            lanes.insert(topic.into(), tokio::spawn(lane));
        }
    }

    /// Starts the lease loop for a topic, replacing any existing one.
    pub(crate) async fn restart(self: &Arc<Self>, shared: &Arc<Shared>, topic: &str) {
        let old = lock(&self.lanes).remove(topic);
        if let Some(lane) = old {
            lane.abort();
            // The task was aborted, so a cancellation error is expected.
            let _ = lane.await;
        }
        self.begin(shared, topic);
    }

    /// Stops leasing. Pushes in flight continue.
    pub(crate) async fn stop(&self) {
        self.stopped.send_replace(true);
        let lanes: Vec<_> = lock(&self.lanes).drain().map(|(_, lane)| lane).collect();
        lanes.iter().for_each(JoinHandle::abort);
        for lane in lanes {
            // The task was aborted, so a cancellation error is expected.
            let _ = lane.await;
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        *self.stopped.borrow()
    }

    /// Waits until the feed is stopped.
    pub(crate) async fn until_stopped(&self) {
        // This cannot fail, because `self` owns the sender.
        let _ = self.stopped.subscribe().wait_for(|stopped| *stopped).await;
    }
}
