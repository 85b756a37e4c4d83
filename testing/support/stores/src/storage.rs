//! Temporary storage for one test, removed when the test ends.

use std::any::Any;

use millpond_store::{MemoryDisk, StoreFactory};
use millpond_store_postgres::{PostgresFactory, PostgresSettings};
use millpond_store_sqlite::{SqliteFactory, SqliteSettings};
use millpond_test_postgres::{Kind, Schema};

use crate::directory;
use crate::on_thread::on_thread;

/// Smaller than a server's disk reserve, which every test would otherwise have to write.
const RESERVE_BYTES: u64 = 1 << 20;

/// A factory and the directory or schema that it uses.
pub(crate) struct TempStorage {
    // `Some` until dropped. The factory is dropped before its directory or schema.
    parts: Option<(Box<dyn StoreFactory>, Box<dyn Any + Send + Sync>)>,
}

impl TempStorage {
    pub(crate) fn new(kind: Kind) -> Self {
        match kind {
            Kind::Memory => Self::of(MemoryDisk::new(), ()),
            Kind::Postgres(url) => {
                let schema = Schema::of(&url);
                let settings =
                    PostgresSettings { schema: schema.name().to_owned(), ..PostgresSettings::default() };
                let factory = PostgresFactory::open(&url, settings).expect("it opens");
                Self::of(factory, schema)
            }
            Kind::Sqlite => {
                let directory = directory::new();
                let settings = SqliteSettings { reserve_bytes: RESERVE_BYTES, ..SqliteSettings::default() };
                let factory = SqliteFactory::open(directory.path(), settings);
                Self::of(factory.expect("it opens"), directory)
            }
        }
    }

    fn of(factory: impl StoreFactory + 'static, below: impl Any + Send + Sync) -> Self {
        Self { parts: Some((Box::new(factory), Box::new(below))) }
    }

    pub(crate) fn factory(&self) -> &dyn StoreFactory {
        let (factory, _) = self.parts.as_ref().expect("it is not dropped yet");
        factory.as_ref()
    }
}

impl Drop for TempStorage {
    fn drop(&mut self) {
        let parts = self.parts.take();
        on_thread(|| drop(parts));
    }
}
