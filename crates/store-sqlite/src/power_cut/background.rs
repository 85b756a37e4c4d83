//! Runs background checkpoints in lockstep with the writer, so that commits overtake them deterministically.
//!
//! Invariant: a checkpoint's thread runs only while the writer waits for it.

use std::cell::RefCell;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use super::{Disk, plant, planted};
use crate::checkpoint::{Background, Log};

/// The possible numbers of writes and flushes of a checkpoint between two commits.
const STRIDES: [u64; 4] = [2, 8, 32, u64::MAX];

thread_local! {
    static GATE: RefCell<Option<Gate>> = const { RefCell::new(None) };
}

/// The checkpoint's end of the lockstep.
struct Gate {
    operations_left: u64,
    paused: Sender<()>,
    resume: Receiver<u64>,
}

/// The writer's end.
#[derive(Debug)]
struct Paused {
    paused: Receiver<()>,
    resume: Sender<u64>,
    thread: JoinHandle<()>,
}

/// Counts a write or flush. On a checkpoint's thread, first waits for its turn.
pub(super) fn before_operation() {
    GATE.with_borrow_mut(|gate| {
        let Some(gate) = gate else { return };
        if gate.operations_left == 0 {
            gate.paused.send(()).expect("the writer waits");
            gate.operations_left = gate.resume.recv().expect("a store finishes its checkpoint");
        }
        gate.operations_left -= 1;
    });
}

impl Paused {
    /// Waits until the checkpoint pauses. Returns `None` if it ends instead.
    fn wait(self) -> Option<Self> {
        if self.paused.recv().is_ok() {
            return Some(self);
        }
        self.thread.join().expect("a checkpoint does not panic");
        None
    }
}

/// The background checkpoints of a simulated process.
#[derive(Debug)]
pub(super) struct Lockstep {
    disk: Disk,
    checkpoints: Mutex<Vec<Paused>>,
}

impl Lockstep {
    pub(super) fn new(disk: Disk) -> Self {
        Self { disk, checkpoints: Mutex::default() }
    }

    fn stride(&self) -> u64 {
        let mut random = fastrand::Rng::with_seed(self.disk.operations());
        random.choice(STRIDES).expect("there are strides")
    }

    fn advance(&self, operations: u64) {
        let mut checkpoints = self.checkpoints.lock().unwrap_or_else(PoisonError::into_inner);
        for checkpoint in std::mem::take(&mut *checkpoints) {
            checkpoint.resume.send(operations).expect("the checkpoint waits");
            checkpoints.extend(checkpoint.wait());
        }
    }
}

impl Background for Lockstep {
    fn start(&self, log: Arc<Log>) -> bool {
        let (report_pause, paused) = channel();
        let (resume, await_resume) = channel();
        let gate = Gate { operations_left: self.stride(), paused: report_pause, resume: await_resume };
        let bug = planted();
        let thread = std::thread::spawn(move || {
            plant(bug);
            GATE.set(Some(gate));
            log.checkpoint_in_background();
            GATE.set(None);
        });
        let checkpoint = Paused { paused, resume, thread }.wait();
        self.checkpoints.lock().unwrap_or_else(PoisonError::into_inner).extend(checkpoint);
        true
    }

    fn after_commit(&self) {
        self.advance(self.stride());
    }

    fn before_close(&self) {
        self.advance(u64::MAX);
    }
}
