//! A server with the queues `own*`, to which keys are limited, and the queues `alien*`.

use serde_json::{Value, json};

use crate::access::{ADMIN, Locked};
use crate::harness::{Reply, event, refused};

pub(super) const ID: &str = "019b5780-7c00-7000-8000-000000000001";
pub(super) const SECOND_ID: &str = "019b5780-7c00-7000-8000-000000000002";

pub(super) struct Scene(pub(super) Locked);

impl Scene {
    pub(super) async fn start() -> Self {
        let scene = Self(Locked::start().await);
        for queue in ["own", "own-dead", "alien"] {
            scene.post(&format!("jobQueues?queue_id={queue}"), json!({})).await;
        }
        for queue in ["own-plain", "own-2", "alien-plain"] {
            scene.post(&format!("queues?queue_id={queue}"), json!({})).await;
        }
        scene
    }

    /// Gives a job queue and its plain queue one of everything that is listed.
    pub(super) async fn fill(&self, queue: &str, worker: &str) {
        self.set_limit(queue).await;
        self.post(&format!("jobQueues/{queue}:send"), json!({ "jobs": [{ "id": ID }] })).await;
        let fetch = json!({ "worker": { "id": worker, "host": queue, "process_id": 1 }, "fetch_number": 1 });
        let job = self.post(&format!("jobQueues/{queue}:fetch"), fetch).await["jobs"][0].take();
        let step = json!({ "id": ID, "lease_generation": job["lease_generation"], "name": "pay" });
        self.post(&format!("jobQueues/{queue}:step"), json!({ "steps": [step] })).await;
        self.post(&format!("jobQueues/{queue}:schedule"), json!({ "expression": "0 0 1 1 *" })).await;
        self.post("jobs:flow", json!({ "jobs": [{ "ref": "a", "queue": queue }] })).await;
        self.post("jobBatches", json!({ "final_job": { "queue": queue } })).await;
        self.post(&format!("queues/{queue}-plain:send"), json!({ "events": [event("1")] })).await;
    }

    pub(super) async fn set_limit(&self, name: &str) {
        let settings = json!({ "max": 9, "per": "1h", "per_group": true });
        self.0.call(ADMIN, &format!("PUT /v1/limits/{name}"), settings).await.ok();
    }

    /// Fails the job `ID` of a queue into `own-dead`.
    pub(super) async fn fail_in(&self, queue: &str) {
        self.post(
            &format!("jobQueues/{queue}:send"),
            json!({ "jobs": [{ "id": ID, "dead_letter": "own-dead" }] }),
        )
        .await;
        self.post(&format!("jobQueues/{queue}:fail"), json!({ "jobs": [{ "id": ID }], "terminal": true }))
            .await;
    }

    /// Posts as the administrator.
    pub(super) async fn post(&self, path: &str, body: Value) -> Value {
        self.post_as(ADMIN, path, body).await.ok()
    }

    pub(super) async fn post_as(&self, key: &str, path: &str, body: Value) -> Reply {
        self.0.call(key, &format!("POST /v1/{path}"), body).await
    }

    pub(super) async fn get_as(&self, key: &str, path: &str) -> Reply {
        self.0.bare(key, &format!("GET /v1/{path}")).await
    }

    pub(super) async fn limited(&self, role: &str) -> String {
        self.0.key(json!({ "role": role, "queues": ["own*"] })).await
    }
}

pub(super) fn text(reply: &Reply) -> String {
    String::from_utf8_lossy(&reply.body).into_owned()
}

#[track_caller]
pub(super) fn assert_denied(reply: &Reply) {
    assert_eq!(reply.status, 403, "{}", text(reply));
    assert_eq!(reply.refusal(), refused(403, "credential_scope"));
}

#[track_caller]
pub(super) fn assert_filtered(reply: &Reply) {
    assert!(reply.status == 200 && !text(reply).contains("alien"), "{}", text(reply));
}
