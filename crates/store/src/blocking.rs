//! Tells a store that it may block a thread which otherwise belongs to an async runtime.

use std::cell::Cell;

thread_local! {
    static IS_ALLOWED: Cell<bool> = const { Cell::new(false) };
}

struct Restore(bool);

impl Drop for Restore {
    fn drop(&mut self) {
        IS_ALLOWED.set(self.0);
    }
}

/// Runs `work` on a thread that has left its runtime, as in Tokio's `block_in_place`.
pub fn allow(work: impl FnOnce()) {
    let _restore = Restore(IS_ALLOWED.replace(true));
    work();
}

/// Returns whether this thread is within [`allow`].
#[must_use]
pub fn is_allowed() -> bool {
    IS_ALLOWED.get()
}
