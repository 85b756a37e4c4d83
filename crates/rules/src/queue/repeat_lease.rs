//! Lets a client that retries a lease request under one idempotency key receive the same leases.
//!
//! A lease request can wait, so it does not run under [`crate::command::Once`]. Its caller instead submits
//! [`RepeatLease`] before it, to find an earlier response, and after it, to record the new one.
//!
//! Invariant: only leases that are still held are repeated. A key whose leases have all ended is free again, because a
//! response that could not be written has its leases revoked.

use crate::apply::idempotency::{call_key, check_key, window_max};
use crate::apply::{RuleResult, Stop};
use crate::change::RowKey;
use crate::command::Idempotency;
use crate::outcome::Outcome;
use crate::queue::{DeliveryRow, Grant, Hold, LeaseRef};
use crate::remembered::Remembered;
use crate::row::DedupRow;
use crate::stamp::Stamp;
use crate::state::Core;

/// Arguments of [`crate::Command::RepeatLease`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RepeatLease {
    /// The key of the lease request.
    pub idempotency: Idempotency,
    /// The queue or group.
    pub queue: Box<str>,
    /// The leases to record if the key has none. Otherwise the caller must revoke them.
    pub granted: Vec<LeaseRef>,
}

impl Core {
    pub(crate) fn repeat_lease(&mut self, repeat: &RepeatLease, stamp: &Stamp) -> RuleResult<Outcome> {
        let RepeatLease { idempotency, queue, granted } = repeat;
        check_key(&idempotency.key)?;
        let key = call_key(idempotency);
        let digest = idempotency.digest;
        let earlier = match self.remembered(&key, digest, stamp)? {
            Some(DedupRow { answer: Remembered::Leased(leases), .. }) => &leases[..],
            _ => &[],
        };
        if !self.missing_leases(earlier.iter()).is_empty() {
            return Err(Stop::Needs(
                self.rows_of_leases(earlier.iter()).chain([RowKey::Dedup(key)]).collect(),
            ));
        }
        let number = self.number_of(queue);
        let held: Vec<_> =
            earlier.iter().filter_map(|lease| self.held(lease, number?, stamp.now)).cloned().collect();
        if held.is_empty() || self.is_server_paused() {
            if !granted.is_empty() {
                let expires_at = self.jump.keep_until(stamp.now.plus(window_max(&key.key)));
                self.remember(DedupRow {
                    key,
                    digest,
                    answer: Remembered::Leased(granted.clone()),
                    expires_at,
                });
            }
            return Ok(Outcome::Done);
        }
        let grants = held.iter().map(Grant::of).collect();
        // The first request may yet fail to write its response, and must not revoke these leases then.
        for row in held.into_iter().filter(|row| row.hold == Hold::Granted) {
            self.write_row(DeliveryRow { hold: Hold::Extended, ..row });
        }
        Ok(Outcome::Repeated(Box::new(Outcome::Leased(grants))))
    }
}
