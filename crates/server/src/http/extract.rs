//! Extracts path parameters, query parameters and bodies from requests.
//!
//! Native ids are not percent-decoded, so each resource has one spelling and an encoded `/` or `..` cannot
//! address another. Unknown parameters and fields are refused. An oversized body is refused before it is read
//! if it declares its length.

use std::borrow::Cow;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

use axum::body::Body;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, Uri};
use bytes::{Bytes, BytesMut};
use http_body::Body as _;
use millpond_api::name::{EnvironmentName, Kind, ResourceName, check_job_queue_id, check_topic_id};
use millpond_api::send::SendForm;
use millpond_api::{ErrorCode, InputError, sylphx};
use percent_encoding::percent_decode_str;

use crate::error::ApiError;
use crate::http::bodies::Bodies;
use crate::name;
use crate::operation::Parameters;

/// An environment's name, parsed and as the string that the engine uses.
pub(crate) struct Environment {
    pub(crate) name: EnvironmentName,
    pub(crate) text: String,
}

impl Environment {
    pub(crate) fn new(name: EnvironmentName) -> Self {
        Self { text: name.to_string(), name }
    }
}

/// The environment and the path parameters of a routed request.
pub(crate) struct Target<'a> {
    /// The environment that the path or its Vercel region names, otherwise the caller's own or the default one.
    pub(crate) environment: Arc<Environment>,
    pub(crate) parameters: Parameters<'a>,
}

impl<'a> Target<'a> {
    /// Returns a path parameter as it was sent, or `""` if the route has none of that name.
    pub(crate) fn raw(&self, name: &str) -> &'a str {
        self.parameters.get(name).unwrap_or_default()
    }

    /// Returns the validated id of a trigger or deployment.
    pub(crate) fn id(&self, name: &str) -> Result<&'a str, ApiError> {
        let id = self.raw(name);
        check_topic_id(id).map_err(|fault| fault.at(name, id))?;
        Ok(id)
    }
}

/// The path of a queue, topic, group or partition, or of a collection of them. Ids are validated on use.
pub(crate) struct ResourcePath<'a> {
    pub(crate) environment: Arc<Environment>,
    /// The kind of the resource, or of the collection's members.
    pub(crate) kind: Kind,
    /// The topic that a group or a partition belongs to.
    topic: &'a str,
    /// The resource's own id.
    id: &'a str,
    /// The id of a message, where the path has one.
    pub(crate) message: &'a str,
}

impl<'a> ResourcePath<'a> {
    pub(crate) fn new(kind: Kind, target: Target<'a>) -> Self {
        let [topic, id, message] = ["topic", kind.noun(), "message"].map(|name| target.raw(name));
        Self { environment: target.environment, kind, topic, id, message }
    }

    /// Validates the ids and returns the core's name for the resource.
    pub(crate) fn queue(&self) -> Result<Box<str>, ApiError> {
        if self.kind == Kind::Queue && check_job_queue_id(self.id).is_ok() {
            return Ok(self.id.into());
        }
        self.member(self.kind.noun(), self.id)
    }

    /// Returns the core's name for a member of the collection, reporting an invalid id under `field`.
    pub(crate) fn member(&self, field: &str, id: &str) -> Result<Box<str>, ApiError> {
        self.kind.check_id(id).map_err(|fault| fault.at(field, id))?;
        Ok(match self.kind {
            Kind::Group | Kind::Partition => {
                check_topic_id(self.topic).map_err(|fault| fault.at("topic", self.topic))?;
                name::part(self.topic, self.kind, id)
            }
            Kind::Queue => id.into(),
            Kind::Topic => name::topic(id),
        })
    }

    /// Returns the core's name for a group or partition of this topic. The caller has validated `id`.
    pub(crate) fn part(&self, kind: Kind, id: &str) -> Result<Box<str>, ApiError> {
        check_topic_id(self.id).map_err(|fault| fault.at("topic", self.id))?;
        Ok(name::part(self.id, kind, id))
    }

    /// Returns the core's name for the parent topic.
    pub(crate) fn topic(&self) -> Result<Box<str>, ApiError> {
        check_topic_id(self.topic).map_err(|fault| fault.at("topic", self.topic))?;
        Ok(name::topic(self.topic))
    }

    /// Converts one of the core's names to a full resource name.
    pub(crate) fn name_of(&self, name: &str) -> Result<ResourceName, ApiError> {
        Ok(name::whole(self.environment.name.clone(), name)?)
    }
}

/// Parameters that guard a request. An empty one is usually an unset shell variable, and treating it as omitted
/// would run the request unguarded.
const NEVER_EMPTY: [&str; 3] = ["etag", "lease_generation", "validate_only"];

/// Query parameters, each known and given once.
pub(crate) struct Query<'a> {
    pairs: Vec<(Cow<'a, str>, Cow<'a, str>)>,
}

impl<'a> Query<'a> {
    /// Parses the query string, refusing parameters that are not in `known`.
    pub(crate) fn of(uri: &'a Uri, known: &[&str]) -> Result<Self, ApiError> {
        let mut pairs: Vec<(Cow<'a, str>, Cow<'a, str>)> = Vec::new();
        for pair in uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let (name, value) = (decode(name)?, decode(value)?);
            if !known.contains(&name.as_ref()) {
                return Err(unknown_parameter(&name, known));
            }
            if pairs.iter().any(|(other, _)| *other == name) {
                let detail = format!("{name} is given twice, expected once");
                return Err(ApiError::field(name, value, detail));
            }
            if value.is_empty() && NEVER_EMPTY.contains(&name.as_ref()) {
                let detail = format!("{name} is empty; give it a value or omit the parameter");
                return Err(ApiError::field(name, value, detail));
            }
            pairs.push((name, value));
        }
        Ok(Self { pairs })
    }

    /// Returns a parameter's value. An empty value counts as omitted.
    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        let mut pairs = self.pairs.iter();
        pairs.find(|(own, value)| own == name && !value.is_empty()).map(|(_, value)| value.as_ref())
    }

    /// Returns `update_mask`. Under Sylphx's prefix its paths may be in camel case.
    pub(crate) fn update_mask(&self, uri: &Uri) -> Option<String> {
        let translate =
            if uri.path().starts_with(sylphx::PREFIX) { sylphx::translate_mask } else { str::to_owned };
        self.text("update_mask").map(translate)
    }

    /// Returns a boolean parameter, which defaults to `false`.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, ApiError> {
        match self.text(name) {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(other) => {
                Err(ApiError::field(name, other, format!("{name} is {other}, expected true or false")))
            }
        }
    }
}

fn decode(text: &str) -> Result<Cow<'_, str>, ApiError> {
    if !text.contains('+') {
        let decoded = percent_decode_str(text).decode_utf8();
        return decoded.map_err(|_| not_utf8(text));
    }
    let spaced = text.replace('+', " ");
    let decoded = percent_decode_str(&spaced).decode_utf8().map_err(|_| not_utf8(text))?;
    Ok(Cow::Owned(decoded.into_owned()))
}

fn not_utf8(text: &str) -> ApiError {
    ApiError::field("query", text, format!("query parameter {text} is not percent-encoded utf-8"))
}

fn unknown_parameter(name: &str, known: &[&str]) -> ApiError {
    let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    let detail = format!("{name} is not a query parameter of this operation; known parameters: {known}");
    InputError {
        code: ErrorCode::UnknownField,
        field: Some(name.to_owned()),
        value: None,
        detail,
        limit: None,
    }
    .into()
}

/// Returns the `Content-Type` header, if it is valid text.
pub(crate) fn content_type(headers: &HeaderMap) -> Option<&str> {
    headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok())
}

/// Reads the body of a verb other than `send`, which must be JSON or empty.
pub(crate) async fn json_body(
    bodies: &Bodies,
    headers: &HeaderMap,
    body: Body,
    limit: usize,
) -> Result<Bytes, ApiError> {
    if body.is_end_stream() {
        return Ok(Bytes::new());
    }
    SendForm::choose(content_type(headers), false).and_then(|form| match form {
        SendForm::Native => Ok(()),
        SendForm::Batch | SendForm::Binary | SendForm::Structured => Err(not_json(headers)),
    })?;
    bodies.read_json(body, limit).await
}

fn not_json(headers: &HeaderMap) -> InputError {
    let given = content_type(headers).unwrap_or_default();
    InputError {
        code: ErrorCode::UnsupportedMediaType,
        field: Some("content-type".to_owned()),
        value: Some(given.to_owned()),
        detail: format!("content-type is {given}, expected application/json"),
        limit: None,
    }
}

/// Refuses a body whose declared length exceeds the limit.
pub(crate) fn check_declared_length(body: &Body, limit: usize) -> Result<(), ApiError> {
    let told = body.size_hint().lower();
    if told > u64::try_from(limit).unwrap_or(u64::MAX) {
        return Err(ApiError::too_large("body", format_args!("{told} bytes"), limit));
    }
    Ok(())
}

/// Reads a body of at most `limit` bytes, calling `grow` with the buffered size before each wait for more.
/// Handlers call this through `bodies`.
pub(crate) async fn read_body(
    mut body: Body,
    limit: usize,
    mut grow: impl FnMut(usize) -> Result<(), ApiError>,
) -> Result<Bytes, ApiError> {
    let told = body.size_hint().lower();
    let mut whole = Bytes::new();
    let mut joined = BytesMut::new();
    while let Some(frame) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        let frame = frame.map_err(|error| {
            ApiError::new(ErrorCode::MalformedJson, format!("failed to read the request body: {error}"))
        })?;
        let Ok(data) = frame.into_data() else { continue };
        let bytes = whole.len() + joined.len() + data.len();
        if bytes > limit {
            return Err(ApiError::too_large("body", format_args!("more than {limit} bytes"), limit));
        }
        if !body.is_end_stream() {
            grow(bytes)?;
        }
        // Most bodies are one frame, which is passed on as it is.
        if whole.is_empty() && joined.is_empty() {
            whole = data;
            continue;
        }
        joined.reserve(usize::try_from(told).unwrap_or(0).max(whole.len() + data.len()));
        joined.extend_from_slice(&std::mem::take(&mut whole));
        joined.extend_from_slice(&data);
    }
    Ok(if joined.is_empty() { whole } else { joined.freeze() })
}

/// Refuses a body that is neither empty nor `{}`.
pub(crate) fn check_no_fields(body: &[u8]) -> Result<(), ApiError> {
    if body.trim_ascii().is_empty() {
        return Ok(());
    }
    let object: serde_json::Map<String, serde_json::Value> =
        serde_json::from_slice(body).map_err(|error| {
            ApiError::new(ErrorCode::MalformedJson, format!("body is not a json object: {error}"))
        })?;
    match object.keys().next() {
        None => Ok(()),
        Some(name) => {
            let detail = format!("{name} is not a field; this operation takes none");
            let field = Some(name.clone());
            Err(InputError { code: ErrorCode::UnknownField, field, value: None, detail, limit: None }.into())
        }
    }
}
