//! Catalogue operations for environments that are not open. They may block on the database, so they run on a
//! dedicated thread instead of the caller's.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};

use crossbeam_channel::{Sender, unbounded};
use millpond_store::{StoreError, StoreFactory};
use tokio::sync::oneshot;

use crate::EngineError;
use crate::driver::{Shared, Slot, lock, unavailable};
use crate::environment::PushNotice;

type Question = Box<dyn FnOnce(&dyn StoreFactory) + Send>;

/// The catalogue thread and a cache of its results.
pub(crate) struct Catalogue {
    questions: Sender<Question>,
    /// Locked after `Shared::slots`, where both are needed.
    known: Mutex<Known>,
}

/// The environments that are known to exist.
#[derive(Default)]
struct Known {
    names: HashSet<Box<str>>,
    deletions: u64,
}

impl Catalogue {
    /// Starts the thread, which exits when the returned value is dropped.
    pub(crate) fn start(factory: &Arc<dyn StoreFactory>) -> Self {
        let (questions, asked) = unbounded::<Question>();
        let factory = Arc::clone(factory);
        super::pools::start("catalogue", move || {
            for question in &asked {
                question(factory.as_ref());
            }
        });
        Self { questions, known: Mutex::default() }
    }

    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        question: impl FnOnce(&dyn StoreFactory) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, EngineError> {
        let (sender, receiver) = oneshot::channel();
        let question = Box::new(move |factory: &dyn StoreFactory| drop(sender.send(question(factory))));
        if self.questions.send(question).is_err() {
            return Err(EngineError::ShuttingDown);
        }
        let answer = receiver.await.map_err(|_| EngineError::ShuttingDown)?;
        answer.map_err(|error| unavailable(&error))
    }
}

impl Shared {
    /// Returns the slot of an existing environment.
    pub(crate) async fn slot(self: &Arc<Self>, environment: &str) -> Result<Arc<Slot>, EngineError> {
        loop {
            let deletions = match self.cached_slot(environment) {
                Ok(slot) => return Ok(slot),
                Err(deletions) => deletions,
            };
            let name = environment.to_owned();
            let exists = self.catalogue.ask(move |factory| factory.has_environment(&name)).await?;
            self.note(environment, exists, deletions)?;
        }
    }

    /// The blocking variant of [`Self::slot`].
    pub(crate) fn slot_blocking(self: &Arc<Self>, environment: &str) -> Result<Arc<Slot>, EngineError> {
        loop {
            let deletions = match self.cached_slot(environment) {
                Ok(slot) => return Ok(slot),
                Err(deletions) => deletions,
            };
            let exists = self.factory.has_environment(environment).map_err(|error| unavailable(&error))?;
            self.note(environment, exists, deletions)?;
        }
    }

    /// Returns the slot of an environment that is known to exist, or else the current number of deletions.
    fn cached_slot(self: &Arc<Self>, environment: &str) -> Result<Arc<Slot>, u64> {
        let mut slots = lock(&self.slots);
        if let Some(slot) = slots.get(environment) {
            return Ok(Arc::clone(slot));
        }
        let known = lock(&self.catalogue.known);
        if !known.names.contains(environment) {
            return Err(known.deletions);
        }
        let slot = Arc::new(Slot::new(environment, Arc::downgrade(self)));
        slots.insert(environment.into(), Arc::clone(&slot));
        Ok(slot)
    }

    /// Caches the result of a lookup, unless a deletion since its start may have outdated it.
    fn note(&self, environment: &str, exists: bool, deletions: u64) -> Result<(), EngineError> {
        if !exists {
            return Err(EngineError::EnvironmentNotFound(environment.to_owned()));
        }
        let mut known = lock(&self.catalogue.known);
        if known.deletions == deletions {
            known.names.insert(environment.into());
        }
        Ok(())
    }

    /// Forgets that an environment exists, after another server has deleted it.
    pub(super) fn forget_deleted(&self, environment: &str) {
        let mut known = lock(&self.catalogue.known);
        known.deletions += 1;
        known.names.remove(environment);
        drop(known);
        self.closed.forget(environment);
    }

    pub(crate) async fn create_environment(&self, environment: &str) -> Result<bool, EngineError> {
        if self.is_closing() {
            return Err(EngineError::ShuttingDown);
        }
        let deletions = lock(&self.catalogue.known).deletions;
        let name = environment.to_owned();
        let is_new = self.catalogue.ask(move |factory| factory.create_environment(&name)).await?;
        self.note(environment, true, deletions)?;
        Ok(is_new)
    }

    /// Closes and deletes an environment on a thread of its own, which finishes even if the caller goes away.
    pub(crate) async fn delete_environment(
        self: &Arc<Self>,
        environment: &str,
        force: bool,
    ) -> Result<bool, EngineError> {
        if self.is_closing() {
            return Err(EngineError::ShuttingDown);
        }
        let slot = self.slot(environment).await?;
        if !slot.mark_deleted() {
            return Err(EngineError::EnvironmentNotFound(environment.to_owned()));
        }
        let (sender, receiver) = oneshot::channel();
        let shared = Arc::clone(self);
        super::pools::start("delete", move || drop(sender.send(shared.close_and_delete(&slot, force))));
        receiver.await.unwrap_or(Err(EngineError::ShuttingDown))
    }

    fn close_and_delete(&self, slot: &Arc<Slot>, force: bool) -> Result<bool, EngineError> {
        let (sender, closed) = oneshot::channel();
        slot.close(sender);
        // An error means that the slot is gone, and so closed.
        let _ = closed.blocking_recv();
        let deleted = self.delete_closed(&slot.name, force);
        // Also after an error: the next request asks the store whether the environment still exists.
        let mut slots = lock(&self.slots);
        let mut known = lock(&self.catalogue.known);
        known.deletions += 1;
        known.names.remove(&slot.name);
        slots.remove(&slot.name);
        drop((known, slots));
        self.closed.forget(&slot.name);
        self.notify_pushers(&slot.name, PushNotice::Triggers);
        deleted.map_err(|error| unavailable(&error))
    }

    /// Emptiness is checked here, where no command can be running.
    fn delete_closed(&self, name: &str, force: bool) -> Result<bool, StoreError> {
        if !force {
            let (store, opened) = self.factory.open(name)?;
            store.close()?;
            if opened.queues.iter().any(|(queue, _)| !queue.deleted) {
                return Ok(false);
            }
        }
        self.factory.delete_environment(name).map(|_| true)
    }
}
