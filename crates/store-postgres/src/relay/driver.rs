//! The task that owns the relay's one database connection.
//!
//! Each database connection is a *term*, and frames are addressed to it. A term ends on any error, since the fate of
//! its last statement is unknown, and when its registration is about to expire. So a server that was frozen does not
//! execute requests whose senders have given up on it.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::try_join;
use millpond_store::{Outage, StoreError, StoreErrorKind};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_postgres::{AsyncMessage, Client, Statement};

use super::connections::Connections;
use super::frames::{self, BATCH_BYTES, CHANNEL, Frame, Frames};
use super::registry::{RENEW, Registry};
use super::stream::Stream;
use super::{Command, Shared, lock, random};
use crate::error::{before_commit, is_undefined_table};
use crate::presence::{HELD_FOR, RENEW_EVERY};
use crate::row::get;
use crate::session::{preparation, quoted};
use crate::{process, schema};

/// The interval of renewals while no server is serving, and of attempts to connect.
const RETRY_EVERY: Duration = Duration::from_millis(200);
/// The minimum interval of renewals, however many announcements arrive.
const RENEWAL_GAP: Duration = Duration::from_millis(10);
/// How often frames are read without a notification, in case one was missed.
const POLL_EVERY: Duration = Duration::from_secs(2);
/// The owner vacuums after it has read and written about this many bytes, and otherwise at this interval.
const VACUUM_AFTER_BYTES: usize = 16 << 20;
const VACUUM_EVERY: Duration = Duration::from_secs(300);
/// What a frame counts for beyond its data. It exceeds a row's overhead, because dead index entries slow reads.
const FRAME_BYTES: usize = 1_000;

/// Frames are not durable, so their commits need not wait for a standby. A statement that waits for a migration's
/// lock must not outlive its term.
const SETTINGS: &str =
    "set synchronous_commit = off; set lock_timeout = '3s'; set client_min_messages = error";

type Commands = mpsc::UnboundedReceiver<Command>;

/// Runs one term after another, until the server leaves or all handles are dropped.
pub(super) async fn run(
    shared: Arc<Shared>,
    handle: mpsc::WeakUnboundedSender<Command>,
    mut commands: Commands,
) {
    let (begun, mut outage, mut had_tables) = (Instant::now(), Outage::default(), false);
    let mut refreshes = Vec::new();
    loop {
        let mut pause = RETRY_EVERY;
        let error = match timeout(HELD_FOR * 2, Term::begin(&shared, &handle))
            .await
            .unwrap_or_else(|_| Err(late()))
        {
            Ok(Some(mut term)) => {
                had_tables = true;
                shared.is_dropped.store(false, Ordering::Release);
                term.refreshes = std::mem::take(&mut refreshes);
                let Err(error) = term.run(&mut commands).await else { return };
                if shared.registry.borrow().was_read() {
                    let _: Option<Duration> = outage.over(begun.elapsed());
                    tracing::info!(%error, "the relay's connections have ended");
                    None
                } else {
                    // The database accepts connections but no registration, as when it is read-only.
                    pause = RENEW_EVERY;
                    Some(error)
                }
            }
            Ok(None) => {
                shared.is_dropped.store(had_tables, Ordering::Release);
                pause = RENEW_EVERY;
                None
            }
            Err(error) => Some(error),
        };
        shared.registry.send_replace(Registry::default());
        refreshes.clear();
        // A server that is serving reports the outage through its ownership lease.
        if let Some(error) = error.filter(|_| had_tables && lock(&shared.listener).is_none())
            && let Some(lasted) = outage.failed(begun.elapsed())
        {
            tracing::warn!(%error, ?lasted, "cannot reach the relay");
        }
        let retry_at = Instant::now() + pause.mul_f64(0.5 + fastrand::f64());
        while let Ok(command) = timeout_at(retry_at, commands.recv()).await {
            match command {
                None | Some(Command::Leave(_)) => return,
                Some(Command::Refresh(done)) => refreshes.push(done),
                Some(Command::Announce) => {}
                Some(Command::Open { .. } | Command::Write { .. } | Command::Close { .. }) => continue,
            }
            break;
        }
    }
}

/// What the database connection has reported besides results.
#[derive(Default)]
struct Notifications {
    has_frames: AtomicBool,
    has_announcement: AtomicBool,
    wake: Notify,
}

struct Term<'a> {
    shared: &'a Arc<Shared>,
    handle: &'a mpsc::WeakUnboundedSender<Command>,
    number: i64,
    client: Client,
    renew: Statement,
    frames: Frames,
    /// The channel of announcements to all servers of the schema.
    everyone: String,
    notifications: Arc<Notifications>,
    connections: Connections,
    refreshes: Vec<oneshot::Sender<()>>,
    announces: bool,
    renewed_at: Instant,
    renew_at: Instant,
    read_at: Instant,
    vacuumed_at: Instant,
    dead_bytes: usize,
    vacuum: JoinSet<()>,
    /// Aborted with the term, so that a dead socket is not waited for.
    _socket: JoinSet<()>,
}

impl<'a> Term<'a> {
    /// Connects and listens. Returns `None` if the schema has no relay.
    async fn begin(
        shared: &'a Arc<Shared>,
        handle: &'a mpsc::WeakUnboundedSender<Command>,
    ) -> Result<Option<Self>, StoreError> {
        let context = "connecting to the relay";
        let number = random()?;
        let (own, notifications) = (format!("{CHANNEL}{number}"), Arc::<Notifications>::default());
        let (client, socket) = connect(shared, own.clone(), Arc::clone(&notifications)).await?;
        let (renew, frames) = match try_join(client.prepare(RENEW), Frames::prepare(&client)).await {
            Err(error) if is_undefined_table(&error) => return Ok(None),
            prepared => prepared.map_err(before_commit(context))?,
        };
        let digest = client.query_one("select md5($1)", &[&shared.settings.schema]).await;
        let everyone = format!("{CHANNEL}{}", get::<&str>(&digest.map_err(before_commit(context))?, 0)?);
        let listen = format!("listen {}; listen {}", quoted(&own), quoted(&everyone));
        client.batch_execute(&listen).await.map_err(before_commit(context))?;
        let now = Instant::now();
        Ok(Some(Self {
            shared,
            handle,
            number,
            client,
            renew,
            frames,
            everyone,
            notifications,
            connections: Connections::default(),
            refreshes: Vec::new(),
            announces: true,
            renewed_at: now,
            renew_at: now,
            read_at: now,
            vacuumed_at: now,
            dead_bytes: 0,
            vacuum: JoinSet::new(),
            _socket: socket,
        }))
    }

    /// Returns `Ok` once the server has left.
    async fn run(&mut self, commands: &mut Commands) -> Result<(), StoreError> {
        let mut next = None;
        loop {
            while let Some(command) = next.take().or_else(|| commands.try_recv().ok()) {
                if let Some(_done) = self.apply(command) {
                    // A registration that stays expires.
                    drop(timeout(RENEW_EVERY, self.leave()).await);
                    return Ok(());
                }
                if self.connections.outbox_bytes() >= BATCH_BYTES {
                    break;
                }
            }
            timeout_at(self.renewed_at + HELD_FOR, self.step()).await.unwrap_or_else(|_| Err(late()))?;
            if self.connections.has_outgoing() {
                continue;
            }
            tokio::select! {
                command = commands.recv() => next = Some(command.unwrap_or_else(|| Command::Leave(oneshot::channel().0))),
                () = self.notifications.wake.notified() => {}
                () = sleep_until(self.renew_at) => {}
            }
        }
    }

    /// Returns the sender of a command to leave.
    fn apply(&mut self, command: Command) -> Option<oneshot::Sender<()>> {
        match command {
            Command::Open { connection, peer, received } => self.connections.open(connection, peer, received),
            Command::Write { connection, data } => self.connections.write(connection, data),
            Command::Close { connection } => self.connections.close(connection),
            Command::Refresh(done) => {
                self.refreshes.push(done);
                self.renew_at = Instant::now();
            }
            Command::Announce => (self.announces, self.renew_at) = (true, Instant::now()),
            Command::Leave(done) => return Some(done),
        }
        None
    }

    async fn step(&mut self) -> Result<(), StoreError> {
        self.check()?;
        if self.notifications.has_announcement.swap(false, Ordering::AcqRel) {
            self.renew_at = self.renew_at.min(self.renewed_at + RENEWAL_GAP);
        }
        if Instant::now() < self.renew_at {
            return self.exchange(false).await;
        }
        let (sent_at, registry) = (Instant::now(), self.renew().await?);
        // Checked first, so that a renewal that comes too late does not revive the term.
        self.check()?;
        // A server writes its last frames before it leaves, so they are read before its connections end.
        let orphans = self.connections.orphans(|peer| registry.has_term(peer));
        self.exchange(!orphans.is_empty() || self.read_at.elapsed() >= POLL_EVERY).await?;
        orphans.into_iter().for_each(|connection| self.connections.close(connection));
        self.renewed_at = sent_at;
        self.renew_at = sent_at + if registry.is_served() { RENEW_EVERY } else { RETRY_EVERY };
        self.shared.registry.send_replace(registry);
        self.refreshes.clear();
        self.vacuum_if_due();
        Ok(())
    }

    fn check(&self) -> Result<(), StoreError> {
        if self.client.is_closed() {
            return Err(StoreError::new(StoreErrorKind::Unavailable, "the database closed the connection"));
        }
        if self.renewed_at.elapsed() < HELD_FOR { Ok(()) } else { Err(late()) }
    }

    async fn renew(&mut self) -> Result<Registry, StoreError> {
        let Shared { id, role, key, listener, .. } = &**self.shared;
        let (read_at, is_serving) = (Instant::now().into_std(), lock(listener).is_some());
        let (name, process, version) = (process::name(), process::this(), env!("CARGO_PKG_VERSION"));
        let (known, role) = (schema::known(), role.name());
        let rows = self
            .client
            .query(
                &self.renew,
                &[id, &name, &process, &version, &known, &role, &key.public, &self.number, &is_serving],
            )
            .await;
        let registry = Registry::read(&rows.map_err(before_commit("registering with the relay"))?, read_at)?;
        if std::mem::take(&mut self.announces) {
            self.announce().await?;
        }
        Ok(registry)
    }

    async fn announce(&self) -> Result<(), StoreError> {
        let sql = format!("notify {}", quoted(&self.everyone));
        self.client.batch_execute(&sql).await.map_err(before_commit("notifying the other servers"))
    }

    /// Writes the outgoing frames and, if there may be any, reads incoming ones, in one round trip.
    async fn exchange(&mut self, must_read: bool) -> Result<(), StoreError> {
        let reads = self.notifications.has_frames.swap(false, Ordering::AcqRel) || must_read;
        let outgoing = self.connections.take_outgoing();
        let read = async {
            match reads {
                true => self.frames.read(&self.client, self.number, self.connections.cursors()).await,
                false => Ok(Vec::new()),
            }
        };
        let ((), incoming) = try_join(self.frames.write(&self.client, self.number, &outgoing), read).await?;
        self.check()?;
        if reads {
            self.read_at = Instant::now();
        }
        let size = |frame: &Frame| FRAME_BYTES + frame.data.as_ref().map_or(0, Vec::len);
        self.dead_bytes = self.dead_bytes.saturating_add(outgoing.iter().chain(&incoming).map(size).sum());
        if incoming.iter().map(size).sum::<usize>() >= BATCH_BYTES {
            self.notifications.frames_arrived();
        }
        let Some(commands) = self.handle.upgrade() else { return Ok(()) };
        for frame in incoming {
            self.connections.receive(frame, |connection| {
                // Its later frames may be there already.
                self.notifications.frames_arrived();
                let (stream, received) = Stream::new(connection, commands.clone());
                // Without a listener the stream is dropped, which closes the connection.
                drop(lock(&self.shared.listener).as_ref().map(|listener| listener.send(stream)));
                received
            });
        }
        Ok(())
    }

    /// Vacuums on a connection of its own, since this one must not pause.
    fn vacuum_if_due(&mut self) {
        while self.vacuum.try_join_next().is_some() {}
        let is_due = self.dead_bytes >= VACUUM_AFTER_BYTES || self.vacuumed_at.elapsed() >= VACUUM_EVERY;
        if !is_due || !self.vacuum.is_empty() || lock(&self.shared.listener).is_none() {
            return;
        }
        (self.dead_bytes, self.vacuumed_at) = (0, Instant::now());
        let shared = Arc::clone(self.shared);
        let vacuum = async move {
            let (client, _socket) = connect(&shared, String::new(), Arc::default()).await?;
            frames::vacuum(&client).await.map_err(before_commit("vacuuming the relay"))
        };
        self.vacuum.spawn(vacuum.map(|result| {
            if let Err(error) = result {
                tracing::warn!(%error, "cannot vacuum the relay's table");
            }
        }));
    }

    async fn leave(&mut self) -> Result<(), StoreError> {
        self.exchange(false).await?;
        let sql = "delete from relay_server where id = $1::text::uuid";
        self.client.execute(sql, &[&self.shared.id]).await.map_err(before_commit("leaving the relay"))?;
        self.announce().await
    }
}

impl Notifications {
    fn frames_arrived(&self) {
        self.has_frames.store(true, Ordering::Release);
        self.wake.notify_one();
    }
}

/// Connects to the database. A notification on the channel `own` means frames, and any other an announcement.
async fn connect(
    shared: &Shared,
    own: String,
    notifications: Arc<Notifications>,
) -> Result<(Client, JoinSet<()>), StoreError> {
    let (client, mut connection) = shared.target.connect(shared.settings.connect_timeout).await?;
    let mut socket = JoinSet::new();
    socket.spawn(async move {
        while let Some(Ok(message)) = poll_fn(|context| connection.poll_message(context)).await {
            let AsyncMessage::Notification(notification) = message else { continue };
            if notification.channel() == own {
                notifications.frames_arrived();
            } else {
                notifications.has_announcement.store(true, Ordering::Release);
                notifications.wake.notify_one();
            }
        }
        drop(connection);
        notifications.wake.notify_one();
    });
    let settings = format!("{}; {SETTINGS}", preparation(&shared.settings.schema));
    client.batch_execute(&settings).await.map_err(before_commit("preparing a connection"))?;
    Ok((client, socket))
}

fn late() -> StoreError {
    StoreError::new(StoreErrorKind::Unavailable, "the relay's registration was not renewed in time")
}
