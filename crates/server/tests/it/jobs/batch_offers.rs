//! A batch accounts for every job that is offered to it.

use serde_json::{Value, json};

use super::{Jobs, assert_refused, field};

fn with_id(number: u32) -> Value {
    json!({ "queue": "q", "id": format!("{number:032x}"), "data": number })
}

#[tokio::test]
async fn a_refused_job_is_reported_and_counted_once() {
    let mut jobs = Jobs::with(json!({})).await;
    let holder = jobs.send(json!({ "id": with_id(1)["id"], "dedup_key": "k" })).await;
    let members =
        json!([with_id(1), { "queue": "q", "dedup_key": "k", "repeat": 0 }, with_id(2), with_id(2)]);
    let body =
        json!({ "final_job": with_id(9), "jobs": members, "seal": true, "on_parent_failure": "block" });
    for _ in 0..2 {
        let added = jobs.server.post("/v1/jobBatches", body.clone()).await.ok();
        assert_eq!(field(&added["results"], "skipped"), json!([true, true, null, null]));
        assert_eq!(added["results"][1]["existing_id"], holder);
        jobs.settle("delete", &holder).await;
        jobs = jobs.restart(0).await;
    }
    jobs.call("complete", json!({ "jobs": [{ "id": with_id(2)["id"] }], "include_queued": true })).await.ok();
    let counts = jobs.call("fetch", json!({})).await.ok()["jobs"][0]["batch_counts"].take();
    assert_eq!(json!([counts["total"], counts["skipped"]]), json!([1, 2]));
}

#[tokio::test]
async fn a_repeated_upload_replaces_only_the_members_that_were_cancelled_with_their_batch() {
    let jobs = Jobs::with(json!({})).await;
    let first = jobs.batch(json!({ "jobs": ([1, 2, 3].map(with_id)) })).await;
    jobs.batch(json!({ "jobs": [with_id(4)] })).await;
    jobs.call("fetch", json!({ "max_jobs": 2 })).await.ok();
    jobs.settle("complete", &with_id(1)["id"]).await;
    jobs.settle("cancel", &with_id(4)["id"]).await;
    jobs.server.post(&format!("/v1/jobBatches/{first}:cancel"), json!({})).await.ok();
    let second = jobs.batch(json!({ "jobs": ([1, 2, 3, 4].map(with_id)) })).await;
    let jobs = jobs.restart(0).await;
    assert_eq!(jobs.fetch().await, json!([2, 3]));
    assert_eq!(jobs.get_batch(&second).await.ok()["counts"]["skipped"], 2);
    assert_eq!(jobs.get_batch(&first).await.ok()["counts"]["cancelled"], 2);
}

#[tokio::test]
async fn a_digest_stands_for_a_payload_that_changes() {
    let jobs = Jobs::with(json!({})).await;
    let path = format!("/v1/jobBatches/{}:add", jobs.batch(json!({})).await);
    let add = async |data: u32, digit: &str| {
        let job =
            json!({ "queue": "q", "data": data, "repeat": (1_u64 << 53) - 1, "digest": digit.repeat(64) });
        jobs.server.post(&path, json!({ "jobs": [job] })).await
    };
    for (data, digit) in [(1, "a"), (2, "A"), (3, "b")] {
        add(data, digit).await.ok();
    }
    assert_refused(&add(4, "g").await, "digest");
    assert_eq!(jobs.fetch().await, json!([1, 3]));
}

#[tokio::test]
async fn another_payload_with_the_same_id_is_skipped() {
    let jobs = Jobs::with(json!({})).await;
    let members = [1, 2, 1, 3].map(|data| json!({ "queue": "q", "id": with_id(1)["id"], "data": data }));
    let body = json!({ "final_job": with_id(9), "jobs": members, "seal": true });
    for _ in 0..2 {
        let added = jobs.server.post("/v1/jobBatches", body.clone()).await.ok();
        assert_eq!(field(&added["results"], "skipped"), json!([null, true, null, true]));
    }
    assert_eq!(jobs.server.get("/v1/jobBatches").await.ok()["batches"][0]["counts"]["skipped"], 2);
    assert_eq!(jobs.fetch().await, json!([1]));
}

#[tokio::test]
async fn a_later_request_repeats_a_member_only_as_it_was_offered() {
    let mut jobs = Jobs::with(json!({})).await;
    jobs.create("dead", json!({})).await;
    jobs.operate(json!({ "retry_limit": 0, "dead_letter": "dead" })).await;
    let batch = jobs.batch(json!({})).await;
    let id = json!("00000000-0000-4000-8000-000000000001");
    for stage in ["new", "updated", "redriven"] {
        if stage == "updated" {
            jobs.call("update", json!({ "id": id, "job": { "data": 2 } })).await.ok();
        } else if stage == "redriven" {
            assert_eq!(jobs.fetch().await, json!([2, "new"]));
            assert!(jobs.settle("fail", &id).await);
            jobs.call_on("dead", "redrive", json!({})).await.ok();
            assert_eq!(jobs.fetch().await, json!([2]));
        }
        let plain = [1, 2, 3].map(|data| json!({ "queue": "q", "id": id, "data": data }));
        let digested = ["a", "b"].map(|digit| json!({ "queue": "q", "id": with_id(2)["id"], "data": stage, "digest": digit.repeat(64) }));
        let mut skipped = Vec::new();
        for job in plain.iter().chain(&digested) {
            let added =
                jobs.server.post(&format!("/v1/jobBatches/{batch}:add"), json!({ "jobs": [job] })).await;
            skipped.push(added.ok()["results"][0]["skipped"] == true);
        }
        assert_eq!(skipped, [false, true, true, false, true], "{stage}");
        jobs = jobs.restart(0).await;
        let counts = jobs.get_batch(&batch).await.ok()["counts"].take();
        assert_eq!(json!([counts["total"], counts["skipped"]]), json!([2, 3]), "{stage}");
    }
}
