//! The Vercel Queues API: `/api/v3/topic/…` below any prefix. See `docs/compatibility/vercel.md`.
//!
//! | Vercel | Resource in the core |
//! | --- | --- |
//! | topic `T` | `topics/T` |
//! | messages from deployment `D` | `topics/T/partitions/D` |
//! | consumer group `G` | `topics/T/groups/G` |
//!
//! Resources are created on first use ([`log_of`], [`Call::group_resources`]). The wire formats are in
//! `millpond_api::vercel`.

pub(crate) mod batch;
mod credential;
pub(crate) mod lease;
pub(crate) mod receive;
mod refusal;
mod response_body;
pub(crate) mod send;

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use axum::http::HeaderMap;
use axum::http::request::Parts;
use millpond_api::InputError;
use millpond_api::vercel::header;
use millpond_api::vercel::path::Names;
use millpond_rules::queue::CreateQueue;
use millpond_rules::topic::Start;

use crate::app::App;
use crate::http::delivery::Deliveries;
use crate::http::extract::{Environment, Target};
use crate::operation::{Parameters, PushToken};
use crate::regions::deferred::Deferral;
use crate::routes::submit::create_command;

pub(crate) use refusal::{Refusal, Refused};

/// A validated request, without its body.
pub(crate) struct Call<'a> {
    environment: Arc<Environment>,
    names: Names,
    deployment: Option<&'a str>,
    headers: &'a HeaderMap,
    deliveries: Option<Deliveries>,
    /// Set if a send is to be held for its region.
    deferral: Option<&'a Deferral>,
}

impl<'a> Call<'a> {
    /// Validates the path and the deployment header, and checks the push token if there is one.
    pub(crate) async fn read(
        app: &App,
        target: Target<'_>,
        parts: &'a Parts,
        push_token: PushToken,
    ) -> Result<Self, Refusal> {
        let call = Call {
            environment: target.environment,
            names: names(&target.parameters)?,
            deployment: header::deployment(|name| parts.headers.get(name).map(|value| value.as_bytes()))?,
            headers: &parts.headers,
            deliveries: parts.extensions.get().cloned(),
            deferral: parts.extensions.get(),
        };
        credential::check(app, &call, push_token).await?;
        Ok(call)
    }

    /// Returns the first header with this name.
    fn header(&self, name: &str) -> Option<&'a [u8]> {
        self.headers.get(name).map(|value| value.as_bytes())
    }

    fn topic(&self) -> Box<str> {
        format!("topics/{}", self.names.topic).into()
    }

    fn group(&self) -> Box<str> {
        format!("topics/{}/groups/{}", self.names.topic, self.names.group).into()
    }

    /// Returns the resources that a receive creates if they are missing.
    fn group_resources(&self, start: Start) -> Vec<CreateQueue> {
        vec![create_command(self.topic(), Start::default()), create_command(self.group(), start)]
    }

    fn log(&self) -> (Box<str>, Vec<CreateQueue>) {
        log_of(&self.names.topic, self.deployment)
    }
}

/// Returns the core's name for the deployment's partition, or else the topic, and the resources that a send to it creates
/// if they are missing.
pub(crate) fn log_of(topic: &str, deployment: Option<&str>) -> (Box<str>, Vec<CreateQueue>) {
    let topic: Box<str> = format!("topics/{topic}").into();
    let partition: Option<Box<str>> =
        deployment.map(|deployment| format!("{topic}/partitions/{deployment}").into());
    let resources = std::iter::once(&topic).chain(&partition);
    let resources = resources.map(|name| create_command(name.clone(), Start::default())).collect();
    (partition.unwrap_or(topic), resources)
}

/// Decodes the names in a path.
pub(crate) fn names(parameters: &Parameters<'_>) -> Result<Names, InputError> {
    let id = parameters.get("message").or(parameters.get("handle")).unwrap_or_default();
    Names::decode(parameters.get("topic").unwrap_or_default(), parameters.get("group"), id)
}

/// Returns 64 unpredictable bits.
fn random() -> u64 {
    RandomState::new().hash_one(0)
}
