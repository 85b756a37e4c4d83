//! What a viewer sees of every end.

use serde_json::json;

use super::Way::{DeleteQueue, Expire, Redrive};
use super::{GONE, Row, TABLE, subject};
use crate::jobs::Jobs;
use crate::jobs::streams::{Viewer, in_step};

#[tokio::test]
async fn a_viewer_hears_of_every_end_and_a_stream_lasts_as_long_as_its_job() {
    for Row { way, caller, .. } in TABLE {
        let jobs = Jobs::for_endings(json!({})).await;
        let id = jobs.send(subject(json!({}))).await;
        let job = jobs.next_job().await;
        jobs.emit(&job, 1, json!([in_step("kept", "write", 1), { "data": "rest", "after": 1 }])).await;
        jobs.store_step(&job, json!({ "name": "write", "order": 1 })).await;
        if way == Expire {
            jobs.end_run("release", &job, json!({})).await;
        }
        let mut viewer = Viewer::of(&id);
        viewer.text(&jobs).await;
        let (news, ()) = tokio::join!(biased; viewer.poll(&jobs, "20s"), jobs.end(way, &id));
        assert_eq!(news["error"].get("code").unwrap_or(&news["events"][0]["state"]), caller, "{way:?}");
        assert_eq!(news["done"] == true, caller != GONE, "{way:?}");
        if way == DeleteQueue {
            jobs.create("q", json!({})).await;
        }
        let expected = if way == Redrive {
            assert!(jobs.settle("delete", &id).await);
            jobs.emit(&jobs.next_job().await, 1, json!([{ "data": "new", "after": 1 }])).await;
            json!(["kept", "new"])
        } else if caller == GONE {
            jobs.send(json!({ "id": id })).await;
            json!([])
        } else {
            json!(["kept", "rest"])
        };
        for mut viewer in [viewer, Viewer::of(&id)] {
            assert_eq!(viewer.text(&jobs).await, expected, "{way:?}");
        }
    }
}
