//! The memory budget for requests that read payloads without leasing them: peeks, lists and lookups.
//!
//! A request reserves the most that it can load before it loads anything, and waits if the budget is used up. One
//! environment gets only a part of the budget, so that its clients or its stalled store cannot hold up the others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::error::ApiError;
use crate::http::extract::Environment;

const SERVER_MIB: usize = 64;
const ENVIRONMENT_MIB: usize = 16;
const WAIT_MAX: Duration = Duration::from_secs(10);
const _: () = assert!(Read::Page as usize <= ENVIRONMENT_MIB && ENVIRONMENT_MIB < SERVER_MIB);

/// What a request loads. The value is its share of the budget, in MiB.
#[derive(Clone, Copy)]
pub(crate) enum Read {
    Message = 1,
    Page = 8,
}

pub(crate) struct Reads {
    server: Arc<Semaphore>,
    /// An entry lives as long as a request holds or awaits a share of it.
    environments: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl Default for Reads {
    fn default() -> Self {
        Self { server: Arc::new(Semaphore::new(SERVER_MIB)), environments: Mutex::default() }
    }
}

impl Reads {
    /// Waits for a share, which the caller holds until it has rendered its response.
    pub(crate) async fn reserve(
        &self,
        environment: &Environment,
        read: Read,
    ) -> Result<[OwnedSemaphorePermit; 2], ApiError> {
        let own = acquire(self.budget_of(&environment.text), read, ENVIRONMENT_MIB).await?;
        Ok([own, acquire(Arc::clone(&self.server), read, SERVER_MIB).await?])
    }

    fn budget_of(&self, environment: &str) -> Arc<Semaphore> {
        let mut environments = self.environments.lock().unwrap_or_else(PoisonError::into_inner);
        environments.get(environment).and_then(Weak::upgrade).unwrap_or_else(|| {
            environments.retain(|_, budget| budget.strong_count() > 0);
            let budget = Arc::new(Semaphore::new(ENVIRONMENT_MIB));
            environments.insert(environment.to_owned(), Arc::downgrade(&budget));
            budget
        })
    }
}

async fn acquire(
    budget: Arc<Semaphore>,
    read: Read,
    limit_mib: usize,
) -> Result<OwnedSemaphorePermit, ApiError> {
    let share = tokio::time::timeout(WAIT_MAX, budget.acquire_many_owned(read as u32)).await;
    let full = || {
        ApiError::overloaded("too many bytes are reserved for peeks and lists".to_owned(), limit_mib << 20)
    };
    share.ok().and_then(Result::ok).ok_or_else(full)
}
