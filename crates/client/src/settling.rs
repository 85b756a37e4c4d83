//! Client methods that ack, nack and extend leases.

use std::time::Duration;

use hyper::Method;
use serde::{Deserialize, Serialize};

use crate::call::Call;
use crate::client::Client;
use crate::combine::{self, Acks};
use crate::error::Error;
use crate::message::Lease;
use crate::request::{Settle, SettleNack, Settled};
use crate::source::Source;
use crate::{error_text, wire};

impl Source {
    fn group(&self) -> Option<&str> {
        match self {
            Source::Group(reader) => Some(&reader.group),
            Source::Queue(_) => None,
        }
    }
}

#[derive(Default, Serialize)]
struct SettleBody<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<&'a str>,
    leases: &'a [Lease],
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    delay: Option<Duration>,
    #[serde(with = "wire::duration", skip_serializing_if = "Option::is_none")]
    visibility_timeout: Option<Duration>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl<'a> SettleBody<'a> {
    fn of(from: &'a Source, leases: &'a [Lease]) -> Self {
        Self { group: from.group(), leases, ..Self::default() }
    }
}

#[derive(Serialize)]
struct AckBody<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<&'a str>,
    leases: &'a [&'a Lease],
}

#[derive(Serialize)]
struct SettleAll<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<&'a str>,
    #[serde(flatten)]
    rest: Settle,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    nacks: Vec<FailedNack>,
}

#[derive(Serialize)]
struct FailedNack {
    #[serde(flatten)]
    nack: SettleNack,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl<'a> SettleAll<'a> {
    fn of(from: &'a Source, mut rest: Settle, errors: &[&str]) -> Self {
        let errors = errors.iter().map(|error| error_text::fit(error)).chain(std::iter::repeat(None));
        let nacks =
            rest.nacks.drain(..).zip(errors).map(|(nack, error)| FailedNack { nack, error }).collect();
        Self { group: from.group(), rest, nacks }
    }
}

#[derive(Deserialize)]
struct Stale {
    stale_leases: Vec<Lease>,
}

/// Settlement. Any method can return an [`Error`]; each lists the codes specific to it.
impl Client {
    /// Acknowledges 1 to 100 messages and returns the leases that were stale (no longer held).
    ///
    /// If a response is lost and the request is retried, leases that the first attempt acknowledged are also
    /// reported as stale. Concurrent acks for the same queue or group share a request.
    ///
    /// # Errors
    /// `queue_not_found`.
    pub async fn ack(&self, from: impl Into<Source>, leases: &[Lease]) -> Result<Vec<Lease>, Error> {
        let from = from.into();
        let key = (self.path_from(&from), from.group().map(str::to_owned));
        combine::submit(self, key, Acks(leases.to_vec())).await
    }

    /// Sends one request of [`Client::ack`] to the queue or topic at `path`.
    pub(crate) async fn ack_at(
        &self,
        path: &str,
        group: Option<&str>,
        leases: &[&Lease],
    ) -> Result<Vec<Lease>, Error> {
        let call = Call::harmless(&format!("{path}:ack")).json(&AckBody { group, leases });
        self.fetch::<Stale>(call).await.map(|answer| answer.stale_leases)
    }

    /// Reports failure for 1 to 100 messages and returns the leases that were stale. The messages are retried
    /// after `delay`, which defaults to the queue's backoff.
    ///
    /// # Errors
    /// `queue_not_found`.
    pub async fn nack(
        &self,
        from: impl Into<Source>,
        leases: &[Lease],
        delay: Option<Duration>,
    ) -> Result<Vec<Lease>, Error> {
        self.nack_with_error(from, leases, delay, "").await
    }

    /// Like [`Client::nack`], and records `error` in each message's attempts. Its first line is the summary by
    /// which failures are grouped. It is cut to [`ERROR_BYTES_MAX`](crate::ERROR_BYTES_MAX), and omitted if blank.
    ///
    /// # Errors
    /// `queue_not_found`; `unknown_field` from a server that predates errors.
    pub async fn nack_with_error(
        &self,
        from: impl Into<Source>,
        leases: &[Lease],
        delay: Option<Duration>,
        error: &str,
    ) -> Result<Vec<Lease>, Error> {
        let from = from.into();
        let body = SettleBody { delay, error: error_text::fit(error), ..SettleBody::of(&from, leases) };
        self.settle_leases(&from, "nack", &body).await
    }

    /// Extends 1 to 100 leases to `visibility_timeout` from now, and returns those that were stale. The
    /// timeout defaults to the queue's.
    ///
    /// # Errors
    /// `queue_not_found`. The whole request is rejected if any lease would last more than 12 hours in total.
    pub async fn extend(
        &self,
        from: impl Into<Source>,
        leases: &[Lease],
        visibility_timeout: Option<Duration>,
    ) -> Result<Vec<Lease>, Error> {
        let from = from.into();
        let body = SettleBody { visibility_timeout, ..SettleBody::of(&from, leases) };
        self.settle_leases(&from, "extend", &body).await
    }

    async fn settle_leases(
        &self,
        from: &Source,
        verb: &str,
        body: &SettleBody<'_>,
    ) -> Result<Vec<Lease>, Error> {
        let call = self.settle_call(from, verb, body);
        self.fetch::<Stale>(call).await.map(|answer| answer.stale_leases)
    }

    fn settle_call(&self, from: &Source, verb: &str, body: &SettleBody<'_>) -> Call {
        Call::harmless(&format!("{}:{verb}", self.path_from(from))).json(body)
    }

    /// Like [`Client::ack`], without retries.
    pub(crate) async fn ack_once(
        &self,
        from: &Source,
        leases: &[Lease],
        within: Duration,
    ) -> Result<Vec<Lease>, Error> {
        let body = SettleBody::of(from, leases);
        self.settle_once(from, "ack", &body, within).await
    }

    /// Sends a nack in which each lease has its own error, without retries. The errors are left out if the
    /// server rejects them, as an older one does, because the nack matters more.
    pub(crate) async fn nack_once(
        &self,
        from: &Source,
        leases: &[Lease],
        delay: Option<Duration>,
        errors: &[&str],
        within: Duration,
    ) -> Result<Vec<Lease>, Error> {
        let nacks = leases.iter().map(|lease| SettleNack { lease: lease.clone(), delay }).collect();
        let what = Settle { nacks, ..Settle::default() };
        let call = Call::harmless(&format!("{}:settle", self.path_from(from)));
        match self.fetch_once::<Settled>(call.json(&SettleAll::of(from, what, errors)).within(within)).await {
            Err(error) if !error.is_retryable() => {
                let body = SettleBody { delay, ..SettleBody::of(from, leases) };
                self.settle_once(from, "nack", &body, within).await
            }
            settled => settled.map(|settled| settled.stale_leases),
        }
    }

    /// Like [`Client::extend`], without retries.
    pub(crate) async fn extend_once(
        &self,
        from: &Source,
        leases: &[Lease],
        visibility_timeout: Duration,
        within: Duration,
    ) -> Result<Vec<Lease>, Error> {
        let body =
            SettleBody { visibility_timeout: Some(visibility_timeout), ..SettleBody::of(from, leases) };
        self.settle_once(from, "extend", &body, within).await
    }

    async fn settle_once(
        &self,
        from: &Source,
        verb: &str,
        body: &SettleBody<'_>,
        within: Duration,
    ) -> Result<Vec<Lease>, Error> {
        let call = self.settle_call(from, verb, body).within(within);
        self.fetch_once::<Stale>(call).await.map(|answer| answer.stale_leases)
    }

    /// Settles leases and sends messages in one commit.
    ///
    /// # Errors
    /// `queue_not_found`; `lease_stale` if a lease is stale and the request has sends or sets
    /// [`Settle::require_all`]. Nothing is applied in that case.
    pub async fn settle(&self, from: impl Into<Source>, what: &Settle) -> Result<Settled, Error> {
        self.settle_with_errors(from, what, &[]).await
    }

    /// Like [`Client::settle`], and records `errors[i]` for `what.nacks[i]` as [`Client::nack_with_error`] does.
    ///
    /// # Errors
    /// As for those two, and [`Error::InvalidArgument`] if there are more errors than nacks.
    pub async fn settle_with_errors(
        &self,
        from: impl Into<Source>,
        what: &Settle,
        errors: &[&str],
    ) -> Result<Settled, Error> {
        if errors.len() > what.nacks.len() {
            let value = format!("{} errors for {} nacks", errors.len(), what.nacks.len());
            return Err(Error::InvalidArgument {
                field: "errors",
                value,
                expected: "at most one for each nack",
            });
        }
        let from = from.into();
        let call = Call::change(Method::POST, &format!("{}:settle", self.path_from(&from)));
        self.fetch(call.json(&SettleAll::of(&from, what.clone(), errors))).await
    }
}
