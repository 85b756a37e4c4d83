//! The part of a push that does not depend on its format: signing, waiting for the response while the leases last,
//! the circuit breaker and the history.
//!
//! A push that never reached its target does not count as a delivery.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use millpond_rules::limits::TRIGGER_WAIT_MAX;
use millpond_rules::queue::{Grant, Holder, Require, Settle, SettleAction, Settlement};
use millpond_rules::time::Timestamp;
use millpond_rules::topic::Trouble;
use millpond_rules::{Command, Outcome};
use tokio::sync::oneshot;

use crate::call::{CallError, CallRequest, Reply};
use crate::feed::Feed;
use crate::form::Rendered;
use crate::lane::sleep_until;
use crate::pusher::Shared;
use crate::record::{Ended, Record};
use crate::signature::sign;
use crate::target::Target;

/// The shortest retry delay that a target can ask for, so that it is never called in a tight loop.
const RETRY_AFTER_MIN: Duration = Duration::from_secs(1);
/// The longest interval between checks that an in-flight push's lease still exists.
const LEASE_CHECK_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// How long a call may outlast its last known lease after a handover.
const UNOWNED_MAX: Duration = Duration::from_mins(15);
/// The shortest interval between checks of a lease's deadline.
const LEASE_CHECK_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// One request to a trigger's target.
pub(crate) struct Exchange {
    pub(crate) shared: Arc<Shared>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) topic: Box<str>,
    /// At least one. They are from one lease command, so they have the same deadline.
    pub(crate) grants: Vec<Grant>,
}

/// The start of a request.
#[derive(Clone, Copy)]
pub(crate) struct Began {
    at: Timestamp,
    instant: Instant,
}

/// What happens to a message, with the error for its history.
pub(crate) type Decision = (SettleAction, Option<String>);

impl Exchange {
    pub(crate) fn environment(&self) -> &str {
        self.feed.environment.name()
    }

    fn group(&self) -> Box<str> {
        format!("topics/{}/groups/{}", self.topic, self.feed.trigger().group).into()
    }

    /// Settles the messages in one commit. The decisions are in their order.
    pub(crate) async fn settle(&self, decisions: impl IntoIterator<Item = Decision>) -> Option<Outcome> {
        let queue = self.group();
        let settlements = self.grants.iter().zip(decisions).map(|(grant, (action, error))| {
            let holder = Holder { error: error.map(Into::into), ..Holder::default() };
            Settlement { queue: queue.clone(), lease: grant.lease(), action, holder }
        });
        let settle =
            Settle { settlements: settlements.collect(), sends: Vec::new(), require: Require::Fresh };
        self.shared.submit_with_retry(self.environment(), Command::Settle(settle)).await
    }

    /// Signs a push under the webhook ID `id`.
    pub(crate) fn request(
        &self,
        id: &str,
        Rendered { mut headers, body }: Rendered,
    ) -> Result<CallRequest, Ended> {
        let now = self.shared.engine.now();
        sign(&mut headers, &self.feed.environment.secrets().in_force(now), id, now, &body);
        match Target::parse(&self.feed.trigger().target) {
            Ok(target) => Ok(CallRequest { target, headers, body }),
            Err(fault) => {
                Err(Ended::Unwritable { error: format!("invalid target, expected {}", fault.expected) })
            }
        }
    }

    /// Sends the request and waits for as long as a lease lasts. The handler may extend leases.
    pub(crate) async fn call<T, F>(&self, send: impl FnOnce(oneshot::Sender<()>) -> F) -> Result<T, Ended>
    where
        F: Future<Output = Result<T, CallError>>,
    {
        let (sender, connected) = oneshot::channel();
        let is_connected = AtomicBool::new(false);
        let call = async {
            // A target recovers as soon as it accepts a connection, however long its handlers take.
            let reached = async {
                if connected.await.is_ok() {
                    is_connected.store(true, Ordering::SeqCst);
                    self.target_up().await;
                }
            };
            tokio::join!(send(sender), reached).0.map_err(|error| match error {
                CallError::Broken { error } => Ended::Broken { error },
                CallError::Unreachable { error } => Ended::Unreachable { error },
            })
        };
        tokio::pin!(call);
        let stopped = self.feed.until_stopped();
        tokio::pin!(stopped);
        let mut is_stopped = false;
        let (mut end, mut unowned_end) = (self.grants[0].lease_until, None);
        loop {
            let now = self.shared.engine.now();
            tokio::select! {
                called = &mut call => return called,
                () = &mut stopped, if !is_stopped => {
                    is_stopped = true;
                    // When the trigger is deleted, a push that has not connected yet is abandoned.
                    if !is_connected.load(Ordering::SeqCst) && self.shared.engine.owns(self.environment()) {
                        let error = "the trigger was deleted before a connection was established".to_owned();
                        return Err(Ended::Unreachable { error });
                    }
                    continue;
                }
                () = sleep_until(&self.shared, end.min(now.plus(LEASE_CHECK_INTERVAL_MAX))) => {}
            }
            let state = tokio::select! {
                called = &mut call => return called,
                state = self.lease_state() => state,
            };
            let now = self.shared.engine.now();
            match state {
                Some(Outcome::LeaseHeld(Some(until))) => end = until.max(now.plus(LEASE_CHECK_INTERVAL_MIN)),
                // A handler that has settled its message may still have work to finish.
                Some(Outcome::LeaseHeld(None)) if now < end => {}
                // The handler extends and settles with the environment's new owner.
                None if !self.shared.engine.owns(self.environment())
                    && now < *unowned_end.get_or_insert(end.plus(UNOWNED_MAX)) =>
                {
                    end = now.plus(LEASE_CHECK_INTERVAL_MAX);
                }
                // The lease has expired, or its group was deleted.
                _ => return Err(Ended::GaveUp),
            }
        }
    }

    /// Returns the state of the first lease that is still held, or else of the last.
    async fn lease_state(&self) -> Option<Outcome> {
        for grant in &self.grants {
            let command = Command::LeaseState { queue: self.group(), lease: grant.lease() };
            match self.shared.submit_with_retry(self.environment(), command).await {
                Some(Outcome::LeaseHeld(None)) => {}
                state => return state,
            }
        }
        Some(Outcome::LeaseHeld(None))
    }

    /// Records a push that did not succeed. Its leases are released, or revoked if the target was not reached.
    pub(crate) async fn fail(&self, inline: bool, began: Began, ended: Ended, retry_after: Option<Duration>) {
        self.record(inline, began, ended.clone());
        let trigger = &self.feed.trigger().id;
        let error = match ended {
            Ended::Unreachable { error } => {
                let undo = Command::Undo(self.grants.iter().map(Grant::lease).collect());
                // Open the circuit before the undo, or the messages would be leased and pushed again immediately.
                self.target_down(began.at, &error).await;
                self.shared.submit_with_retry(self.environment(), undo).await;
                return;
            }
            Ended::GaveUp | Ended::Succeeded { .. } => return,
            Ended::Failed { status, body } if body.is_empty() => {
                format!("HTTP {status} from trigger {trigger}")
            }
            Ended::Failed { status, body } => {
                format!("HTTP {status} from trigger {trigger}: {}", headline(&body))
            }
            Ended::Broken { error } => format!("the push of trigger {trigger} failed: {error}"),
            // The error is permanent, but the message is retried like any failure until it runs out of
            // deliveries or expires.
            Ended::Unwritable { error } => {
                tracing::warn!(%trigger, message = %self.grants[0].message, error, "cannot encode a message as a push");
                format!("the push of trigger {trigger} failed: {error}")
            }
        };
        self.settle(std::iter::repeat((retry(retry_after), Some(error)))).await;
    }

    /// Handles a response other than 2xx.
    pub(crate) async fn fail_with(&self, inline: bool, began: Began, reply: Reply) {
        self.fail(
            inline,
            began,
            Ended::Failed { status: reply.status, body: reply.body_start },
            reply.retry_after,
        )
        .await;
    }

    pub(crate) fn begin(&self) -> Began {
        Began { at: self.shared.engine.now(), instant: Instant::now() }
    }

    /// Adds the push to the trigger's history. A batch is listed under its most retried message.
    pub(crate) fn record(&self, inline: bool, began: Began, ended: Ended) {
        let Some(grant) = self.grants.iter().rev().max_by_key(|grant| grant.delivery_count) else { return };
        self.feed.runtime.record(Record {
            at: self.shared.engine.now(),
            message: grant.message,
            delivery_count: grant.delivery_count,
            inline,
            duration: began.instant.elapsed(),
            ended,
        });
    }

    async fn target_down(&self, began: Timestamp, error: &str) {
        let now = self.shared.engine.now();
        let counts = self.feed.runtime.circuit().failed(began, now, error, fastrand::u64(..));
        if !counts {
            return;
        }
        self.feed.runtime.health_changed.notify_waiters();
        let is_new = self.feed.runtime.circuit().trouble().is_some_and(|(since, ..)| since == now);
        if is_new {
            let trigger = &self.feed.trigger().id;
            tracing::warn!(%trigger, error, "push target is unreachable");
        }
        self.report().await;
    }

    async fn target_up(&self) {
        let was_down = self.feed.runtime.circuit().reached();
        if was_down {
            self.feed.runtime.health_changed.notify_waiters();
            tracing::info!(trigger = %self.feed.trigger().id, "push target recovered");
            self.report().await;
        }
    }

    /// Reports the target's health to the core. Reports are serialized, so the last one has the latest state.
    async fn report(&self) {
        let _turn = self.feed.runtime.reporting.lock().await;
        let trouble = self.feed.runtime.circuit().trouble().map(|(since, error, next_try)| Trouble {
            since,
            error: error.into(),
            next_try,
        });
        let trigger = self.feed.trigger();
        let report = Command::ReportTrigger { id: trigger.id.clone(), uid: trigger.uid, trouble };
        self.shared.submit_with_retry(self.environment(), report).await;
    }
}

/// Returns the action that retries a message after the delay that the target asked for, or else the trigger's.
pub(crate) fn retry(delay: Option<Duration>) -> SettleAction {
    SettleAction::Nack(delay.map(|delay| delay.clamp(RETRY_AFTER_MIN, TRIGGER_WAIT_MAX)))
}

/// Returns an error page's text on one line, without tags, so that the first line of the error names the cause.
fn headline(body: &str) -> String {
    if !body.trim_start().starts_with('<') {
        return body.to_owned();
    }
    let texts = body.split('<').filter_map(|part| part.split_once('>')).map(|(_, text)| text);
    texts.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::headline;

    #[test]
    fn an_html_error_page_is_reduced_to_its_text() {
        assert_eq!(
            headline("<!DOCTYPE html>\n<title>Error</title>\n<pre>no  route</pre><a hr"),
            "Error no route"
        );
        assert_eq!(headline("1 < 2\nat f"), "1 < 2\nat f");
    }
}
