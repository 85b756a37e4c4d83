//! A memory budget that requests wait for, in the order of their arrival. One environment gets only a part of it, so
//! that its clients or its stalled store cannot hold up the others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A reservation in an environment's budget and in the server's, with one permit per KiB.
pub(crate) type Share = [OwnedSemaphorePermit; 2];

pub(crate) struct Pool {
    server_kib: usize,
    environment_kib: usize,
    wait_max: Duration,
    server: Arc<Semaphore>,
    /// An entry lives as long as a request holds or awaits a share of it.
    environments: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl Pool {
    pub(crate) fn new(server_kib: usize, environment_kib: usize, wait_max: Duration) -> Self {
        let server = Arc::new(Semaphore::new(server_kib));
        Self { server_kib, environment_kib, wait_max, server, environments: Mutex::default() }
    }

    /// Waits for a share of at most the environment's budget. The error is the limit that stayed full, in bytes.
    pub(crate) async fn reserve(&self, environment: &str, kib: usize) -> Result<Share, usize> {
        let own = self.acquire(self.budget_of(environment), kib).await.ok_or(self.environment_kib << 10)?;
        Ok([own, self.acquire(Arc::clone(&self.server), kib).await.ok_or(self.server_kib << 10)?])
    }

    fn budget_of(&self, environment: &str) -> Arc<Semaphore> {
        let mut environments = self.environments.lock().unwrap_or_else(PoisonError::into_inner);
        environments.get(environment).and_then(Weak::upgrade).unwrap_or_else(|| {
            environments.retain(|_, budget| budget.strong_count() > 0);
            let budget = Arc::new(Semaphore::new(self.environment_kib));
            environments.insert(environment.to_owned(), Arc::downgrade(&budget));
            budget
        })
    }

    async fn acquire(&self, budget: Arc<Semaphore>, kib: usize) -> Option<OwnedSemaphorePermit> {
        let permits = u32::try_from(kib).unwrap_or(u32::MAX);
        tokio::time::timeout(self.wait_max, budget.acquire_many_owned(permits)).await.ok()?.ok()
    }
}
