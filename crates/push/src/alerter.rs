//! Makes the attempts that the core dispatches for alerts, and reports their results.
//!
//! The core keeps the outbox and retries, so an attempt that is cut off by a stop or crash is made again.

use std::sync::Arc;
use std::time::Duration;

use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use millpond_api::time;
use millpond_rules::alert::{ATTEMPT_LEASE, AlertCommand, AlertDispatch, AlertRow, Recipient};
use millpond_rules::topic::SetSecret;
use millpond_rules::{Command, Outcome};
use millpond_runtime::Engine;
use serde_json::json;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};

use crate::call::{CallRequest, CallSettings, Caller};
use crate::mail::{Mailer, Undelivered};
use crate::secrets::Secrets;
use crate::signature::{Secret, sign};
use crate::target::Target;

/// How long one attempt may take.
const TIMEOUT: Duration = Duration::from_secs(20);
const _: () = assert!(TIMEOUT.as_secs() < ATTEMPT_LEASE.as_secs());

/// Delivers an engine's alerts until it is dropped.
#[derive(Debug)]
pub struct Alerter(JoinHandle<()>);

struct Channels {
    engine: Engine,
    caller: Caller,
    mailer: Option<Mailer>,
}

impl Alerter {
    /// Starts delivering, in the current runtime. Webhooks obey the allow-list in `call`.
    #[must_use]
    pub fn start(engine: Engine, call: CallSettings, mailer: Option<Mailer>) -> Self {
        let mut dispatches = engine.watch_alerts();
        let channels = Arc::new(Channels { engine, caller: Caller::new(call), mailer });
        Self(tokio::spawn(async move {
            let mut attempts = JoinSet::new();
            while let Some((environment, dispatch)) = dispatches.recv().await {
                while attempts.try_join_next().is_some() {}
                attempts.spawn(Arc::clone(&channels).attempt(environment, dispatch));
            }
        }))
    }
}

impl Drop for Alerter {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Channels {
    async fn attempt(self: Arc<Self>, environment: Box<str>, dispatch: AlertDispatch) {
        let alert = &dispatch.alert;
        let sent = tokio::time::timeout(TIMEOUT, async {
            match &dispatch.recipient {
                Recipient::Email(address) => self.mail(&environment, alert, address).await,
                Recipient::Webhook(url) => {
                    self.post(&environment, alert, url).await.map_err(Undelivered::Transient)
                }
            }
        });
        let late = |_| Err(Undelivered::Transient(format!("no response within {TIMEOUT:?}")));
        let (sent, environment) = (sent.await.unwrap_or_else(late), &*environment);
        let report = match sent {
            Ok(()) => AlertCommand::Report(dispatch, None),
            Err(Undelivered::Transient(error)) => {
                tracing::warn!(environment, alert = &*alert.id, error, "cannot deliver an alert");
                AlertCommand::Report(dispatch, Some(error.into()))
            }
            Err(Undelivered::Permanent(error)) => {
                tracing::error!(
                    environment,
                    alert = &*alert.id,
                    error,
                    "alert mail was rejected and is not retried"
                );
                AlertCommand::Abandon(dispatch, error.into())
            }
        };
        if let Err(error) = self.engine.submit(environment, Command::Alert(report)).await {
            tracing::debug!(%error, "cannot record an alert's delivery");
        }
    }

    async fn mail(&self, environment: &str, alert: &AlertRow, to: &str) -> Result<(), Undelivered> {
        let missing = || Undelivered::Transient("the server has no --smtp-url".to_owned());
        let mailer = self.mailer.as_ref().ok_or_else(missing)?;
        let subject = format!("[Millpond] {} {}", alert.kind.word(), alert.subject);
        let raised = time::render(alert.created_at.as_millis());
        let body = format!("{}\n\nEnvironment: {environment}\nRaised: {raised}\n", alert.message);
        mailer.send(to, &alert.id, subject.trim_end().to_owned(), body).await
    }

    async fn post(&self, environment: &str, alert: &AlertRow, url: &str) -> Result<(), String> {
        let target =
            Target::parse(url).map_err(|fault| format!("invalid URL, expected {}", fault.expected))?;
        let body = json!({
            "type": alert.kind.word(),
            "id": alert.id,
            "environment": environment,
            "subject": alert.subject,
            "message": alert.message,
            "time": time::render(alert.created_at.as_millis()),
        });
        let (body, now) = (body.to_string(), self.engine.now());
        let mut headers =
            HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        sign(&mut headers, &self.secrets(environment).await?.in_force(now), &alert.id, now, body.as_bytes());
        let called =
            self.caller.call(CallRequest { target, headers, body: body.into() }, oneshot::channel().0);
        match called.await.map_err(|error| error.to_string())? {
            reply if reply.is_success() => Ok(()),
            reply => Err(format!("the webhook returned HTTP {}", reply.status)),
        }
    }

    /// Returns the environment's signing secrets, creating the first if there is none.
    async fn secrets(&self, environment: &str) -> Result<Secrets, String> {
        let drawn = Secret::draw().map_err(|error| format!("cannot generate a secret: {error}"))?;
        let set = SetSecret { secret: drawn.reveal().into(), grace: Duration::ZERO, only_if_none: true };
        match self.engine.submit(environment, Command::SetSecret(set)).await.map(|answer| answer.outcome) {
            Ok(Outcome::Secret(row)) => Ok(Secrets::of(&row)),
            _ => Err("cannot read the signing secret".to_owned()),
        }
    }
}
