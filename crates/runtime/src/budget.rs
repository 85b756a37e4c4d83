//! The caller's memory budget for payloads. Large contents and outputs are loaded only after it has admitted them.

use std::pin::Pin;
use std::time::Duration;

use crate::EngineError;

/// The size of payloads and outputs up to which a response needs no reservation. Its contents are then read along with
/// those of its round, while the commit is in flight.
pub const UNRESERVED_BYTES_MAX: u64 = 128 << 10;

/// The most outputs that an environment's responses can hold while they wait for reservations. A fetch has loaded its
/// outputs by then.
pub(crate) const WAITING_BYTES_MAX: usize = 32 << 20;

/// The wait for a reservation.
pub type Reserving<'a> = Pin<Box<dyn Future<Output = Result<(), EngineError>> + Send + 'a>>;

/// A limit on the payloads and outputs that responses hold at once.
pub trait Budget: Sync {
    /// Waits until the current request may load this many bytes, and fails if that takes longer than `timeout`. The
    /// reservation replaces the request's earlier one.
    fn reserve<'a>(&'a self, environment: &'a str, bytes: u64, timeout: Option<Duration>) -> Reserving<'a>;
}
