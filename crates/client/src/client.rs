//! The client and its configuration: server URL, access key, environment and retry policy.

use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use serde::Deserialize as _;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::call::{Call, encode};
use crate::combine::{Acks, Combiner, Events};
use crate::error::Error;
use crate::jobs::worker::Presences;
use crate::retry::{Retries, RetryPolicy};
use crate::security::Security;
use crate::transport::{Reply, Transport};

/// A request in flight. It is boxed, so that retries and timeouts are compiled here once, and not again for each method
/// in each crate that calls it.
type PendingReply<'a> = Pin<Box<dyn Future<Output = Result<Reply, Error>> + Send + Sync + 'a>>;

/// A client for one Millpond server. Requires a Tokio runtime. Clones are cheap and share a connection pool.
/// Concurrent sends and acks for the same queue share requests, so use one client for the whole program.
///
/// Methods accept a queue or topic either by ID, within the client's environment, or by full name
/// (`orgs/{org}/projects/{project}/envs/{env}/queues/{queue}`).
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
    timeout: Option<Duration>,
}

#[derive(Debug)]
struct Shared {
    transport: Transport,
    retry: RetryPolicy,
    environment: Option<String>,
    combiners: (Combiner<Events>, Combiner<Acks>),
    presences: Presences,
}

/// A builder for a [`Client`] with custom settings.
#[derive(Clone, Debug)]
pub struct ClientBuilder {
    url: String,
    retry: RetryPolicy,
    environment: Option<String>,
    security: Security,
}

impl ClientBuilder {
    /// Sets the access key or OIDC token; an empty one sends none. Default: `MILLPOND_API_KEY`.
    #[must_use]
    pub fn api_key(mut self, key: impl Into<String>) -> Self {
        self.security.api_key = Some(key.into());
        self
    }

    /// Trusts the certificate authorities in a PEM file as well as the public ones. Default: `MILLPOND_CA_FILE`.
    #[must_use]
    pub fn ca_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.security.ca_file = Some(path.into());
        self
    }

    /// Sets the retry policy. Default: three attempts with exponential backoff.
    #[must_use]
    pub fn retry(mut self, retry: RetryPolicy) -> Self {
        self.retry = retry;
        self
    }

    /// Sets the environment in which IDs are resolved, as `orgs/{org}/projects/{project}/envs/{env}`.
    /// Default: the environment that the key is bound to, or else the server's default environment.
    #[must_use]
    pub fn environment(mut self, name: impl Into<String>) -> Self {
        self.environment = Some(name.into());
        self
    }

    /// Builds the client without connecting to the server.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the URL, key, CA file or environment name is invalid.
    pub fn build(self) -> Result<Client, Error> {
        self.environment.as_deref().map(environment_path).transpose()?;
        let transport = Transport::new(&self.url, &self.security)?;
        let shared = Shared {
            transport,
            retry: self.retry,
            environment: self.environment,
            combiners: Default::default(),
            presences: Presences::default(),
        };
        Ok(Client { shared: Arc::new(shared), timeout: None })
    }
}

impl Client {
    /// Creates a client with default settings for the server at `http://HOST:PORT`, `https://HOST:PORT` or
    /// `unix:PATH` (plain HTTP over a Unix socket). It reads the access key from `MILLPOND_API_KEY` and a private
    /// certificate authority from `MILLPOND_CA_FILE`.
    ///
    /// # Errors
    /// [`Error::InvalidArgument`] if the URL or one of those variables is invalid.
    pub fn new(url: impl Into<String>) -> Result<Self, Error> {
        Self::builder(url).build()
    }

    /// Returns a builder for a client of the server at `url`.
    pub fn builder(url: impl Into<String>) -> ClientBuilder {
        ClientBuilder {
            url: url.into(),
            retry: RetryPolicy::default(),
            environment: None,
            security: Security::from_env(),
        }
    }

    /// Returns the server's URL.
    pub fn url(&self) -> &str {
        self.shared.transport.base()
    }

    /// Returns the retry policy.
    pub fn retry_policy(&self) -> RetryPolicy {
        self.shared.retry
    }

    /// Returns a client whose calls each end within `timeout`. It shares this client's connections and combined
    /// requests, so it is cheap enough to create for a single call.
    ///
    /// The timeout covers the whole call: the wait for a combined request, a long poll, all pages and all
    /// retries. A call that runs out of time returns [`Error::Unanswered`], or its last error if no retry fits.
    /// Workers set their own timeouts. Default: only the [`RetryPolicy`] limits a call, and each attempt at an
    /// ordinary request may take 30 s.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { shared: Arc::clone(&self.shared), timeout: Some(timeout) }
    }

    pub(crate) fn without_timeout(&self) -> Self {
        Self { shared: Arc::clone(&self.shared), timeout: None }
    }

    /// Applies the client's timeout to `call`. Of nested calls, the outermost has the earliest deadline.
    pub(crate) async fn bounded<T>(&self, call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        let Some(timeout) = self.timeout else { return call.await };
        let result = tokio::time::timeout(timeout, call).await;
        result.unwrap_or_else(|_| Err(self.shared.transport.timed_out(timeout)))
    }

    /// Returns the retry schedule of a call that starts now.
    pub(crate) fn retries(&self) -> Retries {
        Retries::new(self.shared.retry, self.timeout)
    }

    /// Checks that the server is accepting requests.
    ///
    /// # Errors
    /// Fails if the server is unreachable, unhealthy or shutting down.
    pub async fn health(&self) -> Result<(), Error> {
        self.fetch::<Value>(Call::get("/healthz")).await.map(drop)
    }

    /// Checks that the server can also use its store.
    ///
    /// # Errors
    /// As [`Client::health`], and `storage_unavailable` if it cannot.
    pub async fn ready(&self) -> Result<(), Error> {
        self.fetch::<Value>(Call::get("/readyz")).await.map(drop)
    }

    pub(crate) fn combiners(&self) -> &(Combiner<Events>, Combiner<Acks>) {
        &self.shared.combiners
    }

    pub(crate) fn presences(&self) -> &Presences {
        &self.shared.presences
    }

    pub(crate) fn malformed_response(&self, error: &serde_json::Error) -> Error {
        self.shared.transport.malformed_response(error)
    }

    pub(crate) fn environment_name(&self) -> Option<&str> {
        self.shared.environment.as_deref()
    }

    /// Returns the path of the queues in the client's environment.
    pub(crate) fn queues_path(&self) -> String {
        self.collection_path("queues")
    }

    /// Returns the path of a queue.
    pub(crate) fn queue_path(&self, queue: &str) -> String {
        self.shared_member_path("queues", "jobQueues", queue)
    }

    /// Returns the path of a job queue.
    pub(crate) fn job_queue_path(&self, queue: &str) -> String {
        self.shared_member_path("jobQueues", "queues", queue)
    }

    /// Returns the path of the workers in a job queue's environment, and the queue's ID there.
    pub(crate) fn workers_of<'a>(&self, queue: &'a str) -> (String, &'a str) {
        let (environment, id) = split_job_queue(queue);
        (self.collection_in(environment, "workers"), id)
    }

    /// Returns the path in `collection` of a resource that can also be given by its full name in `other`.
    fn shared_member_path(&self, collection: &str, other: &str, name: &str) -> String {
        match name.rsplitn(3, '/').collect::<Vec<_>>()[..] {
            [id, _, environment] if is_member(other, name) => {
                self.member_path(collection, &format!("{environment}/{collection}/{id}"))
            }
            _ => self.member_path(collection, name),
        }
    }

    /// Returns the path of the topics in the client's environment.
    pub(crate) fn topics_path(&self) -> String {
        self.collection_path("topics")
    }

    /// Returns the path of a topic.
    pub(crate) fn topic_path(&self, topic: &str) -> String {
        self.member_path("topics", topic)
    }

    pub(crate) fn collection_path(&self, collection: &str) -> String {
        self.collection_in(None, collection)
    }

    /// Returns the path of a collection in `environment`, which defaults to the client's.
    pub(crate) fn collection_in(&self, environment: Option<&str>, collection: &str) -> String {
        match environment.or(self.environment_name()) {
            Some(name) => format!("/v1/{}/{collection}", encode_name(name)),
            None => format!("/v1/{collection}"),
        }
    }

    pub(crate) fn member_path(&self, collection: &str, name: &str) -> String {
        if is_member(collection, name) {
            format!("/v1/{}", encode_name(name))
        } else {
            format!("{}/{}", self.collection_path(collection), encode(name))
        }
    }

    /// Sends a request and parses its JSON response.
    pub(crate) async fn fetch<T: DeserializeOwned>(&self, call: Call) -> Result<T, Error> {
        self.parse(&self.reply(call).await?)
    }

    /// Returns the items under `field` from every page of a list.
    pub(crate) async fn fetch_all<T: DeserializeOwned>(
        &self,
        path: &str,
        field: &str,
    ) -> Result<Vec<T>, Error> {
        self.bounded(self.fetch_pages(Call::get(path), field)).await
    }

    /// Like [`Client::fetch_all`], for a request with a query. The caller applies the timeout.
    pub(crate) async fn fetch_pages<T: DeserializeOwned>(
        &self,
        first: Call,
        field: &str,
    ) -> Result<Vec<T>, Error> {
        let (mut items, mut token) = (Vec::new(), None);
        loop {
            let mut page: Value =
                self.fetch(first.clone().query_option("page_token", token.as_deref())).await?;
            let own = Vec::<T>::deserialize(page.get_mut(field).map(Value::take).unwrap_or_default());
            items.extend(own.map_err(|error| self.malformed_response(&error))?);
            token = page["next_page_token"].as_str().filter(|token| !token.is_empty()).map(str::to_owned);
            if token.is_none() {
                return Ok(items);
            }
        }
    }

    /// Like [`Client::fetch`], without retries, for callers that do their own.
    pub(crate) async fn fetch_once<T: DeserializeOwned>(&self, call: Call) -> Result<T, Error> {
        self.parse(&self.exchange(call, Retries::new(RetryPolicy::never(), None)).await?)
    }

    /// Sends a request whose response is not JSON.
    pub(crate) fn reply(&self, call: Call) -> PendingReply<'_> {
        self.exchange(call, self.retries())
    }

    fn exchange(&self, call: Call, retries: Retries) -> PendingReply<'_> {
        Box::pin(async move { self.bounded(call.reply(&self.shared.transport, retries)).await })
    }

    fn parse<T: DeserializeOwned>(&self, reply: &Reply) -> Result<T, Error> {
        serde_json::from_slice(&reply.body).map_err(|error| self.malformed_response(&error))
    }

    /// Returns the timeout of a request that long-polls for `wait`.
    pub(crate) fn long_poll_timeout(wait: Duration) -> Duration {
        wait + crate::call::RESPONSE_TIMEOUT
    }
}

/// Returns whether `name` is the full name of a resource in the collection. Any other name with a slash must
/// not become the path of a different resource; the server rejects it as an invalid ID.
fn is_member(collection: &str, name: &str) -> bool {
    let rest = name.rsplit_once('/').filter(|(_, id)| !id.is_empty());
    rest.and_then(|(rest, _)| rest.strip_suffix(collection)?.strip_suffix('/')).is_some_and(is_environment)
}

/// Returns a job queue's environment, if it is given by full name, and its ID.
pub(crate) fn split_job_queue(queue: &str) -> (Option<&str>, &str) {
    match queue.rsplitn(3, '/').collect::<Vec<_>>()[..] {
        [id, _, environment] if is_member("jobQueues", queue) || is_member("queues", queue) => {
            (Some(environment), id)
        }
        _ => (None, queue),
    }
}

/// Checks a full environment name and returns it encoded for a path.
pub(crate) fn environment_path(name: &str) -> Result<String, Error> {
    if is_environment(name) {
        return Ok(format!("/v1/{}", encode_name(name)));
    }
    Err(Error::InvalidArgument {
        field: "environment",
        value: name.to_owned(),
        expected: "orgs/{org}/projects/{project}/envs/{env}",
    })
}

fn is_environment(name: &str) -> bool {
    let parts: Vec<&str> = name.split('/').collect();
    matches!(parts[..], ["orgs", org, "projects", project, "envs", env]
        if ![org, project, env].contains(&""))
}

/// Percent-encodes a full name, keeping its slashes.
fn encode_name(name: &str) -> String {
    name.split('/').map(encode).collect::<Vec<_>>().join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_are_found_by_id_or_by_full_name() {
        let short = Client::new("http://localhost:1").expect("a client");
        assert_eq!(short.queue_path("mail"), "/v1/queues/mail");
        assert_eq!(short.queue_path("a:b?c"), "/v1/queues/a%3Ab%3Fc");
        let whole = "orgs/a/projects/b/envs/c/queues/d";
        assert_eq!(short.queue_path(whole), format!("/v1/{whole}"));
        for no_name in
            ["queues/mail/messages/msg_1", "../x", "queues/mail", "orgs/a/projects/b/envs/c/queues/d/e"]
        {
            assert_eq!(short.queue_path(no_name), format!("/v1/queues/{}", no_name.replace('/', "%2F")));
        }
        let builder = Client::builder("http://localhost:1").environment("orgs/a/projects/b/envs/c");
        let long = builder.build().expect("a client");
        assert_eq!(long.queue_path("d"), format!("/v1/{whole}"));
        let topic = "orgs/a/projects/b/envs/c/topics/T_1";
        assert_eq!(
            (long.topic_path("T_1"), short.topic_path(topic)),
            (format!("/v1/{topic}"), format!("/v1/{topic}"))
        );
        assert_eq!(short.topic_path("T_1"), "/v1/topics/T_1");
        assert_eq!(short.topic_path(whole), format!("/v1/topics/{}", whole.replace('/', "%2F")));
    }

    #[test]
    fn a_job_queue_is_found_by_either_of_its_full_names() {
        let client = Client::new("http://localhost:1").expect("a client");
        let environment = "orgs/a/projects/b/envs/c";
        for name in ["queues", "jobQueues"].map(|collection| format!("{environment}/{collection}/A.b~")) {
            assert_eq!(client.queue_path(&name), format!("/v1/{environment}/queues/A.b~"));
            assert_eq!(client.job_queue_path(&name), format!("/v1/{environment}/jobQueues/A.b~"));
            assert_eq!(client.workers_of(&name), (format!("/v1/{environment}/workers"), "A.b~"));
        }
    }

    #[test]
    fn an_environment_has_three_parts() {
        for name in ["", "a", "orgs/a/projects/b/envs/", "orgs/a/projects/b/envs/c/queues/d"] {
            let built = Client::builder("http://localhost:1").environment(name).build();
            assert!(matches!(built, Err(Error::InvalidArgument { field: "environment", .. })), "{name}");
        }
    }
}
