//! The statements that the relay has in flight. None waits for another's round trip, and results arrive in order.

use std::collections::VecDeque;
use std::future::{pending, ready};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

/// What a statement is for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Write,
    Read,
    Renewal,
}

pub(super) struct Pipeline<T>(VecDeque<(Purpose, BoxFuture<'static, T>)>);

impl<T: Send + 'static> Pipeline<T> {
    pub(super) fn new() -> Self {
        Self(VecDeque::new())
    }

    /// Sends one statement, which the driver queues when its future is first polled.
    pub(super) fn send(&mut self, purpose: Purpose, statement: impl Future<Output = T> + Send + 'static) {
        let mut statement = statement.boxed();
        if let Some(result) = (&mut statement).now_or_never() {
            statement = ready(result).boxed();
        }
        self.0.push_back((purpose, statement));
    }

    pub(super) fn count(&self, purpose: Purpose) -> usize {
        self.0.iter().filter(|(own, _)| *own == purpose).count()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Waits for the oldest result, or forever if nothing is in flight. Cancelling it loses nothing.
    pub(super) async fn next(&mut self) -> T {
        let Some((_, oldest)) = self.0.front_mut() else { return pending().await };
        let result = oldest.await;
        self.0.pop_front();
        result
    }
}
