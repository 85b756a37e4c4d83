//! Performs one push and applies its outcome to the lease.
//!
//! A 2xx response is not an ack: the handler settles the message with its own requests. Any other response
//! releases the lease if it is still held. A push that never reached its target does not count as a delivery.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use millpond_rules::limits::TRIGGER_WAIT_MAX;
use millpond_rules::queue::{Grant, Holder, MessageContent, Require, Settle, SettleAction, Settlement};
use millpond_rules::time::Timestamp;
use millpond_rules::topic::Trouble;
use millpond_rules::{Command, Outcome};
use millpond_runtime::Receipt;
use tokio::sync::oneshot;

use crate::call::{CallError, CallRequest, Reply};
use crate::feed::Feed;
use crate::form::{Form, Mode, Push};
use crate::lane::{PushPermit, sleep_until};
use crate::pusher::Shared;
use crate::record::{Ended, Record};
use crate::signature::sign;
use crate::target::Target;
use crate::token::{PushNames, mint};

pub(crate) struct Delivery {
    pub(crate) shared: Arc<Shared>,
    pub(crate) feed: Arc<Feed>,
    pub(crate) topic: Box<str>,
    pub(crate) grant: Grant,
    pub(crate) content: Arc<MessageContent>,
}

/// The minimum applied to `Retry-After`, so that a target is never called in a tight loop.
const RETRY_AFTER_MIN: Duration = Duration::from_secs(1);
/// The longest interval between checks that an in-flight push's lease still exists.
const LEASE_CHECK_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// How long a call may outlast its last known lease after a handover.
const UNOWNED_MAX: Duration = Duration::from_secs(15 * 60);
/// The shortest interval between checks of a lease's deadline.
const LEASE_CHECK_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// Performs a push. Dropping `receipt` before the request starts revokes the lease. `_room` is released when
/// the push ends.
pub(crate) async fn run(delivery: Delivery, receipt: Receipt, _room: PushPermit) {
    let mode = Mode::of(&delivery.content);
    if mode == Mode::Reference && !delivery.reserve().await {
        return;
    }
    let request = delivery.request(mode);
    // A trigger that was deleted in the meantime must not push.
    if delivery.feed.is_stopped() {
        return;
    }
    // From here on the target may receive the message, even if this task is cancelled.
    receipt.delivered();
    let (began, began_at) = (Instant::now(), delivery.shared.engine.now());
    let tracked = delivery.feed.environment.acks.track(delivery.grant.lease());
    let ended = match request {
        Ok(request) => delivery.call(request).await,
        Err(error) => Call::Unwritable(error),
    };
    delivery.conclude(mode, (began_at, began.elapsed()), ended, tracked.is_acked()).await;
}

/// The result of a push request.
enum Call {
    /// The request ended, with a response or an error.
    Made(Result<Reply, CallError>),
    /// The lease ended before a response arrived.
    GivenUp,
    /// The message cannot be encoded as a push.
    Unwritable(String),
}

impl Delivery {
    fn environment(&self) -> &str {
        self.feed.environment.name()
    }

    fn group(&self) -> Box<str> {
        format!("topics/{}/groups/{}", self.topic, self.feed.trigger().group).into()
    }

    async fn settle(&self, action: SettleAction, error: Option<String>) -> Option<Outcome> {
        let lease = self.grant.lease();
        let holder = Holder { error: error.map(Into::into), ..Holder::default() };
        let settlement = Settlement { queue: self.group(), lease, action, holder };
        let settle = Settle { settlements: vec![settlement], sends: Vec::new(), require: Require::Fresh };

        self.shared.submit_with_retry(self.environment(), Command::Settle(settle)).await
    }

    /// Reserves the lease so that the message can only be fetched by ID. Returns whether that succeeded.
    async fn reserve(&self) -> bool {
        let outcome = self.settle(SettleAction::Reserve, None).await;
        matches!(outcome, Some(Outcome::Settled { stale, .. }) if stale.is_empty())
    }

    fn request(&self, mode: Mode) -> Result<CallRequest, String> {
        let now = self.shared.engine.now();
        let environment = self.environment();
        let secrets = self.feed.environment.secrets();
        let message = self.grant.message.to_string();
        let (topic, group) = (&*self.topic, &*self.feed.trigger().group);
        let names = PushNames { environment, topic, group, message: &message };
        let token = secrets.current().map(|secret| mint(secret, &names, self.grant.lease_until, now));
        let push = Push {
            topic,
            group,
            grant: &self.grant,
            content: &self.content,
            mode,
            region: self.shared.region_of(environment),
            token: token.as_deref(),
            now,
        };
        let mut rendered = Form::VercelV2Beta.render(&push).map_err(|error| error.to_string())?;
        sign(&mut rendered.headers, &secrets.in_force(now), &message, now, &rendered.body);
        let target = Target::parse(&self.feed.trigger().target);
        let target = target.map_err(|fault| format!("invalid target, expected {}", fault.expected))?;
        Ok(CallRequest { target, headers: rendered.headers, body: rendered.body })
    }

    /// Sends the request and waits for as long as the lease lasts. The handler may extend the lease.
    async fn call(&self, request: CallRequest) -> Call {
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
            tokio::join!(self.shared.caller.call(request, sender), reached).0
        };
        tokio::pin!(call);
        let stopped = self.feed.until_stopped();
        tokio::pin!(stopped);
        let mut is_stopped = false;
        let (mut end, mut unowned_end) = (self.grant.lease_until, None);
        loop {
            let now = self.shared.engine.now();
            tokio::select! {
                called = &mut call => return Call::Made(called),
                () = &mut stopped, if !is_stopped => {
                    is_stopped = true;
                    // When the trigger is deleted, a push that has not connected yet is abandoned.
                    if !is_connected.load(Ordering::SeqCst) && self.shared.engine.owns(self.environment()) {
                        let error = "the trigger was deleted before a connection was established".to_owned();
                        return Call::Made(Err(CallError::Unreachable { error }));
                    }
                    continue;
                }
                () = sleep_until(&self.shared, end.min(now.plus(LEASE_CHECK_INTERVAL_MAX))) => {}
            }
            let state = Command::LeaseState { queue: self.group(), lease: self.grant.lease() };
            let state = tokio::select! {
                called = &mut call => return Call::Made(called),
                state = self.shared.submit_with_retry(self.environment(), state) => state,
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
                _ => return Call::GivenUp,
            }
        }
    }

    async fn conclude(
        &self,
        mode: Mode,
        (began, duration): (Timestamp, Duration),
        call: Call,
        is_acked: bool,
    ) {
        let (ended, action) = match call {
            Call::Made(Err(CallError::Unreachable { error })) => {
                self.record(mode, duration, Ended::Unreachable { error: error.clone() });
                let undo = Command::Undo(vec![self.grant.lease()]);
                // Open the circuit before the undo, or the message would be leased and pushed again immediately.
                self.target_down(began, &error).await;
                self.shared.submit_with_retry(self.environment(), undo).await;
                return;
            }
            Call::Made(Ok(reply)) if reply.is_success() => {
                (Ended::Succeeded { status: reply.status }, Some(SettleAction::EndCall))
            }
            Call::Made(Ok(reply)) => {
                let wait = reply.retry_after.map(|wait| wait.clamp(RETRY_AFTER_MIN, TRIGGER_WAIT_MAX));
                let ended = Ended::Failed { status: reply.status, body: reply.body_start };
                (ended, Some(SettleAction::Nack(wait)))
            }
            Call::Made(Err(CallError::Broken { error })) => {
                (Ended::Broken { error }, Some(SettleAction::Nack(None)))
            }
            Call::GivenUp => (Ended::GaveUp, None),
            // The error is permanent, but the message is retried like any failure until it runs out of
            // deliveries or expires.
            Call::Unwritable(error) => {
                let trigger = &self.feed.trigger().id;
                tracing::warn!(%trigger, message = %self.grant.message, error, "cannot encode a message as a push");
                (Ended::Unwritable { error }, Some(SettleAction::Nack(None)))
            }
        };
        let settlement = action.filter(|_| !is_acked).map(|action| (action, self.error_of(&ended)));
        self.record(mode, duration, ended);
        if let Some((action, error)) = settlement {
            self.settle(action, error).await;
        }
    }

    /// Returns the error for the message's history, in case this push ends its attempt.
    fn error_of(&self, ended: &Ended) -> Option<String> {
        let trigger = &self.feed.trigger().id;
        match ended {
            Ended::Failed { status, body } if body.is_empty() => {
                Some(format!("HTTP {status} from trigger {trigger}"))
            }
            Ended::Failed { status, body } => {
                Some(format!("HTTP {status} from trigger {trigger}: {}", headline(body)))
            }
            Ended::Succeeded { status } => {
                Some(format!("HTTP {status} from trigger {trigger}, whose handler did not ack the message"))
            }
            Ended::Broken { error } | Ended::Unwritable { error } => {
                Some(format!("the push of trigger {trigger} failed: {error}"))
            }
            Ended::GaveUp | Ended::Unreachable { .. } => None,
        }
    }

    fn record(&self, mode: Mode, duration: Duration, ended: Ended) {
        self.feed.runtime.record(Record {
            at: self.shared.engine.now(),
            message: self.grant.message,
            delivery_count: self.grant.delivery_count,
            inline: mode == Mode::Inline,
            duration,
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
