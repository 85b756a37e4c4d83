//! A server without an address. It forwards through the relay, and takes the exclusive ownership lease when that is
//! free and no server with precedence wants it.

use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Instant;

use millpond_store::{Owner, ServerEntry, Servers, Standing, StoreError, StoreErrorKind};
use tokio::time::timeout;

use super::{Command, FULL_FOR, Relay, RelayUpkeep, Role, is_within, lock};
use crate::factory::PostgresFactory;
use crate::pool::{CONNECTIONS_MIN, Pool};
use crate::presence::{self, RENEW_EVERY};
use crate::schema;
use crate::session::Session;
use crate::settings::PostgresSettings;

/// An attached server or a dashboard, among the other servers of its schema.
pub struct Candidate {
    relay: Relay,
    connections_max: usize,
    obstacle: Option<StoreError>,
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
        let pool = PostgresFactory::checked_pool(database_url, settings.clone(), id.clone())?;
        let obstacle = check_may_own(&pool.take()?, &settings.schema).err();
        let relay = Relay::start(database_url, settings, &id, role, RelayUpkeep::default())?;
        relay.shared.has_withdrawn.store(obstacle.is_some(), Ordering::Release);
        Ok(Self { relay, connections_max: CONNECTIONS_MIN, obstacle, factory: Mutex::default() })
    }

    /// Sets the most database connections that it has as the owner. The default is also the minimum: 6.
    #[must_use]
    pub fn with_connections_max(self, most: Option<usize>) -> Self {
        Self { connections_max: most.unwrap_or(self.connections_max), ..self }
    }

    /// Returns why this server's database role could not serve the schema.
    #[must_use]
    pub fn obstacle(&self) -> Option<&StoreError> {
        self.obstacle.as_ref()
    }

    /// Records that a worker on this host has asked for work.
    pub fn note_worker(&self) {
        *lock(&self.relay.shared.worked_at) = Some(Instant::now());
    }

    /// Keeps other servers from leaving the lease to this one, which is stopping.
    pub fn withdraw(&self) {
        self.relay.shared.has_withdrawn.store(true, Ordering::Release);
        self.relay.send(Command::Announce);
    }

    /// Returns whether a server that is not late, or has workers, should get the first chance at a free lease.
    #[must_use]
    pub fn has_fitter_peer(&self) -> bool {
        self.relay.shared.registry.borrow().has_fitter_peer(self.own_id())
    }

    /// Returns the IDs of the healthy servers that could take over, if this one keeps running late.
    #[must_use]
    pub fn relievers(&self) -> Vec<String> {
        self.relay.shared.registry.borrow().relievers(self.own_id())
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
        let pool = Pool::new(shared.target.clone(), shared.settings.clone(), shared.id.clone());
        // The relay has one.
        let pool = pool.within(self.connections_max.max(CONNECTIONS_MIN) - 1);
        if shared.role == Role::Dashboard {
            schema::check_current(&pool.take()?, &shared.settings.schema)?;
        }
        let opened = PostgresFactory::open_as(pool, shared.upkeep.clone(), None);
        let factory = opened.inspect_err(|error| shared.note_if_full(error))??;
        shared.has_withdrawn.store(false, Ordering::Release);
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

fn check_may_own(session: &Session, schema: &str) -> Result<(), StoreError> {
    schema::owners::check_owner(session, schema)?;
    let sql = "select from pg_roles where rolname = session_user and not rolsuper and rolconnlimit between 0 and $1::int - 1";
    if session.query(sql, &[&(CONNECTIONS_MIN as i32)], "reading the role's connection limit")?.is_empty() {
        return Ok(());
    }
    let what =
        format!("the owner needs {CONNECTIONS_MIN} connections: raise the connection limit of the role");
    Err(StoreError::new(StoreErrorKind::Unavailable, what))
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
            own.is_forwarding = false;
            own.open_environments = u32::try_from(open).unwrap_or(u32::MAX);
        }
        entries
    }

    fn is_disk_full(&self) -> bool {
        is_within(&self.relay.shared.full_at, FULL_FOR)
    }

    fn synchronous_standbys(&self) -> Option<u32> {
        None
    }
}
