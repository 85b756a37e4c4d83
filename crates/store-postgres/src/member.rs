//! One of several servers on a schema. Each holds a shared ownership lease and owns a share of the environments.
//!
//! A server that joins owns nothing until every other server has yielded its share or has been removed. A server
//! that leaves has stopped serving before its row is removed. So an environment never has two owners.
//!
//! A server cannot join while a process holds an exclusive lease. To migrate the schema it needs one itself, so it
//! also waits for servers of earlier versions to stop.

mod replication;
mod roster;
mod watch;

use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use millpond_store::{Owner, ServerEntry, Servers, Standing, StoreError, StoreErrorKind};

use crate::connection::Target;
use crate::factory::{FactoryState, PostgresFactory};
use crate::listing::Listing;
use crate::pool::{CONNECTIONS_DEFAULT, CONNECTIONS_MIN, Pool};
use crate::presence::{self, RENEWAL_TIMEOUT, ServerDetails};
use crate::relay::{Relay, RelayUpkeep, Role};
use crate::settings::PostgresSettings;
pub(crate) use roster::SharedRoster;

/// A server's membership of a schema. Dropping it releases the ownership lease, so the engine must have shut down by
/// then.
#[derive(Debug)]
pub struct Member {
    shared: Arc<Shared>,
    connections_max: usize,
    relay_upkeep: RelayUpkeep,
    /// Dropping the sender ends the thread.
    watching: OnceLock<(mpsc::Sender<()>, JoinHandle<()>)>,
}

#[derive(Debug)]
struct Shared {
    pool: Pool,
    database_url: String,
    roster: Arc<SharedRoster>,
    /// Set by a successful [`Member::join`].
    factory: OnceLock<PostgresFactory>,
    /// Held while the roster is refreshed, so that an older one never replaces a newer one.
    listing: Mutex<Listing<ServerDetails>>,
    synchronous_standbys: Mutex<Option<u32>>,
    needs_migration: Mutex<bool>,
}

impl Member {
    /// Creates a member without connecting.
    ///
    /// # Errors
    /// The connection string is invalid.
    pub fn new(database_url: &str, settings: PostgresSettings) -> Result<Self, StoreError> {
        let shared = Shared {
            pool: Pool::new(Target::parse(database_url)?, settings, presence::new_id()),
            database_url: database_url.to_owned(),
            roster: Arc::default(),
            factory: OnceLock::new(),
            listing: Mutex::default(),
            synchronous_standbys: Mutex::default(),
            needs_migration: Mutex::default(),
        };
        Ok(Self {
            shared: Arc::new(shared),
            connections_max: CONNECTIONS_DEFAULT,
            relay_upkeep: RelayUpkeep::default(),
            watching: OnceLock::new(),
        })
    }

    /// Sets the most database connections that it has, at least 6. Default: 14.
    #[must_use]
    pub fn with_connections_max(mut self, most: Option<usize>) -> Self {
        self.connections_max = most.unwrap_or(self.connections_max).max(CONNECTIONS_MIN);
        self
    }

    /// Joins the schema as the server at `url`, or returns `None` if it has to wait for other processes to stop.
    /// Blocks for up to seven seconds. Either way, the member watches the other servers from then on. The factory
    /// reacquires a lost lease by itself, until [`Member::release`].
    ///
    /// # Errors
    /// Those of [`PostgresFactory::open`], or the servers cannot reach each other's loopback addresses.
    pub fn join(&self, url: &str) -> Result<Option<PostgresFactory>, StoreError> {
        let Shared { pool, database_url, roster, factory, .. } = &*self.shared;
        if factory.get().is_none() {
            let (settings, id) = (pool.settings().clone(), pool.server_id().to_owned());
            // The relay and the roster have one each.
            let own =
                PostgresFactory::checked_pool(database_url, settings, id)?.within(self.connections_max - 2);
            match PostgresFactory::open_as(own, self.relay_upkeep.clone(), Some((url, Arc::clone(roster))))? {
                Ok(opened) => drop(factory.set(opened)),
                Err(busy) if busy.is_unreachable => return Err(busy.into()),
                Err(_) => {}
            }
        }
        self.shared.refresh(&mut pool.connect_for(RENEWAL_TIMEOUT)?, true)?;
        self.start_watching()?;
        Ok(factory.get().cloned())
    }

    /// Returns whether [`Member::join`] is likely to succeed.
    #[must_use]
    pub fn may_join(&self) -> bool {
        let roster = self.shared.roster.read();
        let peers = roster.peers.iter().map(|peer| &peer.row).filter(|_| *lock(&self.shared.needs_migration));
        roster.is_current() && !roster.exclusive.iter().chain(peers).any(|row| row.is_alive())
    }

    /// Registers this server with the relay, on the current runtime. Attached servers then yield the schema to it.
    ///
    /// # Errors
    /// No key can be generated.
    pub fn start_relay(&self) -> Result<Relay, StoreError> {
        let Shared { pool, database_url, .. } = &*self.shared;
        Relay::start(
            database_url,
            pool.settings().clone(),
            pool.server_id(),
            Role::Serve,
            self.relay_upkeep.clone(),
        )
    }

    /// Releases the ownership lease permanently. Blocks.
    pub fn release(&self) {
        if let Some(factory) = self.shared.joined() {
            factory.presence.release();
        }
    }

    /// Opens one connection. Blocks.
    ///
    /// # Errors
    /// The database cannot be reached, or refuses it.
    pub fn check_connection(&self) -> Result<(), StoreError> {
        self.shared.pool.connect().map(drop)
    }

    /// Creates the schema if it is missing, and waits for the locks with which a migration would block [`Member::join`].
    /// It takes no lease, so the process may exit at any time.
    ///
    /// # Errors
    /// Those of [`PostgresFactory::open`], with the cause `LockTimeout` after ten seconds of waiting.
    pub fn prepare(&self) -> Result<(), StoreError> {
        let Shared { pool, database_url, .. } = &*self.shared;
        let own = PostgresFactory::checked_pool(
            database_url,
            pool.settings().clone(),
            pool.server_id().to_owned(),
        )?;
        let session = own.take()?;
        crate::schema::prepare(&session, &pool.settings().schema)?;
        session.batch(
            "begin; lock table migration, server in row share mode; rollback",
            "waiting for a migration",
        )
    }

    /// Checks that the role can see the state of the database's standbys.
    ///
    /// # Errors
    /// It cannot, or the database cannot be reached.
    pub fn check_replication_is_visible(&self) -> Result<(), StoreError> {
        replication::check_visible(&mut self.shared.pool.connect()?)
    }

    fn start_watching(&self) -> Result<(), StoreError> {
        if self.watching.get().is_none() {
            let ((stop, stopped), shared) = (mpsc::channel(), Arc::clone(&self.shared));
            let thread = std::thread::Builder::new().name("millpond-member".to_owned());
            let thread = thread.spawn(move || shared.watch(&stopped)).map_err(|error| {
                StoreError::new(StoreErrorKind::Unavailable, "starting a thread").with_source(error)
            })?;
            drop(self.watching.set((stop, thread)));
        }
        Ok(())
    }
}

impl Servers for Member {
    fn own_id(&self) -> &str {
        self.shared.pool.server_id()
    }

    fn standing(&self) -> Standing {
        let roster = self.shared.roster.read();
        match &roster.exclusive {
            _ if self.shared.hold().is_some() => Standing::Ready,
            _ if !roster.is_current() => Standing::CutOff,
            Some(holder) => Standing::Excluded(holder.name.clone()),
            None if self.shared.joined().is_some() => Standing::Lapsed,
            None => Standing::Ready,
        }
    }

    fn owner(&self, environment: &str) -> Owner {
        let term = self.shared.term();
        let roster = self.shared.roster.read();
        match roster.owner(environment) {
            Some(peer) if peer.row.id != self.own_id() => Owner::Other {
                id: peer.row.id.clone(),
                url: peer.url.clone(),
                is_overdue: peer.row.is_overdue || !peer.is_confirmed,
            },
            Some(_) if term.is_some() && roster.settled == term => Owner::Own,
            _ => Owner::Pending,
        }
    }

    fn is_alone(&self) -> bool {
        let roster = self.shared.roster.read();
        !roster.has_peers() && roster.settled.is_some() && roster.settled == self.shared.term()
    }

    fn generation(&self) -> Option<u64> {
        Some(self.shared.hold()? + self.shared.roster.read().changes)
    }

    fn has_changed_lately(&self) -> bool {
        self.shared.roster.read().has_changed_within(Duration::from_secs(60))
    }

    fn is_running(&self, id: &str) -> Option<bool> {
        let roster = self.shared.roster.read();
        roster.is_current().then(|| roster.find(id).is_some())
    }

    fn list(&self) -> Vec<ServerEntry> {
        self.shared.roster.read().entries()
    }

    fn synchronous_standbys(&self) -> Option<u32> {
        let is_current = self.shared.roster.read().is_current();
        lock(&self.shared.synchronous_standbys).filter(|_| is_current)
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.release();
        if let Some((stop, thread)) = self.watching.take() {
            drop(stop);
            // A panic has been reported already.
            drop(thread.join());
        }
    }
}

impl Shared {
    fn joined(&self) -> Option<&FactoryState> {
        self.factory.get().map(PostgresFactory::state)
    }

    fn hold(&self) -> Option<u64> {
        self.joined()?.presence.hold()
    }

    fn term(&self) -> Option<i64> {
        Some(self.joined()?.presence.term())
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
