//! A deferred send: an ordinary message in the holding queue of its region, with attributes that say where it belongs.
//!
//! Those attributes are a storage format. They name the caller, but never hold a credential.

use std::fmt::Write as _;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use millpond_api::name::{EnvironmentName, check_topic_id};
use millpond_api::send::SendOptions;
use millpond_api::{AttributeValue, ErrorCode, Event, Fault, time, vercel};
use millpond_rules::command::Idempotency;
use millpond_rules::limits::{RETENTION_MAX, SEND_ID_PREFIX};
use millpond_rules::queue::CreateQueue;
use millpond_rules::queue::spec::{AttemptLimit, Counted, LostLease, QueueSpec};
use millpond_rules::time::Timestamp;
use millpond_rules::topic::Start;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::access::caller;
use crate::app::App;
use crate::error::ApiError;
use crate::http::idempotency::Key;
use crate::routes::incoming::{self, Draft};
use crate::routes::submit::create_command;

/// The ID that a send gets before its first attempt, if it could be deferred.
pub(crate) const SEND_ID: HeaderName = HeaderName::from_static("millpond-send-id");
pub(crate) const SEND_ID_BYTES_MAX: usize = 64;
/// Marks a send that is deferred if it fails, and so should not wait for a failed store to recover.
pub(crate) const DEFERRABLE: HeaderName = HeaderName::from_static("millpond-deferrable");
/// The errors with which a region reports its own outage.
pub(crate) const OUTAGES: [ErrorCode; 6] = [
    ErrorCode::DurabilityLost,
    ErrorCode::OutcomeUnknown,
    ErrorCode::ShuttingDown,
    ErrorCode::StorageCorrupt,
    ErrorCode::StorageFull,
    ErrorCode::StorageUnavailable,
];

/// The query parameters of `:relocate`. Each is stored as an attribute of the same name, without underscores.
pub(crate) const PARAMETERS: [&str; 6] =
    ["send_id", "sender", "deployment", "key_sha256", "visible_time", "expire_time"];

/// The extension of a request that is to be held, because its region is down.
#[derive(Clone)]
pub(crate) struct Deferral {
    pub(super) region: String,
}

/// Returns an ID that starts with the time, so that its region writes the IDs of concurrent sends to one page.
pub(super) fn new_id(now: Timestamp) -> Result<HeaderValue, ApiError> {
    let mut random = [0; 16];
    getrandom::fill(&mut random)
        .map_err(|error| ApiError::internal(format!("cannot generate an ID: {error}")))?;
    let id = format!("{:012x}{:032x}", now.as_millis(), u128::from_le_bytes(random));
    Ok(id.try_into().expect("hexadecimal digits are valid in a header"))
}

/// Returns the key under which a message with this ID is stored only once.
pub(crate) fn key_of(field: &str, id: &str) -> Result<Idempotency, ApiError> {
    if id.len() > SEND_ID_BYTES_MAX || check_topic_id(id).is_err() {
        let expected = format!("1 to {SEND_ID_BYTES_MAX} letters, digits, - and _");
        return Err(Fault::beyond(SEND_ID_BYTES_MAX, expected).at(field, id).into());
    }
    Ok(Idempotency { key: format!("{SEND_ID_PREFIX}{id}").into(), digest: 0 })
}

impl Deferral {
    /// Stores `draft` in the holding queue instead of its topic.
    pub(crate) async fn hold(
        &self,
        app: &App,
        draft: Draft<'_>,
        (topic, deployment): (&str, Option<&str>),
        body: Body,
    ) -> Result<(), ApiError> {
        let regions = app.regions.as_ref().ok_or_else(|| ApiError::internal("a deferral without regions"))?;
        let Draft {
            environment, mut event, options: SendOptions { delay, time_to_live, .. }, key, once, ..
        } = draft;
        // As in a topic, a lifetime that equals the delay starts after it.
        let life = time_to_live.map(|life| if delay == Some(life) { 2 * life } else { life });
        let now = app.engine.now();
        let [visible, expires] =
            [delay, life].map(|after| Some(time::render_millis(now.plus(after?).as_millis())));
        let (id, caller) = (once.as_ref().and_then(|once| once.key.strip_prefix(SEND_ID_PREFIX)), caller());
        let sender = caller
            .name_in_other_regions()
            .ok_or_else(|| self.not_deferred("a push token is valid in one region"))?;
        let values =
            [id, Some(sender), deployment, key.vercel_hash(), visible.as_deref(), expires.as_deref()];
        let place = [("environment", Some(&*environment.text)), ("topic", Some(topic))];
        for (name, value) in place.into_iter().chain(PARAMETERS.into_iter().zip(values)) {
            event.attributes.extend(value.map(|text| (name.replace('_', ""), AttributeValue::from(text))));
        }
        let held = Draft {
            environment: &regions.holding,
            queue: self.region.as_str().into(),
            create_if_missing: vec![self.holding_queue()],
            event,
            options: SendOptions { time_to_live: life, ..SendOptions::default() },
            key: Key::default(),
            digest: None,
            once: None,
        };
        incoming::send(app, held, body).await.map(drop).map_err(|error| self.explain(error))
    }

    /// Only a refusal by the region counts as a failure, so the first makes a dead letter and an outage never does.
    fn holding_queue(&self) -> CreateQueue {
        let spec = QueueSpec {
            attempt_limit: Some(AttemptLimit { max: 1, counts: Counted::Failures }),
            lost_lease: LostLease { backs_off: false, in_a_row_max: None, spends_attempt: false },
            retention: Some(RETENTION_MAX),
            ..QueueSpec::default()
        };
        CreateQueue { spec, ..create_command(self.region.as_str().into(), Start::default()) }
    }

    /// Restates the errors that the caller would mistake for those of its own region.
    pub(crate) fn explain(&self, error: ApiError) -> ApiError {
        match error.code() {
            ErrorCode::CredentialInvalid => self.not_deferred(&error.problem("").detail),
            ErrorCode::ByteLimit => {
                let (region, limit) = (&self.region, error.problem("").limit.unwrap_or_default());
                let detail = format!(
                    "region {region} is unavailable, and its neighbour's holding queues are full: limit {limit} bytes (--max-deferred-bytes)"
                );
                ApiError::quota(ErrorCode::DeferredLimit, detail, limit)
            }
            _ => error,
        }
    }

    fn not_deferred(&self, cause: &str) -> ApiError {
        let detail = format!(
            "region {} is unavailable, and its neighbour cannot defer the send: {cause}",
            self.region
        );
        ApiError::retryable(ErrorCode::RegionUnavailable, detail)
    }
}

/// Returns the hash of a deferred send's idempotency key, if it has one.
pub(super) fn key_hash(attributes: &str) -> Option<String> {
    Some(Event::from_stored(attributes, None).ok()?.text("keysha256")?.to_owned())
}

/// Returns the path and the headers that relocate a message, or `None` if it is not a deferred send.
pub(super) fn relocation(attributes: &str) -> Option<(String, HeaderMap)> {
    let event = Event::from_stored(attributes, None).ok()?;
    let environment = EnvironmentName::parse("environment", event.text("environment")?).ok()?;
    let topic = event.text("topic").filter(|topic| check_topic_id(topic).is_ok())?;
    let mut path = format!("/v1/{environment}/topics/{topic}:relocate?");
    for name in PARAMETERS {
        if let Some(value) = event.text(&name.replace('_', "")) {
            write!(path, "{name}={}&", utf8_percent_encode(value, NON_ALPHANUMERIC)).ok()?;
        }
    }
    path.pop();
    let traces = vercel::trace_headers(&event).map(|(name, value)| (HeaderName::from_static(name), value));
    let headers = traces.chain(event.text("datacontenttype").map(|value| (CONTENT_TYPE, value)));
    Some((
        path,
        headers.filter_map(|(name, value)| Some((name, value.as_bytes().try_into().ok()?))).collect(),
    ))
}
