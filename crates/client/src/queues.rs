//! Client methods that manage environments, queues and dead letters.

use hyper::Method;
use serde::Serialize;
use serde_json::Value;

use crate::call::{BULK_RESPONSE_TIMEOUT, Call, encode};
use crate::client::Client;
use crate::error::Error;
use crate::queue::{Queue, QueuePage, Why};
use crate::request::{DeleteQueue, NewQueue, PurgeTarget, QueueQuery, QueueUpdate, Redriven, Selection};

#[derive(Serialize)]
struct Redrive<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    destination: Option<&'a str>,
    #[serde(flatten)]
    selection: &'a Selection,
}

/// Queue management. Any method can return an [`Error`]; each lists the codes specific to it.
impl Client {
    /// Creates an environment. Succeeds without changes if it already exists.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn create_environment(&self, org: &str, project: &str, env: &str) -> Result<(), Error> {
        let path = format!("/v1/orgs/{}/projects/{}/envs", encode(org), encode(project));
        self.fetch::<Value>(Call::change(Method::POST, &path).query("env_id", env)).await.map(drop)
    }

    /// Creates a queue.
    ///
    /// # Errors
    /// `queue_already_exists`, `queue_limit`.
    pub async fn create_queue(&self, queue: &NewQueue) -> Result<Queue, Error> {
        let (call, body) = queue.to_call(&self.queues_path(), "queue_id");
        self.fetch(call.json(&body)).await
    }

    /// Returns a page of the environment's queues.
    ///
    /// # Errors
    /// `page_token_invalid`.
    pub async fn list_queues(&self, query: &QueueQuery) -> Result<QueuePage, Error> {
        self.fetch(query.to_call(&self.queues_path())).await
    }

    /// Returns a queue with its exact message counts.
    ///
    /// # Errors
    /// `queue_not_found`.
    pub async fn get_queue(&self, queue: &str) -> Result<Queue, Error> {
        self.fetch(Call::get(&self.queue_path(queue))).await
    }

    /// Updates a queue's policies or metadata.
    ///
    /// # Errors
    /// `queue_not_found`, `etag_mismatch`.
    pub async fn update_queue(&self, queue: &str, update: &QueueUpdate) -> Result<Queue, Error> {
        self.fetch(update.to_call(&self.queue_path(queue))).await
    }

    /// Deletes a queue and all its messages.
    ///
    /// # Errors
    /// `queue_not_found`, `etag_mismatch`; `invalid_state` if it is another queue's dead-letter queue.
    pub async fn delete_queue(&self, queue: &str, how: &DeleteQueue) -> Result<(), Error> {
        self.fetch::<Value>(how.to_call(&self.queue_path(queue))).await.map(drop)
    }

    /// Pauses delivery. Sends, settlements and expiry continue.
    ///
    /// # Errors
    /// `queue_not_found`.
    pub async fn pause_queue(&self, queue: &str) -> Result<Queue, Error> {
        self.fetch(self.verb(queue, "pause")).await
    }

    /// Resumes delivery.
    ///
    /// # Errors
    /// `queue_not_found`.
    pub async fn resume_queue(&self, queue: &str) -> Result<Queue, Error> {
        self.fetch(self.verb(queue, "resume")).await
    }

    /// Deletes the messages selected by `target` and returns their number. Current leases remain valid.
    ///
    /// # Errors
    /// `queue_not_found`.
    pub async fn purge_queue(&self, queue: &str, target: PurgeTarget) -> Result<u64, Error> {
        self.purge(queue, target).await
    }

    /// Makes dead letters ready again in the same queue and returns their number. An interrupted replay keeps
    /// its progress and can be repeated.
    ///
    /// # Errors
    /// `queue_not_found`; `invalid_state` if the queue has a `dead_letter_queue`.
    pub async fn replay(&self, queue: &str, which: &Selection) -> Result<u64, Error> {
        self.replay_dead_letters(queue, which).await
    }

    /// Moves dead letters to `destination`, or by default back to their source queues. An interrupted redrive
    /// keeps its progress and can be repeated.
    ///
    /// # Errors
    /// `queue_not_found`.
    pub async fn redrive(
        &self,
        queue: &str,
        destination: Option<&str>,
        which: &Selection,
    ) -> Result<Redriven, Error> {
        let body = Redrive { destination, selection: which };
        self.fetch(self.verb(queue, "redrive").json(&body).within(BULK_RESPONSE_TIMEOUT)).await
    }

    /// Explains why a queue is or is not delivering messages.
    ///
    /// # Errors
    /// `queue_not_found`.
    pub async fn why(&self, queue: &str) -> Result<Why, Error> {
        self.diagnose(queue).await.map(|diagnosis| diagnosis.why)
    }

    /// Returns a request for a mutating verb of a queue.
    pub(crate) fn verb(&self, queue: &str, verb: &str) -> Call {
        Call::change(Method::POST, &format!("{}:{verb}", self.queue_path(queue)))
    }
}
