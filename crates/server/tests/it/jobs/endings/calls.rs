//! The table of endings, for the children of calls, their parents and `on_failure`.

use serde_json::json;

use super::Way::{Complete, Expire};
use super::{Row, TABLE, subject};
use crate::jobs::steps::pick;
use crate::jobs::{Jobs, field};

#[tokio::test]
async fn a_call_and_on_failure_hear_of_every_end_of_a_child() {
    for Row { way, call, .. } in TABLE {
        let jobs = Jobs::for_endings(json!({})).await;
        jobs.call_on("children", "send", json!({ "jobs": [{}] })).await.ok();
        let parent = jobs.take("children").await;
        jobs.create("failures", json!({})).await;
        let child = subject(json!({ "queue": "q", "data": 7, "dedup_key": "k", "on_failure": "failures" }));
        let id = jobs.await_call(&parent, json!({ "jobs": [child, child] })).await;
        jobs.begin(way).await;
        jobs.end(way, &id).await;
        jobs.pass(1).await;
        jobs.still_runs(json!([])).await;

        let outcomes = jobs.outcomes(&parent).await;
        assert_eq!(pick(&outcomes[0], "id state existing"), json!([id, call, null]), "{way:?}");
        assert_eq!(pick(&outcomes[1], "id state existing"), json!([id, call, true]), "{way:?}");
        assert_eq!(jobs.take("children").await["id"], parent["id"], "{way:?}");
        let copies = jobs.all("failures").await;
        let expected =
            if matches!(call, "completed" | "deleted") { json!([[], []]) } else { json!([[7], [call]]) };
        assert_eq!(
            json!([field(&copies, "data"), field(&field(&copies, "source"), "reason")]),
            expected,
            "{way:?}"
        );
    }
}

#[tokio::test]
async fn every_end_but_completion_cancels_the_descendants_that_a_job_has_created() {
    for Row { way, .. } in TABLE {
        let jobs = Jobs::for_endings(json!({})).await;
        let id = jobs.send(subject(json!({}))).await;
        let parent = jobs.next_job().await;
        let child = json!({ "queue": "children" });
        jobs.start_call(&parent, json!({ "jobs": [child] })).await.ok();
        jobs.await_call(&jobs.take("children").await, json!({ "jobs": [child] })).await;
        jobs.start_call(&parent, json!({ "name": "detached", "jobs": [child], "detached": true })).await.ok();
        jobs.call_on("children", "send", json!({ "jobs": [{ "dedup_key": "k" }] })).await.ok();
        let existing = json!({ "name": "existing", "jobs": [{ "queue": "children", "dedup_key": "k" }] });
        jobs.start_call(&parent, existing).await.ok();
        if way == Expire {
            jobs.end_run("release", &parent, json!({})).await;
        }
        jobs.end(way, &id).await;
        jobs.pass(0).await;

        let own = if way == Complete { "created" } else { "cancelled" };
        assert_eq!(
            field(&jobs.all("children").await, "state"),
            json!([own, own, "created", "created"]),
            "{way:?}"
        );
    }
}
