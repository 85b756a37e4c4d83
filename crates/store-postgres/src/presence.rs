//! The ownership lease, which lets one server at a time serve a schema. Fencing stops a replaced server's
//! writes; the lease also stops it from serving stale reads.
//!
//! The owner renews its row every second. The lease is free once the row is five seconds old by the
//! database's clock, is marked as stopped, or names a process on this machine that has exited. A server that
//! has not renewed for four seconds, timed from before it sent the renewal, stops serving until it reacquires
//! the lease. It then reopens its environments.
//!
//! The row's age is unreliable if the database has been up for less than five seconds, because the data may
//! have been rolled back while a server still holds the lease. In that case the row is watched for five
//! seconds.
//!
//! A server also reopens its environments if its own row is older than it left it, or if it finds a different
//! database, a different timeline or missing commits. Its in-memory state is then out of date.

mod clock;
mod holder;
mod memory;

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use millpond_store::{Outage, StoreError, StoreErrorKind};

use crate::lineage::Identity;
use crate::pool::Pool;
use crate::presence::clock::{CLOCK_SAMPLES_FIRST, ClockSamples};
pub(crate) use crate::presence::holder::Holder;
use crate::presence::memory::Memory;
use crate::row::get;
use crate::session::Session;
use crate::{process, schema};

pub(crate) const RENEW_EVERY: Duration = Duration::from_secs(1);
/// After a renewal that failed.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// How long the lease counts as held after a renewal is sent: one second less than its takeover age.
pub(crate) const HELD_FOR: Duration = Duration::from_secs(4);
/// A renewal that is not answered within this time is sent again, on a new connection: an old one may be dead and not know it.
pub(crate) const ANSWER_WITHIN: Duration = Duration::from_millis(2_500);
/// A row that nobody renews for so long is free.
const FREE_AFTER: Duration = Duration::from_secs(5);
/// How long a server that starts waits for a row to get old.
const PATIENCE: Duration = Duration::from_secs(7);
const PATIENCE_STEP: Duration = Duration::from_millis(250);
/// What the column `process` says of a server that stopped in order.
const STOPPED: &str = "stopped";

const BUSY: &str = "another server,";
const TAKEN_OVER: &str = "has taken over";

/// The shared state of the ownership lease.
#[derive(Debug)]
pub(crate) struct Presence {
    id: String,
    begun: Instant,
    /// Nanoseconds since `begun` until which the ownership lease is held.
    held_until: AtomicU64,
    /// Counts how often the ownership lease was taken.
    hold: AtomicU64,
    /// A server was seen within a minute before this one took the ownership lease.
    lived_lately: AtomicBool,
    /// How far the database's clock is ahead of this machine's, in milliseconds.
    clock_offset: AtomicI64,
    /// Which database has the row, and when the row was renewed last: microseconds by the database's clock.
    renewed: Mutex<(Identity, i64)>,
    pub(crate) memory: Memory,
    /// Somebody else's row, and since when it is seen as it is.
    watched: Mutex<Option<(String, Instant)>>,
    ended: Mutex<bool>,
    end: Condvar,
    /// Locked while the renewal thread runs.
    renewing: Mutex<()>,
}

/// The result of an attempt to acquire the ownership lease.
enum Asked {
    Taken { lived_lately: bool, identity: Identity, seen_at: i64, replaced: Vec<String> },
    Busy { name: String, seen_at: String, age: f64 },
}

impl Presence {
    /// Acquires the ownership lease, waiting for an abandoned one to expire.
    pub(crate) fn take(pool: &Pool) -> Result<Arc<Self>, StoreError> {
        let presence = Self {
            id: pool.server_id().to_owned(),
            begun: Instant::now(),
            held_until: AtomicU64::new(0),
            hold: AtomicU64::new(0),
            lived_lately: AtomicBool::new(false),
            clock_offset: AtomicI64::new(0),
            renewed: Mutex::default(),
            memory: Memory::default(),
            watched: Mutex::default(),
            ended: Mutex::new(false),
            end: Condvar::new(),
            renewing: Mutex::default(),
        };
        let mut first_seen: Option<String> = None;
        loop {
            match presence.ask(pool)? {
                Asked::Taken { identity, .. } => {
                    if !identity.has_control_data() {
                        tracing::warn!("{NO_CONTROL_DATA}");
                    }
                    let mut clock = ClockSamples::default();
                    for _ in 0..CLOCK_SAMPLES_FIRST {
                        let offset = pool.with(|session| clock.add(session))?;
                        presence.clock_offset.store(offset, Ordering::Relaxed);
                    }
                    return Ok(Arc::new(presence));
                }
                Asked::Busy { name, seen_at, age } => {
                    let is_renewed = first_seen.as_ref().is_some_and(|first| *first != seen_at);
                    if is_renewed || presence.begun.elapsed() > PATIENCE {
                        let what = format!(
                            "{BUSY} {name}, serves this schema (last seen {age:.1} s ago). Stop it, or use another schema"
                        );
                        return Err(StoreError::new(StoreErrorKind::Unavailable, what));
                    }
                    if first_seen.replace(seen_at).is_none() {
                        tracing::info!(
                            server = name,
                            "waiting for the previous server's ownership lease to expire"
                        );
                    }
                    std::thread::sleep(PATIENCE_STEP);
                }
            }
        }
    }

    /// Renews the ownership lease until [`Presence::stop`].
    pub(crate) fn renew(self: &Arc<Self>, pool: Arc<Pool>) -> Result<JoinHandle<()>, StoreError> {
        let presence = Arc::clone(self);
        let thread = std::thread::Builder::new().name("millpond-presence".to_owned());
        let failed =
            |error| StoreError::new(StoreErrorKind::Unavailable, "starting a thread").with_source(error);
        thread.spawn(move || presence.run(&pool)).map_err(failed)
    }

    /// Ends the renewals; the thread then releases the lease.
    pub(crate) fn stop(&self) {
        *self.ended.lock().unwrap_or_else(PoisonError::into_inner) = true;
        self.end.notify_all();
    }

    /// Ends the renewals and waits until the lease has been released.
    pub(crate) fn release(&self) {
        self.stop();
        drop(lock(&self.renewing));
    }

    /// The number of the hold, if the ownership lease is held right now.
    pub(crate) fn hold(&self) -> Option<u64> {
        let hold = self.hold.load(Ordering::Acquire);
        let until = Duration::from_nanos(self.held_until.load(Ordering::Acquire));
        (self.begun.elapsed() < until).then_some(hold)
    }

    /// Whether a server was here within a minute before this one.
    pub(crate) fn lived_lately(&self) -> bool {
        self.lived_lately.load(Ordering::Acquire)
    }

    /// Whether the ownership lease is held in this database.
    pub(crate) fn is_in(&self, identity: &Identity) -> bool {
        lock(&self.renewed).0 == *identity
    }

    /// How far the database's clock is ahead of this machine's, in milliseconds.
    pub(crate) fn clock_offset_millis(&self) -> i64 {
        self.clock_offset.load(Ordering::Relaxed)
    }

    /// This server's row.
    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    fn run(&self, pool: &Pool) {
        let _renewing = lock(&self.renewing);
        let mut session: Option<Session> = None;
        let mut clock = ClockSamples::default();
        let (mut wait, mut outage) = (RENEW_EVERY, Outage::default());
        loop {
            let ended = self.ended.lock().unwrap_or_else(PoisonError::into_inner);
            let until = self.end.wait_timeout_while(ended, wait, |ended| !*ended);
            if *until.unwrap_or_else(PoisonError::into_inner).0 {
                break;
            }
            let result = self.connected(session.take(), pool).and_then(|(connected, found)| {
                if found.is_some() {
                    // It may lead to another machine.
                    clock = ClockSamples::default();
                }
                self.renew_once(&connected, pool, found)?;
                self.clock_offset.store(clock.add(&connected)?, Ordering::Relaxed);
                Ok(connected)
            });
            match result {
                Ok(connected) => {
                    session = Some(connected);
                    wait = RENEW_EVERY;
                    if let Some(lasted) = outage.over(self.begun.elapsed()) {
                        tracing::info!(?lasted, "ownership lease reacquired");
                    }
                }
                Err(error) => {
                    pool.forget_free();
                    if self.hold().is_none()
                        && !error.context.ends_with(TAKEN_OVER)
                        && let Some(lasted) = outage.failed(self.begun.elapsed())
                    {
                        tracing::warn!(%error, ?lasted, "ownership lease not held");
                    }
                    wait = RETRY_AFTER.mul_f64(0.5 + fastrand::f64());
                }
            }
        }
        self.held_until.store(0, Ordering::Release);
        if let Ok(session) = session.map_or_else(|| pool.connect_for(ANSWER_WITHIN), Ok) {
            let sql = "update server set process = $2 where id = $1::text::uuid";
            // A lease that is not released expires.
            let _: Result<_, StoreError> = session.query(sql, &[&self.id, &STOPPED], "leaving");
        }
    }

    fn renew_once(&self, session: &Session, pool: &Pool, found: Option<Found>) -> Result<(), StoreError> {
        let sent = self.begun.elapsed();
        let sql = "with before as (select id, seen_at from server where id = $1::text::uuid for update) \
                   update server s set seen_at = clock_timestamp() from before b where s.id = b.id \
                   returning (extract(epoch from b.seen_at) * 1000000)::bigint, \
                   (extract(epoch from s.seen_at) * 1000000)::bigint";
        if let Some(row) = session.query(sql, &[&self.id], "renewing the ownership lease")?.first() {
            self.note_found(found, get(row, 0)?, get(row, 1)?);
            self.note_renewed(sent);
            return Ok(());
        }
        // Another server holds or held the lease, so in-memory state may be stale.
        if self.held_until.swap(0, Ordering::AcqRel) != 0 {
            tracing::error!("another server took the ownership lease; standing by");
        }
        // Without locks, so that a server that stands by cannot delay the holder's renewals.
        if let Some(holder) = Holder::read(session)?.filter(|holder| !holder.is_overdue) {
            return Err(taken_over(&holder.name));
        }
        schema::check_supported(session, &pool.settings().schema)?;
        match self.ask(pool)? {
            Asked::Taken { .. } => Ok(()),
            Asked::Busy { name, .. } => Err(taken_over(&name)),
        }
    }

    /// Compares the row with what was left there. `before` and `now` are when it was renewed, in microseconds.
    fn note_found(&self, found: Option<Found>, before: i64, now: i64) {
        let mut renewed = lock(&self.renewed);
        let lacks = found.as_ref().is_some_and(|found| found.lacks);
        let went_back = before < renewed.1 || lacks;
        let moved = found.map(|found| found.identity).filter(|identity| *identity != renewed.0);
        if went_back || moved.is_some() {
            tracing::warn!(
                went_back,
                moved = moved.is_some(),
                "the database failed over or was restored; reopening all environments"
            );
            self.lived_lately.store(now.saturating_sub(before) < LATELY_MICROS, Ordering::Release);
            self.hold.fetch_add(1, Ordering::AcqRel);
        }
        let identity = moved.unwrap_or_else(|| std::mem::take(&mut renewed.0));
        *renewed = (identity, now);
    }

    /// A connection, and, if it is a new one, to what it leads.
    fn connected(
        &self,
        session: Option<Session>,
        pool: &Pool,
    ) -> Result<(Session, Option<Found>), StoreError> {
        if let Some(session) = session {
            return Ok((session, None));
        }
        let session = pool.connect_for(ANSWER_WITHIN)?;
        let found = Found { identity: Identity::of(&session)?, lacks: self.memory.is_lost(&session)? };
        Ok((session, Some(found)))
    }

    fn note_renewed(&self, sent: Duration) {
        let until = sent.saturating_add(HELD_FOR).as_nanos();
        self.held_until.store(u64::try_from(until).unwrap_or(u64::MAX), Ordering::Release);
    }

    /// Takes the ownership lease if it is free.
    fn ask(&self, pool: &Pool) -> Result<Asked, StoreError> {
        let sent = self.begun.elapsed();
        let asked = pool.with(|session| {
            let result = self.ask_in_transaction(session);
            if result.is_err() {
                // The error that counts is the one that led here.
                let _: Result<(), StoreError> = session.batch("rollback", "acquiring the ownership lease");
            }
            result
        })?;
        if let Asked::Taken { lived_lately, identity, seen_at, replaced } = &asked {
            for server in replaced {
                if let Err(error) = pool.end_stalled_transactions(server) {
                    tracing::warn!(%error, "cannot end the previous server's transactions");
                }
            }
            *lock(&self.renewed) = (identity.clone(), *seen_at);
            self.lived_lately.store(*lived_lately, Ordering::Release);
            self.hold.fetch_add(1, Ordering::AcqRel);
            self.note_renewed(sent);
        }
        Ok(asked)
    }

    fn ask_in_transaction(&self, session: &Session) -> Result<Asked, StoreError> {
        let context = "acquiring the ownership lease";
        let identity = Identity::of(session)?;
        let others = if identity.has_control_data() { OTHERS } else { OTHERS_NEVER_OLD };
        session.batch("begin; lock table server in exclusive mode", context)?;
        let mut youngest = f64::INFINITY;
        for row in session.query(others, &[&self.id], context)? {
            let (process, seen_at): (String, String) = (get(&row, 1)?, get(&row, 2)?);
            let (age, is_old): (f64, bool) = (get(&row, 3)?, get(&row, 4)?);
            youngest = youngest.min(age);
            let is_free = process == STOPPED || is_old || process::is_gone(&process);
            if !is_free && !self.has_watched(&seen_at) {
                session.batch("rollback", context)?;
                return Ok(Asked::Busy { name: get(&row, 0)?, seen_at, age });
            }
        }
        let sql = "insert into server values ($1::text::uuid, $2, $3, clock_timestamp(), clock_timestamp()) \
                   on conflict (id) do update set seen_at = excluded.seen_at, process = excluded.process \
                   returning (extract(epoch from seen_at) * 1000000)::bigint";
        let rows = session.query(sql, &[&self.id, &process::name(), &process::this()], context)?;
        let seen_at = rows.first().map_or(Ok(0), |row| get(row, 0))?;
        let sql = "delete from server where id <> $1::text::uuid returning id::text";
        let replaced = session.query(sql, &[&self.id], context)?;
        let replaced = replaced.iter().map(|row| get(row, 0)).collect::<Result<_, _>>()?;
        session.batch("commit", context)?;
        Ok(Asked::Taken { lived_lately: youngest * 1e6 < LATELY_MICROS as f64, identity, seen_at, replaced })
    }

    /// Whether a row has stayed as it is for long enough while this server looked on.
    fn has_watched(&self, seen_at: &str) -> bool {
        let mut watched = lock(&self.watched);
        match &*watched {
            Some((before, since)) if before == seen_at => since.elapsed() > FREE_AFTER,
            _ => {
                *watched = Some((seen_at.to_owned(), Instant::now()));
                false
            }
        }
    }
}

/// What a new connection leads to.
struct Found {
    identity: Identity,
    /// Something that was seen durable is not there.
    lacks: bool,
}

/// All other rows, and whether one is old. That cannot be told where the database was started, promoted or, as only a new
/// timeline shows for a while, is promoted just now: somebody may have renewed the row where the database was before.
const OTHERS: &str = "select name, process, seen_at::text, extract(epoch from clock_timestamp() - seen_at)::float8, \
     clock_timestamp() - greatest(seen_at, pg_postmaster_start_time(), c.checkpoint_time) > interval '5 seconds' \
     and c.timeline_id = ('x' || substr(pg_walfile_name(pg_current_wal_insert_lsn()), 1, 8))::bit(32)::int \
     from server, pg_control_checkpoint() c where id <> $1::text::uuid order by seen_at desc";

/// The same without control data. A promotion cannot be ruled out, so a row has to be watched.
const OTHERS_NEVER_OLD: &str = "select name, process, seen_at::text, \
     extract(epoch from clock_timestamp() - seen_at)::float8, false \
     from server where id <> $1::text::uuid order by seen_at desc";

const NO_CONTROL_DATA: &str = "cannot run pg_control_system, pg_control_checkpoint, pg_current_wal_insert_lsn or \
     pg_walfile_name: a database restart or failover while this server is stopped will count as a restore, \
     which invalidates leases";

/// A server that was there within this time counts as having been there lately.
const LATELY_MICROS: i64 = 60_000_000;

fn taken_over(name: &str) -> StoreError {
    StoreError::new(StoreErrorKind::Unavailable, format!("{name} {TAKEN_OVER}"))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns whether [`Presence::take`] failed because another server holds the ownership lease.
pub(crate) fn is_busy(error: &StoreError) -> bool {
    error.context.starts_with(BUSY)
}

/// Returns a random server ID.
pub(crate) fn new_id() -> String {
    let bits = fastrand::u128(..);
    let hex = format!("{bits:032x}");
    let part = |from: usize, to: usize| hex.get(from..to).unwrap_or_default();
    format!("{}-{}-{}-{}-{}", part(0, 8), part(8, 12), part(12, 16), part(16, 20), part(20, 32))
}
