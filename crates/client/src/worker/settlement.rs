//! Settles the messages whose handlers have ended, and leases their successors in the same request.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Nack, WorkerEvent, timeouts};
use crate::client::Client;
use crate::error::{Error, ErrorCode};
use crate::message::{Lease, LeasedMessage};
use crate::request::LeaseOptions;
use crate::source::Source;

/// A message whose handler has ended or was never started.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) lease: Lease,
    pub(super) result: Result<(), Nack>,
    pub(super) begun: bool,
}

/// The action that a request applies to its leases.
#[derive(Clone, Copy, PartialEq)]
enum Verdict {
    Ack,
    Nack(Option<Duration>),
}

pub(super) struct Settlement {
    pub(super) client: Client,
    pub(super) source: Source,
    pub(super) observer: Arc<dyn Fn(WorkerEvent<'_>) + Send + Sync>,
    /// When the last of the leases expires.
    pub(super) until: Instant,
    /// The options for leasing more messages in the ack request.
    pub(super) refill: Option<LeaseOptions>,
}

#[derive(Default)]
pub(super) struct Settled {
    /// Each message, and whether its lease was still held.
    pub(super) ended: Vec<(Ended, bool)>,
    pub(super) leased: Vec<LeasedMessage>,
    /// The server is too old to ack and lease in one request.
    pub(super) cannot_refill: bool,
}

impl Settlement {
    pub(super) async fn run(mut self, batch: Vec<Ended>) -> Settled {
        let mut settled = Settled::default();
        for (verdict, group) in by_verdict(batch) {
            let stale = self.settle(&group, verdict, &mut settled).await;
            settled.ended.extend(group.into_iter().map(|ended| {
                let held = stale.as_ref().is_some_and(|stale| !stale.contains(&ended.lease));
                (ended, held)
            }));
        }
        settled
    }

    /// Retries until the leases expire. Returns the stale ones, or `None` if they could not be settled.
    async fn settle(
        &mut self,
        group: &[Ended],
        verdict: Verdict,
        settled: &mut Settled,
    ) -> Option<Vec<Lease>> {
        let Self { client, source, observer, until, refill } = self;
        let leases: Vec<Lease> = group.iter().map(|ended| ended.lease.clone()).collect();
        let errors: Vec<&str> =
            group.iter().filter_map(|ended| Some(ended.result.as_ref().err()?.reason.as_str())).collect();
        let mut failures = 0;
        loop {
            let within = timeouts::of_settling(until.saturating_duration_since(Instant::now()));
            // Only the first attempt leases, since each lost response would hide more messages until their
            // leases expire.
            let result = match (verdict, refill.take()) {
                (Verdict::Ack, Some(options)) => {
                    match client.ack_and_lease_once(source, &leases, &options, within).await {
                        Err(error) if is_too_old(&error) => {
                            settled.cannot_refill = true;
                            continue;
                        }
                        result => result.map(|both| {
                            settled.leased = both.messages;
                            both.stale_leases
                        }),
                    }
                }
                (Verdict::Ack, None) => client.ack_once(source, &leases, within).await,
                (Verdict::Nack(delay), _) => client.nack_once(source, &leases, delay, &errors, within).await,
            };
            let error = match result {
                Ok(stale) => return Some(stale),
                Err(error) => error,
            };
            observer(WorkerEvent::Trouble { error: &error });
            failures += 1;
            // A longer wait would leave too little time to retry before the leases expire.
            let most = until.saturating_duration_since(Instant::now()) / 2;
            let asked = error.retry_after().unwrap_or_default().min(most);
            let pause = client.retry_policy().pause(failures, asked, fastrand::f64());
            if !error.is_retryable() || Instant::now() + pause >= *until {
                return None;
            }
            sleep(pause).await;
        }
    }
}

fn is_too_old(error: &Error) -> bool {
    error.code() == Some(&ErrorCode::UnknownField)
}

/// Groups the messages that one request can settle.
fn by_verdict(batch: Vec<Ended>) -> Vec<(Verdict, Vec<Ended>)> {
    let mut groups: Vec<(Verdict, Vec<Ended>)> = Vec::new();
    for ended in batch {
        let verdict = ended.result.as_ref().map_or_else(|nack| Verdict::Nack(nack.delay), |()| Verdict::Ack);
        match groups.iter_mut().find(|(own, _)| *own == verdict) {
            Some((_, group)) => group.push(ended),
            None => groups.push((verdict, vec![ended])),
        }
    }
    groups
}
