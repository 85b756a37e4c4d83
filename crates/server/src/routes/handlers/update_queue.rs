//! Updates a queue by optimistic concurrency: read, merge the request, and write if the etag is unchanged.

use axum::body::Body;
use axum::http::HeaderMap;
use axum::http::header::IF_MATCH;
use axum::http::request::Parts;
use axum::response::Response;
use millpond_api::queue::QueueUpdate;
use millpond_api::{ErrorCode, Fault};
use millpond_rules::command::Idempotency;
use millpond_rules::queue::{QueueView, UpdateQueue};
use millpond_rules::requests::{self, Request};
use millpond_runtime::Answer;

use super::queues::show;
use crate::app::App;
use crate::error::ApiError;
use crate::http::extract::{Query, ResourcePath};
use crate::http::idempotency::keyed_body;
use crate::routes::convert::queue;

/// The maximum number of attempts after write conflicts. Each conflict means that a concurrent update succeeded.
pub(super) const TRIES_MAX: usize = 100;

/// An etag that no queue has.
const NO_ETAG: &str = "";

/// A requested update.
struct Change {
    queue: Box<str>,
    update: QueueUpdate,
    /// The etag that the client expects.
    etag: Option<Box<str>>,
    allow_missing: bool,
    validate_only: bool,
    key: Option<Idempotency>,
}

pub(crate) async fn update(
    app: &App,
    path: &ResourcePath<'_>,
    parts: &Parts,
    body: Body,
) -> Result<Response, ApiError> {
    let query = Query::of(&parts.uri, &["allow_missing", "etag", "update_mask", "validate_only"])?;
    let queue = path.queue()?;
    let (allow_missing, validate_only) = (query.flag("allow_missing")?, query.flag("validate_only")?);
    let if_match = IfMatch::of(&parts.headers)?;
    let (body, key) = keyed_body(&app.bodies, parts, body).await?;
    let update = QueueUpdate::parse(path.kind, &body, query.update_mask(&parts.uri).as_deref())?;
    let own = path.name_of(&queue)?;
    if let Some(name) = update.body.name.as_ref().filter(|name| **name != own) {
        return Err(ApiError::field("name", name.to_string(), format!("name is {name}, expected {own}")));
    }
    let etags = [query.text("etag"), if_match.etag(), update.body.etag.as_deref()];
    let change = Change {
        queue,
        etag: one_etag(etags)?.map(Into::into),
        allow_missing: allow_missing && if_match != IfMatch::Any,
        validate_only,
        key,
        update,
    };
    show(&change.apply_with_retries(app, path).await?, path)
}

impl Change {
    /// Merges and writes the update, retrying on conflicts. If the client supplied an etag, it tries only once.
    async fn apply_with_retries(
        &self,
        app: &App,
        path: &ResourcePath<'_>,
    ) -> Result<Answer<QueueView>, ApiError> {
        let mut tries = 1;
        loop {
            let command = self.command(self.current(app, path).await?.as_ref(), path)?;
            let answer = app.submit(&path.environment, command.once(self.key.clone())).await;
            match answer.map_err(|error| error.under(queue::path_of)) {
                Err(error) if self.is_race(&error) && tries < TRIES_MAX => tries += 1,
                answer => return answer,
            }
        }
    }

    /// Returns the queue, if it exists.
    async fn current(&self, app: &App, path: &ResourcePath<'_>) -> Result<Option<QueueView>, ApiError> {
        let command = requests::get_queue(self.queue.clone());
        match app.submit(&path.environment, command).await {
            Ok(answer) => Ok(Some(answer.outcome)),
            Err(error) if error.is_missing() => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn command(
        &self,
        current: Option<&QueueView>,
        path: &ResourcePath<'_>,
    ) -> Result<Request<QueueView>, ApiError> {
        let home = &path.environment.name;
        if current.is_none() && self.allow_missing && self.etag.is_none() {
            let create =
                queue::to_create(path.kind, self.queue.clone(), &self.update, home, self.validate_only);
            return Ok(requests::create_queue(create?));
        }
        // If the queue was missing, the update must not overwrite one that has been created since.
        let seen = current.map_or_else(|| NO_ETAG.into(), |view| view.etag().into());
        let (spec, annotations) = queue::merge(path.kind, current, &self.update, home)?;
        Ok(requests::update_queue(UpdateQueue {
            name: self.queue.clone(),
            spec,
            annotations,
            etag: Some(self.etag.clone().unwrap_or(seen)),
            allow_missing: self.allow_missing,
            validate_only: self.validate_only,
        }))
    }

    /// Returns whether the error is a conflict with a concurrent request that can be retried transparently.
    fn is_race(&self, error: &ApiError) -> bool {
        let quicker = [
            ErrorCode::EtagMismatch,
            ErrorCode::GroupAlreadyExists,
            ErrorCode::QueueAlreadyExists,
            ErrorCode::TopicAlreadyExists,
        ];
        self.etag.is_none() && quicker.contains(&error.code())
    }
}

/// The `If-Match` header.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum IfMatch {
    Absent,
    /// `*`, which matches any etag.
    Any,
    Etag(String),
}

impl IfMatch {
    pub(super) fn of(headers: &HeaderMap) -> Result<Self, ApiError> {
        let mut values = headers.get_all(IF_MATCH).iter();
        let Some(value) = values.next() else { return Ok(Self::Absent) };
        let text = String::from_utf8_lossy(value.as_bytes());
        let quoted = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        match (&*text, quoted, values.next()) {
            ("*", _, None) => Ok(Self::Any),
            (_, Some(etag), None) if !etag.is_empty() && !etag.contains('"') => {
                Ok(Self::Etag(etag.to_owned()))
            }
            _ => Err(Fault::new("one etag in quotes, or *").at(IF_MATCH, &text).into()),
        }
    }

    pub(super) fn etag(&self) -> Option<&str> {
        match self {
            Self::Etag(etag) => Some(etag),
            Self::Absent | Self::Any => None,
        }
    }
}

/// The maximum length of an etag in a request. Real etags are shorter.
pub(super) const ETAG_CHARS_MAX: usize = 63;

/// Returns the request's etag, which may be given in several places. A malformed one is refused whether or
/// not the queue exists.
pub(super) fn one_etag<const N: usize>(given: [Option<&str>; N]) -> Result<Option<&str>, ApiError> {
    if let Some(long) = given.iter().flatten().find(|etag| etag.chars().count() > ETAG_CHARS_MAX) {
        let detail = format!("etag has {} characters, limit {ETAG_CHARS_MAX}", long.chars().count());
        return Err(ApiError::field("etag", *long, detail));
    }
    let mut given = given.into_iter().flatten();
    let first = given.next();
    match (first, given.find(|other| Some(*other) != first)) {
        (Some(first), Some(other)) => {
            let detail = format!("etag is {other}, but the request also specifies {first}");
            Err(ApiError::field("etag", other, detail))
        }
        _ => Ok(first),
    }
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn if_match_holds_one_etag_or_a_star() {
        let of = |values: &[&'static str]| {
            let mut headers = HeaderMap::new();
            for value in values {
                headers.append(IF_MATCH, HeaderValue::from_static(value));
            }
            IfMatch::of(&headers).ok()
        };
        assert_eq!(of(&[]), Some(IfMatch::Absent));
        assert_eq!(of(&["*"]), Some(IfMatch::Any));
        assert_eq!(of(&["\"a-1\""]), Some(IfMatch::Etag("a-1".to_owned())));
        for bad in
            [&["a-1"][..], &["\"a\", \"b\""], &["W/\"a\""], &["\""], &[""], &["\"a\"", "\"a\""], &["*", "*"]]
        {
            assert_eq!(of(bad), None, "{bad:?}");
        }
    }

    #[test]
    fn all_etags_in_a_request_must_agree() {
        assert_eq!(one_etag([None, None, None]).ok(), Some(None));
        assert_eq!(one_etag([None, Some("a"), None]).ok(), Some(Some("a")));
        assert_eq!(one_etag([Some("a"), Some("a"), Some("a")]).ok(), Some(Some("a")));
        assert!(one_etag([Some("a"), None, Some("b")]).is_err());
        let longest = "a".repeat(ETAG_CHARS_MAX);
        assert_eq!(one_etag([Some(longest.as_str())]).ok(), Some(Some(longest.as_str())));
        assert!(one_etag([Some((longest + "a").as_str())]).is_err());
    }
}
