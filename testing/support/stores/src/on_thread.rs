//! Calls a blocking store from tests, which may be async.

/// Runs `act` on a new thread. Stores block, and some use a runtime that cannot be entered from inside
/// another. The engine calls them from plain threads, but a test may be inside a runtime.
pub(crate) fn on_thread<T: Send>(act: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| match scope.spawn(act).join() {
        Ok(done) => done,
        Err(panic) => std::panic::resume_unwind(panic),
    })
}
