//! One of several servers on a schema: its heartbeat, its view of the others, and its attempts to become active.
//!
//! Invariant: watching takes no lock that the active server needs, so a frozen standby cannot stall it. A
//! standby competes for the ownership lease only once the holder has missed a renewal.

mod replication;
mod survey;

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use millpond_store::{Active, Outage, ServerEntry, Servers, StoreError, StoreErrorKind};

use crate::connection::Target;
use crate::factory::PostgresFactory;
use crate::pool::Pool;
use crate::presence::{self, ANSWER_WITHIN, HELD_FOR, Presence, RENEW_EVERY};
use crate::session::Session;
use crate::settings::PostgresSettings;
use survey::Survey;

/// How often a standby reads the ownership lease, which bounds the delay of a handover.
const WATCH_EVERY: Duration = Duration::from_millis(100);

/// A server's membership of a schema. Dropping it releases the ownership lease and removes the server from the
/// list, so the engine must have shut down by then.
#[derive(Debug)]
pub struct Member {
    shared: Arc<Shared>,
    /// Dropping the sender ends the thread.
    watching: OnceLock<(mpsc::Sender<()>, JoinHandle<()>)>,
}

#[derive(Debug)]
struct Shared {
    pool: Pool,
    database_url: String,
    /// Set from a successful [`Member::acquire`] until [`Member::release`].
    presence: RwLock<Option<Arc<Presence>>>,
    view: RwLock<View>,
}

#[derive(Debug, Default)]
struct View {
    survey: Survey,
    /// When the survey was sent.
    read_at: Option<Instant>,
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
            presence: RwLock::default(),
            view: RwLock::default(),
        };
        Ok(Self { shared: Arc::new(shared), watching: OnceLock::new() })
    }

    /// Opens the schema as its active server, or returns `None` if another server is active. Blocks for up to seven
    /// seconds. The factory reacquires a lost lease by itself, until [`Member::release`].
    ///
    /// # Errors
    /// Those of [`PostgresFactory::open`].
    pub fn acquire(&self) -> Result<Option<PostgresFactory>, StoreError> {
        let Shared { pool, database_url, presence, .. } = &*self.shared;
        match PostgresFactory::open_as(database_url, pool.settings().clone(), pool.server_id().to_owned()) {
            Ok(factory) => {
                *presence.write().unwrap_or_else(PoisonError::into_inner) = Some(factory.presence());
                Ok(Some(factory))
            }
            Err(error) if presence::is_busy(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns whether the ownership lease is free or overdue, so that [`Member::acquire`] is worth calling.
    #[must_use]
    pub fn may_acquire(&self) -> bool {
        self.is_current() && self.shared.view().survey.is_overdue
    }

    /// Returns whether this server has lost the ownership lease to a process that is renewing it.
    #[must_use]
    pub fn is_replaced(&self) -> bool {
        let is_taken = |survey: &Survey| !survey.is_overdue && survey.active != Active::Own;
        self.hold().is_none() && self.is_current() && is_taken(&self.shared.view().survey)
    }

    /// Gives up the ownership lease. The factory from [`Member::acquire`] serves nothing afterwards. Blocks.
    pub fn release(&self) {
        let presence = self.shared.presence.write().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(presence) = presence {
            presence.release();
        }
    }

    /// Lists this server at `url` and starts watching the others.
    ///
    /// # Errors
    /// The database cannot be reached.
    pub fn join(&self, url: &str) -> Result<(), StoreError> {
        let session = self.shared.pool.connect_for(ANSWER_WITHIN)?;
        self.shared.refresh(&session, Some(url))?;
        let (stop, stopped) = mpsc::channel();
        let (shared, url) = (Arc::clone(&self.shared), url.to_owned());
        let thread = std::thread::Builder::new().name("millpond-member".to_owned());
        let thread = thread.spawn(move || shared.watch(session, &url, &stopped)).map_err(|error| {
            StoreError::new(StoreErrorKind::Unavailable, "starting a thread").with_source(error)
        })?;
        // A second call's thread ends with its sender.
        drop(self.watching.set((stop, thread)));
        Ok(())
    }

    /// Checks that the role can see the state of the database's standbys.
    ///
    /// # Errors
    /// It cannot, or the database cannot be reached.
    pub fn check_replication_is_visible(&self) -> Result<(), StoreError> {
        replication::check_visible(&self.shared.pool.connect()?)
    }
}

impl Servers for Member {
    fn own_id(&self) -> &str {
        self.shared.pool.server_id()
    }

    fn hold(&self) -> Option<u64> {
        self.shared.hold()
    }

    fn active(&self) -> Active {
        let active = self.shared.view().survey.active.clone();
        if active == Active::Own && self.shared.presence().is_none() { Active::Vacant } else { active }
    }

    fn is_current(&self) -> bool {
        self.shared.view().read_at.is_some_and(|read_at| read_at.elapsed() < HELD_FOR)
    }

    fn list(&self) -> Vec<ServerEntry> {
        self.shared.view().survey.running.clone()
    }

    fn synchronous_standbys(&self) -> Option<u32> {
        self.is_current().then(|| self.shared.view().survey.synchronous_standbys).flatten()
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
    fn view(&self) -> RwLockReadGuard<'_, View> {
        self.view.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn presence(&self) -> RwLockReadGuard<'_, Option<Arc<Presence>>> {
        self.presence.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn hold(&self) -> Option<u64> {
        self.presence().as_ref()?.hold()
    }

    fn watch(&self, session: Session, url: &str, stopped: &mpsc::Receiver<()>) {
        let (begun, mut outage) = (Instant::now(), Outage::default());
        let (mut session, mut renewed_at, mut pause) = (Some(session), begun, WATCH_EVERY);
        while stopped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
            let renewal = (renewed_at.elapsed() >= RENEW_EVERY).then_some(url);
            if renewal.is_some() {
                renewed_at = Instant::now();
            }
            let connected = session.take().map_or_else(|| self.pool.connect_for(ANSWER_WITHIN), Ok);
            match connected.and_then(|connected| self.refresh(&connected, renewal).map(|()| connected)) {
                Ok(connected) => {
                    session = Some(connected);
                    pause = if self.hold().is_some() { RENEW_EVERY } else { WATCH_EVERY };
                    let _: Option<Duration> = outage.over(begun.elapsed());
                }
                Err(error) => {
                    pause = RENEW_EVERY;
                    // The active server reports the outage through its ownership lease.
                    if let Some(lasted) = outage.failed(begun.elapsed()).filter(|_| self.presence().is_none())
                    {
                        tracing::warn!(%error, ?lasted, "cannot read the list of servers");
                    }
                }
            }
        }
        if let Some(session) = session {
            // A row that stays behind expires.
            drop(survey::leave(&session, self.pool.server_id()));
        }
    }

    /// Reads the view again. With a URL, renews this server's row first.
    fn refresh(&self, session: &Session, url: Option<&str>) -> Result<(), StoreError> {
        let read_at = Some(Instant::now());
        let survey = Survey::take(session, self.pool.server_id(), url)?;
        *self.view.write().unwrap_or_else(PoisonError::into_inner) = View { survey, read_at };
        Ok(())
    }
}
