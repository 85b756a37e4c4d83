//! A server without an address. It forwards through the relay, and takes the exclusive ownership lease when that is
//! free and no server with precedence wants it.

use std::sync::Mutex;
use std::sync::atomic::Ordering;

use millpond_store::{Owner, ServerEntry, Servers, Standing, StoreError};
use tokio::time::timeout;

use super::{Command, Relay, Role, lock};
use crate::connection::Target;
use crate::factory::PostgresFactory;
use crate::pool::Pool;
use crate::presence::{self, RENEW_EVERY};
use crate::settings::PostgresSettings;
use crate::{pooling, schema};

/// An attached server or a dashboard, among the other servers of its schema.
pub struct Candidate {
    relay: Relay,
    database_url: String,
    /// Set between [`Candidate::take`] and [`Candidate::release`].
    factory: Mutex<Option<PostgresFactory>>,
}

impl Candidate {
    /// Checks the connection, which blocks, and starts the relay on the current runtime.
    ///
    /// # Errors
    /// The database cannot be reached, or is behind a transaction pooler.
    pub fn new(database_url: &str, settings: PostgresSettings, role: Role) -> Result<Self, StoreError> {
        let id = presence::new_id();
        pooling::check_own_connections(&Pool::new(
            Target::parse(database_url)?,
            settings.clone(),
            id.clone(),
        ))?;
        let relay = Relay::start(database_url, settings, &id, role)?;
        Ok(Self { relay, database_url: database_url.to_owned(), factory: Mutex::default() })
    }

    /// Returns this server's end of the relay.
    #[must_use]
    pub fn relay(&self) -> &Relay {
        &self.relay
    }

    /// Returns whether another server is serving the schema through the relay, or is about to.
    #[must_use]
    pub fn can_forward(&self) -> bool {
        let (registry, id) = (self.relay.shared.registry.borrow(), self.own_id());
        registry.holder_has_relay(id) || registry.expects_other_holder(id)
    }

    /// Returns whether the lease is free, and it is this server's turn to take it.
    #[must_use]
    pub fn should_take(&self) -> bool {
        self.relay.shared.registry.borrow().should_take(self.own_id())
    }

    /// Returns whether this server has lost the lease to another, or one with precedence waits for it.
    #[must_use]
    pub fn should_yield(&self) -> bool {
        let is_held = self.generation().is_some();
        self.relay.shared.registry.borrow().should_yield(self.own_id(), is_held)
    }

    /// Returns whether the schema has been dropped.
    #[must_use]
    pub fn is_dropped(&self) -> bool {
        self.relay.shared.is_dropped.load(Ordering::Acquire)
    }

    /// Waits until the list of servers has been read again, but no longer than a second.
    pub async fn changed(&self) {
        drop(timeout(RENEW_EVERY, self.relay.shared.registry.subscribe().changed()).await);
    }

    /// Acquires the exclusive lease and opens the schema. Blocks for up to seven seconds, and during a migration.
    ///
    /// # Errors
    /// Those of [`PostgresFactory::open`]. For a dashboard, also a schema that is missing or needs a migration.
    pub fn take(&self) -> Result<PostgresFactory, StoreError> {
        let shared = &self.relay.shared;
        let (settings, id) = (shared.settings.clone(), shared.id.clone());
        if shared.role == Role::Dashboard {
            let session = Pool::new(shared.target.clone(), settings.clone(), id.clone()).connect()?;
            schema::check_current(&session, &settings.schema)?;
        }
        let factory = PostgresFactory::open_as(&self.database_url, settings, id, None)??;
        *lock(&self.factory) = Some(factory.clone());
        self.relay.send(Command::Announce);
        Ok(factory)
    }

    /// Gives up the lease, if this server has it. The engine must have shut down. Blocks.
    pub fn release(&self) {
        let Some(factory) = lock(&self.factory).take() else { return };
        factory.state().presence.release();
        self.relay.send(Command::Announce);
    }
}

impl Servers for Candidate {
    fn own_id(&self) -> &str {
        &self.relay.shared.id
    }

    fn standing(&self) -> Standing {
        match lock(&self.factory).as_ref().map(|factory| factory.state().presence.hold()) {
            Some(Some(_)) => Standing::Ready,
            Some(None) => Standing::Lapsed,
            None => self.relay.shared.registry.borrow().standing(self.own_id()),
        }
    }

    fn owner(&self, _: &str) -> Owner {
        if lock(&self.factory).is_some() {
            return Owner::Own;
        }
        self.relay.shared.registry.borrow().owner(self.own_id())
    }

    /// An exclusive lease covers every environment.
    fn is_alone(&self) -> bool {
        true
    }

    fn generation(&self) -> Option<u64> {
        lock(&self.factory).as_ref()?.state().presence.hold()
    }

    fn has_changed_lately(&self) -> bool {
        false
    }

    fn is_running(&self, id: &str) -> Option<bool> {
        let registry = self.relay.shared.registry.borrow();
        registry.is_current().then(|| registry.find(id).is_some())
    }

    fn list(&self) -> Vec<ServerEntry> {
        let open = lock(&self.factory).as_ref().map_or(0, |factory| factory.state().open_count());
        let mut entries = self.relay.shared.registry.borrow().entries();
        for own in entries.iter_mut().filter(|entry| entry.id == self.own_id()) {
            (own.is_forwarding, own.open_environments) = (false, u32::try_from(open).unwrap_or(u32::MAX));
        }
        entries
    }

    fn synchronous_standbys(&self) -> Option<u32> {
        None
    }
}
