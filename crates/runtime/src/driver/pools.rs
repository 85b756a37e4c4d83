//! The jobs of writers and readers, and the apply and reader threads. The threads exit when the engine is dropped.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use crossbeam_channel::{Receiver, Sender, unbounded};
use millpond_rules::id::{MessageId, Sequence};
use millpond_rules::{ChangeSet, RowKey, Scan};
use millpond_store::{Store, StoreError, StoreErrorKind, StoreReader};
use tokio::sync::oneshot;

use crate::commit::{CommitFailure, commit};
use crate::driver::backup::CopyJob;
use crate::driver::counters::{Committed, ExternalRefused};
use crate::driver::in_place::BRIEF_MAX;
use crate::driver::lock;
use crate::driver::slot::{Event, Slot};
use crate::environment::ReadId;
use crate::health::Cause;
use crate::{EngineSettings, LOG_TARGET};

pub(crate) struct WriteJob {
    pub(crate) slot: Arc<Slot>,
    pub(crate) opening: u64,
    pub(crate) work: WriteWork,
}

impl WriteJob {
    /// Writes, and leaves the result for the slot's next turn.
    pub(super) fn run(self) {
        let slot = Arc::clone(&self.slot);
        let _running = slot.watch(Cause::WriteHangs);
        contain(&slot, self.opening, || run_write(self));
        slot.enough.store(0, Ordering::SeqCst);
    }
}

pub(crate) enum WriteWork {
    Commit {
        changes: Box<ChangeSet>,
        /// The number of commands in its round.
        commands: usize,
        /// When it was queued, on the monotonic clock.
        handed_over_at: Duration,
    },
    Copy(CopyJob),
    Space,
}

pub(crate) struct ReadJob {
    pub(crate) slot: Arc<Slot>,
    pub(crate) opening: u64,
    pub(crate) work: ReadWork,
}

impl ReadJob {
    /// Reads, and returns whether the slot needs a turn.
    pub(super) fn run(self) -> bool {
        let slot = Arc::clone(&self.slot);
        let brings = !matches!(self.work, ReadWork::Chunk(..));
        let _running = slot.watch(Cause::ReadHangs);
        contain(&slot, self.opening, || run_read(self)) || brings
    }
}

pub(crate) enum ReadWork {
    /// A read of a pinned chunk. The result bypasses the environment and goes straight to the caller.
    Chunk(MessageId, u32, ChunkReply),
    Rows(ReadId, Vec<RowKey>),
    Contents(ReadId, Vec<Sequence>),
    Scan(ReadId, Scan),
    External(ReadId, usize),
}

impl ReadWork {
    /// Returns whether it claims leases, which is slower while application transactions hold them.
    pub(crate) fn claims(&self) -> bool {
        matches!(self, Self::Rows(_, keys) if keys.iter().any(|key| matches!(key, RowKey::Claim(_))))
    }
}

pub(crate) type ChunkReply = oneshot::Sender<Result<Option<Vec<u8>>, StoreError>>;

type Channel<T> = (Sender<T>, Receiver<T>);

pub(crate) struct Pools {
    pub(crate) run: Channel<Arc<Slot>>,
    pub(crate) readers: Channel<ReadJob>,
    pub(crate) claimer: Channel<ReadJob>,
}

impl Pools {
    pub(crate) fn new() -> Self {
        Self { run: unbounded(), readers: unbounded(), claimer: unbounded() }
    }

    pub(crate) fn spawn(self, settings: &EngineSettings) {
        for _ in 0..settings.apply_threads.max(1) {
            let receiver = self.run.1.clone();
            start("apply", move || receiver.iter().for_each(|slot| slot.run_queued()));
        }
        for _ in 0..settings.reader_threads.max(1) {
            let receiver = self.readers.1.clone();
            start("reader", move || read_all(&receiver));
        }
        start("claimer", move || read_all(&self.claimer.1));
    }
}

fn read_all(jobs: &Receiver<ReadJob>) {
    for job in jobs {
        let slot = Arc::clone(&job.slot);
        if job.run() {
            slot.run_here();
        }
    }
}

pub(crate) fn start(name: &str, body: impl FnOnce() + Send + 'static) {
    let started = thread::Builder::new().name(format!("millpond-{name}")).spawn(body);
    if let Err(error) = started {
        tracing::error!(target: LOG_TARGET, %error, name, "cannot start a thread");
    }
}

/// Runs `work`, and returns whether it panicked. A panic in a store fails its environment, but not this
/// shared thread.
fn contain(slot: &Arc<Slot>, opening: u64, work: impl FnOnce()) -> bool {
    let panicked = catch_unwind(AssertUnwindSafe(work)).is_err();
    if panicked {
        slot.bring(opening, Event::Panicked);
    }
    panicked
}

fn run_write(job: WriteJob) {
    let mut held = lock(&job.slot.store);
    let store = held.as_mut().filter(|(opening, _)| *opening == job.opening);
    let mut space = None;
    let event = match (job.work, store) {
        (WriteWork::Commit { changes, commands, handed_over_at }, Some((_, store))) => {
            let result = timed_commit(&job.slot, store.as_mut(), &changes, commands, handed_over_at);
            if result.is_ok() && job.slot.note_stored(&changes) {
                space = measure(&job.slot, store.as_mut());
            }
            if result.is_err() {
                // The next commit may already be queued, and depends on this one. A lost commit's number is
                // consumed, so the store itself would not reject its successor.
                *held = None;
            }
            Event::Committed(changes.commit, result)
        }
        (WriteWork::Commit { changes, .. }, None) => {
            let error = StoreError::new(StoreErrorKind::Closed, "commit");
            Event::Committed(changes.commit, Err(CommitFailure { unknown: false, error }))
        }
        (WriteWork::Copy(copy), store) => {
            let left = copy.step(store.map(|(_, store)| store.as_mut()));
            drop(held);
            // Requeue the copy behind the waiting commits.
            if let (Some(left), Some(shared)) = (left, job.slot.shared.upgrade()) {
                let (slot, opening) = (Arc::clone(&job.slot), job.opening);
                shared.writers.queue(WriteJob { slot, opening, work: WriteWork::Copy(left) });
            }
            return;
        }
        (WriteWork::Space, Some((_, store))) => match measure(&job.slot, store.as_mut()) {
            Some(event) => event,
            None => return,
        },
        (WriteWork::Space, None) => return,
    };
    // Reported before a reader can find the store gone and report that instead.
    job.slot.bring(job.opening, event);
    if let Some(event) = space {
        job.slot.bring(job.opening, event);
    }
    drop(held);
}

/// Commits, and records metrics on success.
fn timed_commit(
    slot: &Slot,
    store: &mut dyn Store,
    changes: &ChangeSet,
    commands: usize,
    handed_over_at: Duration,
) -> Result<(), CommitFailure> {
    let Some(shared) = slot.shared.upgrade() else { return commit(store, changes) };
    let begun = shared.clock.read().monotonic;
    commit(store, changes)?;
    let took = shared.clock.read().monotonic.saturating_sub(begun);
    slot.health.note_commit(begun);
    let flush = store.last_flush();
    // Only a store that flushes a disk itself reports that.
    slot.commits_briefly.store(flush.is_some() && took <= BRIEF_MAX, Ordering::Relaxed);
    shared.counters.committed(&Committed {
        waited: begun.saturating_sub(handed_over_at),
        took,
        flush,
        rows: changes.row_count(),
        commands,
        external_refused: ExternalRefused::of(changes),
    });
    Ok(())
}

fn measure(slot: &Slot, store: &mut dyn Store) -> Option<Event> {
    let now = slot.shared.upgrade()?.clock.read().monotonic;
    slot.measure_space(store, now).map(Event::Space)
}

fn run_read(job: ReadJob) {
    let (slot, opening) = (&job.slot, job.opening);
    let mut taken = take_reader(slot, opening);
    let event = match job.work {
        ReadWork::Chunk(message, number, reply) => {
            let chunk = on(&mut taken, |reader| reader.chunk(message.sequence, number));
            // Before the reply, so that the reader's next request finds it recorded.
            if chunk.as_ref().is_err_and(|error| error.kind == StoreErrorKind::Corrupt) {
                slot.bring(opening, Event::Damaged(message));
            }
            // The caller may have gone.
            let _ = reply.send(chunk);
            None
        }
        ReadWork::Rows(read, keys) => Some(Event::Rows(read, on(&mut taken, |reader| reader.read(&keys)))),
        ReadWork::Contents(read, messages) => {
            Some(Event::Contents(read, on(&mut taken, |reader| reader.contents(&messages))))
        }
        ReadWork::External(read, limit) => {
            Some(Event::External(read, on(&mut taken, |reader| reader.external(limit))))
        }
        ReadWork::Scan(read, scan) => Some(Event::Page(read, on(&mut taken, |reader| reader.scan(&scan)))),
    };
    if let Ok(reader) = taken {
        lock(&slot.readers).push((opening, reader));
    }
    if let Some(event) = event {
        slot.bring(opening, event);
    }
}

/// Runs a read, or returns the error that prevented getting a reader.
fn on<T>(
    reader: &mut Result<Box<dyn StoreReader>, StoreError>,
    read: impl FnOnce(&mut dyn StoreReader) -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    match reader {
        Ok(reader) => read(reader.as_mut()),
        Err(error) => Err(StoreError::new(error.kind, error.context.clone())),
    }
}

/// Returns an idle or new reader for the given opening. There is at most one per reader or claim thread, and one for a caller.
fn take_reader(slot: &Slot, wanted: u64) -> Result<Box<dyn StoreReader>, StoreError> {
    let mut readers = lock(&slot.readers);
    // A download may ask for an opening that has ended, so keep the readers of later ones.
    readers.retain(|(opening, _)| *opening >= wanted);
    if let Some(free) = readers.iter().position(|(opening, _)| *opening == wanted) {
        return Ok(readers.swap_remove(free).1);
    }
    drop(readers);
    let mut held = lock(&slot.store);
    match held.as_mut().filter(|(opening, _)| *opening == wanted) {
        Some((_, store)) => store.reader(),
        None => Err(StoreError::new(StoreErrorKind::Closed, "read")),
    }
}
