//! Every way in which a job can end, against a workflow's job that has departed from its steps.

use serde_json::json;

use super::{Complete, DeleteQueue, Purge, Redrive, Row, TABLE, TimeOut, subject};
use crate::jobs::Jobs;
use crate::jobs::steps::pick;
use crate::jobs::workflows::final_failure;

#[tokio::test]
async fn a_departed_job_passes_its_key_on_and_leaves_the_demand_after_every_end() {
    for Row { way, .. } in TABLE.into_iter().filter(|row| row.way != DeleteQueue) {
        let jobs = Jobs::for_endings(json!({ "policy": "singleton" })).await;
        let id = jobs.send(subject(json!({ "singleton_key": "k" }))).await;
        jobs.send(json!({ "singleton_key": "k", "data": "next" })).await;
        let job = jobs.next_job().await;
        jobs.write(&job, final_failure("pay")).await;
        assert!(jobs.depart(&job).await);
        jobs.pass(2).await;
        assert_eq!(jobs.fetch().await, json!([]), "{way:?}");
        if matches!(way, Complete | Purge | TimeOut) {
            assert_eq!(jobs.fetch_version(1).await["id"], id);
        }
        jobs.end(way, &id).await;
        assert_eq!(
            jobs.server.get("/v1/demand?queues=q&workflows=refund:1").await.ok()["demand"],
            1,
            "{way:?}"
        );
        let next = jobs.next_job().await;
        assert_eq!(next["data"], "next", "{way:?}");
        jobs.end_run("complete", &next, json!({})).await;
        if way == Redrive {
            let heir = jobs.fetch_version(1).await;
            assert_eq!(
                pick(&heir, "workflow departure_time"),
                json!([{ "name": "checkout", "version": 1 }, null])
            );
            assert_eq!(jobs.first_step(&heir).await["superseded"], true);
        }
    }
}
