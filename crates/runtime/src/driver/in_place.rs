//! Lets a caller submit several commands as one round, and do that round's I/O on its own thread. Waking a pool thread,
//! and being woken by it, can take longer than a flush.
//!
//! The caller holds no turn during the I/O, so other callers queue up behind its commit as they would behind a writer's.
//!
//! Invariant: commits reach the store in order. A caller keeps only the oldest commit in flight, and a writer thread
//! finishes that one before any work of its own on the slot.

use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::lock;
use super::pools::{ReadJob, WriteJob};
use super::slot::Slot;

/// Enough for the intake, some rows and the commit. Whatever follows is probably other callers' work.
const OPERATIONS_MAX: usize = 3;
/// The longest commit that counts as [`Wait::Brief`].
pub(super) const BRIEF_MAX: Duration = Duration::from_micros(500);

thread_local! {
    static GATHERING: RefCell<Option<Round>> = const { RefCell::new(None) };
}

/// How long a round's I/O is likely to take.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Wait {
    /// The store is on a local disk, and its last commit took so little that a thread switch would be noticeable.
    Brief,
    /// Anything else.
    Long,
}

/// The I/O that a turn leaves to its own thread.
#[derive(Default)]
pub(crate) enum Kept {
    /// The thread must not block.
    #[default]
    Refused,
    /// The thread would do one operation.
    Offered,
    /// The commit in [`Slot::kept_commit`].
    Commit,
    Read(ReadJob),
}

impl Kept {
    /// Keeps a read, or returns it.
    pub(super) fn offer_read(&mut self, job: ReadJob) -> Option<ReadJob> {
        if !matches!(self, Self::Offered) || job.work.claims() {
            return Some(job);
        }
        *self = Self::Read(job);
        None
    }

    /// Keeps the oldest commit in flight, or returns it.
    pub(super) fn offer_commit(&mut self, slot: &Slot, job: WriteJob) -> Option<WriteJob> {
        if matches!(self, Self::Offered)
            && let Ok(mut kept) = slot.kept_commit.try_lock()
            && kept.is_none()
        {
            *self = Self::Commit;
            *kept = Some(job);
            return None;
        }
        Some(job)
    }
}

/// Commands that have been submitted to one environment and not started. Dropping it starts them on the engine's threads.
#[derive(Debug, Default)]
pub struct Round {
    /// The slot, and its number of pending commands.
    submitted: Option<(Arc<Slot>, usize)>,
}

/// Ends the gathering, also after a panic.
struct Gathering;

impl Drop for Gathering {
    fn drop(&mut self) {
        drop(GATHERING.take());
    }
}

impl Round {
    /// Holds back the commands that `submit` submits on this thread. Within another call, they join that one's round.
    pub fn gather<T>(submit: impl FnOnce() -> T) -> (T, Self) {
        if GATHERING.with_borrow(Option::is_some) {
            return (submit(), Self::default());
        }
        GATHERING.set(Some(Self::default()));
        let _gathering = Gathering;
        (submit(), GATHERING.take().unwrap_or_default())
    }

    /// Starts the commands. If their environment was idle, passes their I/O to `block`, which must call it where it may
    /// block for as long as the store takes. For [`Wait::Long`], that is outside any async runtime.
    pub fn run_in_place(mut self, block: impl Fn(Wait, &mut dyn FnMut())) {
        let Some(shared) = self.submitted.as_ref().and_then(|(slot, _)| slot.shared.upgrade()) else {
            return;
        };
        let Ok(_only_caller) = shared.in_place.try_lock() else { return };
        let is_due = |(slot, waiting): &mut (Arc<Slot>, usize)| {
            slot.is_open() && *waiting >= slot.enough.load(Ordering::SeqCst)
        };
        let Some((slot, _)) = self.submitted.take_if(is_due) else { return };
        let mut kept = slot.run_keeping();
        if !matches!(kept, Kept::Commit | Kept::Read(_)) {
            return;
        }
        if slot.commits_briefly.load(Ordering::Relaxed) {
            slot.finish_kept(kept, |io| block(Wait::Brief, io));
        } else {
            let mut finish = || slot.finish_kept(std::mem::take(&mut kept), |io| io());
            block(Wait::Long, &mut || millpond_store::blocking::allow(&mut finish));
        }
    }
}

impl Drop for Round {
    fn drop(&mut self) {
        if let Some((slot, waiting)) = self.submitted.take() {
            slot.poke(waiting);
        }
    }
}

impl Slot {
    /// As [`Slot::poke`], unless this thread is gathering a round.
    pub(super) fn poke_or_gather(self: &Arc<Self>, waiting: usize) {
        let is_gathered = GATHERING.with_borrow_mut(|round| {
            let Some(round) = round else { return false };
            let fits = round.submitted.as_ref().is_none_or(|(slot, _)| Arc::ptr_eq(slot, self));
            if fits {
                round.submitted = Some((Arc::clone(self), waiting));
            }
            fits
        });
        if !is_gathered {
            self.poke(waiting);
        }
    }

    fn finish_kept(self: &Arc<Self>, mut kept: Kept, block: impl Fn(&mut dyn FnMut())) {
        for done in 1..=OPERATIONS_MAX {
            match kept {
                Kept::Refused | Kept::Offered => return,
                Kept::Commit => {
                    block(&mut || self.write_kept());
                    break;
                }
                Kept::Read(job) => {
                    let mut job = Some(job);
                    block(&mut || _ = job.take().map(ReadJob::run));
                }
            }
            if done == OPERATIONS_MAX {
                break;
            }
            kept = self.run_keeping();
        }
        self.run_here();
    }

    /// Returns once the kept commit, if there is one, has ended.
    pub(super) fn write_kept(&self) {
        let mut kept = lock(&self.kept_commit);
        if let Some(job) = kept.take() {
            job.run();
        }
    }
}
