//! Online backups. Each environment is copied on its writer's connection, a few pages between commits,
//! because a copy on another connection would restart at every write. The copy finishes under any load. A
//! commit waits for at most one step, plus the pages added since the previous step.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use millpond_rules::Command;
use millpond_store::{BackedUp, Backup, CopyProgress, Store, StoreError, StoreErrorKind};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use crate::EngineError;
use crate::driver::pools::{WriteJob, WriteWork};
use crate::driver::slot::{Phase, Slot, State};
use crate::driver::{Shared, lock, unavailable};

/// The number of pages copied per step.
const STEP_PAGES: u32 = 256;

/// The progress of a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BackupProgress {
    /// The environment that is being copied.
    pub environment: String,
    /// The number of environments copied and verified.
    pub done: usize,
    /// The total number of environments to copy.
    pub total: usize,
    /// The progress of the current environment.
    pub copy: CopyProgress,
}

/// The backup of one environment, in progress.
pub(crate) struct CopyJob {
    to: PathBuf,
    begun: bool,
    /// The number of pages that remained after the last step.
    left: u64,
    progress_sender: UnboundedSender<Result<CopyProgress, StoreError>>,
    _open: KeptOpen,
}

/// A guard that prevents an idle close during a backup.
struct KeptOpen(Arc<AtomicUsize>);

impl KeptOpen {
    fn new(slot: &Slot) -> Self {
        slot.copies.fetch_add(1, Ordering::AcqRel);
        Self(Arc::clone(&slot.copies))
    }
}

impl Drop for KeptOpen {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

impl CopyJob {
    /// Runs one step, and returns the job if it is unfinished.
    pub(crate) fn step(mut self, store: Option<&mut (dyn Store + 'static)>) -> Option<Self> {
        let Some(store) = store else {
            let error =
                StoreError::new(StoreErrorKind::Closed, "the environment was closed during the backup");
            let _ = self.progress_sender.send(Err(error));
            return None;
        };
        let step = if self.begun { Ok(()) } else { store.begin_copy(&self.to) };
        self.begun = true;
        let progress = step.and_then(|()| self.catch_up(store));
        let is_over = progress.as_ref().map_or(true, |progress| progress.pages_left == 0);
        if self.progress_sender.send(progress).is_err() || is_over {
            // The backup was cancelled, has failed or is complete.
            store.end_copy();
            return None;
        }
        Some(self)
    }

    /// Copies until the remaining pages are at least a step fewer than after the previous call. Otherwise the
    /// copy would never catch up with commits that add more pages than one step copies.
    fn catch_up(&mut self, store: &mut dyn Store) -> Result<CopyProgress, StoreError> {
        let goal = self.left.saturating_sub(u64::from(STEP_PAGES));
        let mut before = u64::MAX;
        loop {
            let progress = store.copy_on(STEP_PAGES)?;
            // A step without progress is blocked. Retry later instead of spinning here.
            if progress.pages_left <= goal || progress.pages_left >= before {
                self.left = progress.pages_left;
                return Ok(progress);
            }
            before = progress.pages_left;
        }
    }
}

impl Slot {
    /// Passes backup jobs to the writer. If the environment is not open, drops them, which notifies their callers.
    pub(super) fn copy(self: &Arc<Self>, shared: &Shared, state: &State, jobs: Vec<CopyJob>) {
        if !matches!(state.phase, Phase::Open(_)) {
            return;
        }
        for job in jobs {
            let (slot, opening) = (Arc::clone(self), state.opening);
            shared.writers.queue(WriteJob { slot, opening, work: WriteWork::Copy(job) });
        }
    }
}

impl Shared {
    pub(crate) async fn back_up(
        self: &Arc<Self>,
        to: &Path,
        environments: &[String],
        progress: &mut (dyn FnMut(BackupProgress) + Send),
    ) -> Result<Vec<BackedUp>, EngineError> {
        let mut backup = self.factory.begin_backup(to).map_err(|error| unavailable(&error))?;
        let known = backup.environments().map_err(|error| unavailable(&error))?;
        if let Some(name) = environments.iter().find(|name| !known.contains(name)) {
            return Err(EngineError::EnvironmentNotFound(name.clone()));
        }
        if environments.is_empty() {
            backup.include_all_keys();
        }
        let names = if environments.is_empty() { known } else { environments.to_vec() };
        let (mut backed_up, total) = (Vec::new(), names.len());
        for (done, name) in names.into_iter().enumerate() {
            let report = |copy| progress(BackupProgress { environment: name.clone(), done, total, copy });
            if let Err(error) = self.copy(&name, backup.next_file(), report).await {
                if !environments.is_empty() || !self.was_deleted(&name).await {
                    return Err(error);
                }
                // A full backup skips this environment. The next copy reuses the file name.
                let _: std::io::Result<()> = std::fs::remove_file(backup.next_file());
                continue;
            }
            let added = run_on_thread(backup, move |backup| backup.add(&name)).await?;
            backed_up.push(added.1);
            backup = added.0;
        }
        let finished = aside(move || backup.finish()).await?;
        finished.map_err(|error| unavailable(&error))?;
        Ok(backed_up)
    }

    async fn copy(
        self: &Arc<Self>,
        name: &str,
        to: PathBuf,
        mut report: impl FnMut(CopyProgress),
    ) -> Result<(), EngineError> {
        let mut steps = self.begin_copy(name, to).await?;
        let mut is_whole = false;
        while let Some(step) = steps.recv().await {
            let copy = step.map_err(|error| unavailable(&error))?;
            is_whole = copy.pages_left == 0;
            report(copy);
        }
        if is_whole {
            Ok(())
        } else {
            Err(EngineError::Unavailable(format!("{name} was closed during the backup")))
        }
    }

    async fn was_deleted(self: &Arc<Self>, name: &str) -> bool {
        match self.slot(name).await {
            Ok(slot) => slot.is_deleted(),
            Err(error) => matches!(error, EngineError::EnvironmentNotFound(_)),
        }
    }

    /// Opens an environment and starts its copy. Progress is reported after each step.
    async fn begin_copy(
        self: &Arc<Self>,
        name: &str,
        to: PathBuf,
    ) -> Result<UnboundedReceiver<Result<CopyProgress, StoreError>>, EngineError> {
        let slot = self.slot(name).await?;
        let open = KeptOpen::new(&slot);
        // Any command opens the environment. No queue can have this name.
        self.submit(name, Command::GetQueue { queue: "".into() }.into(), 0).await?;
        let (progress_sender, steps) = unbounded_channel();
        lock(&slot.inbox).brought.copies.push(CopyJob {
            to,
            begun: false,
            left: u64::MAX,
            progress_sender,
            _open: open,
        });
        slot.run_soon();
        Ok(steps)
    }
}

/// Runs `work` on a dedicated thread, because verifying a copy takes as long as writing it.
async fn run_on_thread<T: Send + 'static>(
    mut backup: Box<dyn Backup>,
    work: impl FnOnce(&mut dyn Backup) -> Result<T, StoreError> + Send + 'static,
) -> Result<(Box<dyn Backup>, T), EngineError> {
    let worked = aside(move || {
        let done = work(backup.as_mut());
        (backup, done)
    });
    let (backup, done) = worked.await?;
    Ok((backup, done.map_err(|error| unavailable(&error))?))
}

async fn aside<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, EngineError> {
    let (sender, receiver) = oneshot::channel();
    let started = std::thread::Builder::new().name("millpond-backup".into()).spawn(move || {
        // The caller may have gone.
        let _ = sender.send(work());
    });
    started.map_err(|error| EngineError::Unavailable(format!("cannot start the backup thread: {error}")))?;
    receiver.await.map_err(|_| EngineError::Unavailable("the backup thread panicked".to_owned()))
}
