//! A pool of idle connections. Its size never exceeds the peak number of threads using it.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use millpond_store::{StoreError, StoreErrorKind};

use crate::connection::Target;
use crate::row::get;
use crate::session::{Session, preparation};
use crate::settings::PostgresSettings;

/// The first key of the advisory lock that marks a server's connections: `mlpd` in ASCII.
const LOCK_CLASS: i32 = 0x6d6c_7064;

/// The connection pool.
#[derive(Debug)]
pub(crate) struct Pool {
    target: Target,
    settings: PostgresSettings,
    server_id: String,
    free: Mutex<Free>,
}

/// The idle connections, all from one generation.
#[derive(Debug, Default)]
struct Free {
    sessions: Vec<Session>,
    /// Incremented whenever the idle connections are discarded. Connections from an earlier generation are
    /// not reused.
    generation: u64,
}

impl Pool {
    pub(crate) fn new(target: Target, settings: PostgresSettings, server_id: String) -> Self {
        let target = target.for_writing();
        Self { target, settings, server_id, free: Mutex::default() }
    }

    pub(crate) fn settings(&self) -> &PostgresSettings {
        &self.settings
    }

    pub(crate) fn server_id(&self) -> &str {
        &self.server_id
    }

    /// Returns an idle connection, or a new one.
    pub(crate) fn take(&self) -> Result<Session, StoreError> {
        let free = self.lock_free().sessions.pop();
        match free.filter(|session| !session.is_closed()) {
            Some(session) => Ok(session),
            None => self.connect(),
        }
    }

    /// Opens a connection. A standby is rejected, because its data may be stale.
    pub(crate) fn connect(&self) -> Result<Session, StoreError> {
        self.connect_for(self.settings.answer_timeout)
    }

    /// Opens a connection like [`Pool::connect`], with this statement timeout.
    pub(crate) fn connect_for(&self, answer_timeout: Duration) -> Result<Session, StoreError> {
        self.prepare(self.connect_unprepared(answer_timeout)?)
    }

    /// Returns a new connection on which nothing has been changed.
    pub(crate) fn connect_unprepared(&self, answer_timeout: Duration) -> Result<Session, StoreError> {
        let generation = self.lock_free().generation;
        let settings = PostgresSettings { answer_timeout, ..self.settings.clone() };
        Ok(Session::connect(&self.target, &settings)?.of_generation(generation))
    }

    /// Applies the session settings, and refuses a standby.
    pub(crate) fn prepare(&self, session: Session) -> Result<Session, StoreError> {
        session.batch(&preparation(&self.settings.schema), "preparing a connection")?;
        let context = "checking for a standby";
        // The lock blocks nobody. It marks the connection for `Pool::end_stalled_transactions`.
        let sql = "select pg_is_in_recovery(), pg_try_advisory_lock_shared($1, hashtext($2))";
        let rows = session.query(sql, &[&LOCK_CLASS, &self.server_id], context)?;
        if rows.first().map_or(Ok(true), |row| get(row, 0))? {
            let what = "the database is read-only: it is a standby";
            return Err(StoreError::new(StoreErrorKind::Unavailable, what));
        }
        Ok(session)
    }

    /// Terminates the connections on which a replaced server has left a transaction open. A frozen server would
    /// otherwise hold its locks until the transaction times out.
    pub(crate) fn end_stalled_transactions(&self, server_id: &str) -> Result<(), StoreError> {
        let sql = "select pg_terminate_backend(a.pid) from pg_locks l join pg_stat_activity a on a.pid = l.pid \
                   where l.locktype = 'advisory' and l.classid = $1::int::oid and l.objid = hashtext($2)::oid \
                   and a.datname = current_database() and a.usename = session_user \
                   and a.xact_start is not null and a.wait_event_type = 'Client'";
        let context = "ending the previous server's transactions";
        self.with(|session| session.query(sql, &[&LOCK_CLASS, &server_id], context)).map(drop)
    }

    /// Returns a healthy connection to the pool.
    pub(crate) fn give(&self, session: Session) {
        let mut free = self.lock_free();
        if session.generation() == free.generation {
            free.sessions.push(session);
        }
    }

    /// Discards the idle connections, and those in use once they are returned. After one fails, the server
    /// that they all share may be gone.
    pub(crate) fn discard_idle(&self) {
        let mut free = self.lock_free();
        free.generation += 1;
        free.sessions.clear();
    }

    fn lock_free(&self) -> MutexGuard<'_, Free> {
        self.free.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs read-only or idempotent work. Retries once on a new connection if the idle one turns out to be broken.
    pub(crate) fn with<T>(
        &self,
        mut work: impl FnMut(&mut Session) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let mut session = self.take()?;
        let result = match work(&mut session) {
            Err(error) if error.kind == StoreErrorKind::Unavailable => {
                drop(session);
                self.discard_idle();
                session = self.connect()?;
                work(&mut session)
            }
            result => result,
        };
        match &result {
            Err(error) if error.kind == StoreErrorKind::Unavailable => drop(session),
            _ => self.give(session),
        }
        result
    }
}
