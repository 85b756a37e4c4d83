//! Finding, updating and purging jobs.

use serde_json::json;

use super::{Jobs, field};

#[tokio::test]
async fn pages_cover_every_match_once_in_creation_order() {
    let jobs = Jobs::with(json!({})).await;
    for thousand in 0..3 {
        let job = |n: u32| json!({ "data": { "n": n, "rare": n.is_multiple_of(700) }, "priority": n.is_multiple_of(700) as u8 });
        jobs.call(
            "send",
            json!({ "jobs": (thousand * 1_000..(thousand + 1) * 1_000).map(job).collect::<Vec<_>>() }),
        )
        .await
        .ok();
    }
    jobs.fetch_with(json!({ "min_priority": 1 })).await;
    let jobs = jobs.restart(0).await;
    for mut filter in [json!({ "data": { "rare": true } }), json!({ "states": ["active"] })] {
        let mut found = Vec::new();
        filter["page_size"] = json!(2);
        while filter["page_token"] != "" {
            let page = jobs.call("find", filter.clone()).await.ok();
            found.extend(page["jobs"].as_array().expect("a list").iter().map(|job| job["data"]["n"].clone()));
            filter["page_token"] = page["next_page_token"].clone();
        }
        assert_eq!(json!(found), json!([0, 700, 1_400, 2_100, 2_800]));
    }
    assert_eq!(jobs.call("purge", json!({ "states": ["created"] })).await.ok()["deleted_count"], 2_995);
    assert_eq!(jobs.status().await["total_count"], 5);
}

#[tokio::test]
async fn an_update_keeps_a_job_in_its_place() {
    let jobs = Jobs::with(json!({ "policy": "key_strict_fifo" })).await;
    let first = jobs.send(json!({ "singleton_key": "a", "data": 1 })).await;
    jobs.pass(1).await;
    jobs.send(json!({ "singleton_key": "a", "data": 2 })).await;
    let before = jobs.get(&first).await;
    jobs.call("update", json!({ "singleton_key": "a", "match": "oldest", "job": { "data": 10 } })).await.ok();
    let upsert = |key| json!({ "singleton_key": key, "upsert": true, "job": { "data": 20 } });
    assert_eq!(jobs.call("update", upsert("a")).await.ok()["updated_count"], 1);
    assert_eq!(jobs.call("update", upsert("b")).await.ok()["inserted_count"], 1);
    let jobs = jobs.restart(0).await;
    assert_eq!(field(&jobs.all("q").await, "data"), json!([10, 20, 20]));
    assert_eq!(jobs.get(&first).await["create_time"], before["create_time"]);
    assert_eq!(jobs.fetch().await, json!([10, 20]));
    assert_eq!(
        jobs.call("update", json!({ "id": first, "job": { "priority": 1 } })).await.ok()["ids"],
        json!([])
    );
}

#[tokio::test]
async fn later_pages_of_a_search_by_state_take_one_command_each() {
    let mut jobs = Jobs::with(json!({})).await;
    let job = |n: u32| json!({ "data": n, "priority": if n < 12 { n + 1 } else { 0 } });
    for range in [0..600, 600..1_200] {
        jobs.call("send", json!({ "jobs": range.map(job).collect::<Vec<_>>() })).await.ok();
    }
    // They start in the reverse of their creation order.
    for priority in [9, 5, 1] {
        jobs.fetch_with(json!({ "min_priority": priority })).await;
        jobs.pass(1).await;
    }
    let (mut filter, mut costs) = (json!({ "states": ["active"], "page_size": 2 }), Vec::new());
    for page in 0..6 {
        if page == 3 {
            jobs = jobs.restart(0).await;
        }
        let before = jobs.server.engine.stats().commands;
        let found = jobs.call("find", filter.clone()).await.ok();
        costs.push(jobs.server.engine.stats().commands - before);
        assert_eq!(field(&found["jobs"], "data"), json!([2 * page, 2 * page + 1]));
        filter["page_token"] = found["next_page_token"].clone();
    }
    assert_eq!((&costs[1..3], &costs[4..], &filter["page_token"]), (&[1, 1][..], &[1, 1][..], &json!("")));
}
