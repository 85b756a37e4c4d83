//! The store that tests run on: in memory, unless `MILLPOND_TEST_STORE` selects another.
//!
//! | `MILLPOND_TEST_STORE` | each store is |
//! | --- | --- |
//! | not set, `memory:` | in memory |
//! | `sqlite:` | its own temporary data directory |
//! | `postgres://…` | its own schema in that database; `with-postgres` provides one |
//!
//! A test needs only [`new_store`]. The store is deleted when its last handle is dropped. If the process
//! exits first, the next test removes a leftover directory, and `with-postgres` drops a leftover
//! schema. [`TestStore::stored`] reads the stored rows through the store's own reader. An invalid value
//! panics, so that tests never run on the wrong store.

#![warn(missing_docs)]

mod directory;
mod on_thread;
mod storage;
mod stored;
mod watch;

use std::sync::Arc;

use millpond_store::{Opened, Store, StoreError, StoreFactory, Wake};

pub use millpond_test_postgres::Kind;
pub use stored::Stored;

use on_thread::on_thread;
use storage::TempStorage;
use watch::{Watch, WatchedStore};

/// Creates an empty store of the kind that tests run on.
///
/// # Panics
/// If it cannot be created.
pub fn new_store() -> TestStore {
    let kind = Kind::of_tests();
    kind.announce();
    TestStore { storage: Arc::new(on_thread(|| TempStorage::new(kind))), watch: Arc::default() }
}

/// A test's store. Clones share it, and dropping the last one deletes its rows.
#[derive(Clone)]
pub struct TestStore {
    storage: Arc<TempStorage>,
    watch: Arc<Watch>,
}

impl TestStore {
    /// Reads an environment's current rows through the store's own reader. Covers every commit since this
    /// store was created.
    ///
    /// # Panics
    /// If the environment was never opened, or cannot be read.
    pub fn stored(&self, environment: &str) -> Stored {
        on_thread(|| self.watch.stored(environment))
    }

    fn factory(&self) -> &dyn StoreFactory {
        self.storage.factory()
    }
}

impl Default for TestStore {
    fn default() -> Self {
        new_store()
    }
}

impl StoreFactory for TestStore {
    fn open(&self, environment: &str) -> Result<(Box<dyn Store>, Opened), StoreError> {
        let (store, opened) = self.factory().open(environment)?;
        let store = WatchedStore::new(store, Arc::clone(&self.watch), environment)?;
        Ok((Box::new(store), opened))
    }

    fn create_environment(&self, environment: &str) -> Result<bool, StoreError> {
        self.factory().create_environment(environment)
    }

    fn has_environment(&self, environment: &str) -> Result<bool, StoreError> {
        self.factory().has_environment(environment)
    }

    fn environment_names(&self) -> Result<Vec<String>, StoreError> {
        self.factory().environment_names()
    }

    fn delete_environment(&self, environment: &str) -> Result<bool, StoreError> {
        self.factory().delete_environment(environment)
    }

    fn access_keys(&self) -> Result<Vec<millpond_store::AccessKey>, StoreError> {
        self.factory().access_keys()
    }

    fn put_access_key(&self, key: &millpond_store::AccessKey) -> Result<(), StoreError> {
        self.factory().put_access_key(key)
    }

    fn set_next_due(&self, environment: &str, next_due: Option<i64>) -> Result<(), StoreError> {
        self.factory().set_next_due(environment, next_due)
    }

    fn hold(&self) -> Option<u64> {
        self.factory().hold()
    }

    fn watch(&self, wake: Wake) {
        self.factory().watch(wake);
    }

    fn due_environments(&self, now: i64, limit: usize) -> Result<Vec<String>, StoreError> {
        self.factory().due_environments(now, limit)
    }
}
