//! Batches, through lost responses, size limits and the retries of their members.

use millpond_client::ErrorCode;
use millpond_client::jobs::{
    ActiveJob, BatchJob, JobBatchState, JobFailure, JobQuery, JobWorker, NewJob, NewJobBatch, NewJobQueue,
    new_job_id,
};
use serde_json::{Value, json};

use crate::job_workers::{counts, never, output, server};
use crate::proxy::{Proxy, Route};

fn job(data: impl Into<Value>) -> BatchJob {
    BatchJob::new("q", NewJob::json(&data.into()).unwrap())
}

#[tokio::test]
async fn members_are_sent_in_pages_and_stored_once_although_responses_are_lost() {
    let (server, mut is_lost) = (server(|_| {}).await, false);
    let route = move |_: &str, _: &str| {
        is_lost = !is_lost;
        if is_lost { Route::LoseResponse } else { Route::Forward }
    };
    let proxy = Proxy::start(&server, route).await;
    let (jobs, new) = (proxy.client.jobs(), NewJobBatch::new(job("final")));
    let status = jobs.send_batch(&new, (0..1_001).map(job)).await.unwrap().status().await.unwrap();
    assert_eq!((&status.state, status.counts.total), (&JobBatchState::Running, 1_001));
    assert_eq!(jobs.list_batches(10, "").await.unwrap().batches, [status]);

    let added = jobs.create_batch(&new).await.unwrap().add([job(1)]).await.unwrap();
    assert_eq!((added.added_count, added.refused_count), (1, 0));
}

#[tokio::test]
async fn a_page_is_limited_by_size() {
    let server = server(|_| {}).await;
    let proxy = Proxy::start(&server, |_, _| Route::Problem(400, "invalid_field")).await;
    let members = std::iter::repeat_n(job("x".repeat(2 << 20)), 2);
    assert!(!proxy.client.jobs().batch("b").add(members).await.unwrap_err().may_have_happened());
    assert_eq!(proxy.bodies("add")[0]["jobs"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn an_interrupted_batch_is_cancelled_unless_its_final_job_has_an_id() {
    let server = server(|_| {}).await;
    let route =
        |_: &str, body: &str| if body.matches("row").count() > 1 { Route::Page(413) } else { Route::Forward };
    let proxy = Proxy::start(&server, route).await;
    let (jobs, mut new) = (proxy.client.jobs(), NewJobBatch::new(job("final")));
    let members = [job("row"), job("row"), BatchJob::new("later", job("row").job), job("row")];
    for (id, state) in [(None, JobBatchState::Cancelled), (Some(new_job_id()), JobBatchState::Open)] {
        new.final_job.job.id = id;
        let error = jobs.send_batch(&new, members.clone()).await.unwrap_err();
        assert_eq!((error.code(), error.may_have_happened()), (Some(&ErrorCode::QueueNotFound), true));
        let batches = jobs.list_batches(10, "").await.unwrap().batches;
        let batch = batches.iter().find(|batch| error.to_string().contains(&batch.id)).unwrap();
        assert_eq!((&batch.state, batch.counts.total), (&state, 2));
    }
    jobs.create_queue("later", &NewJobQueue::default()).await.unwrap();
    for _ in 0..2 {
        let status = jobs.send_batch(&new, members.clone()).await.unwrap().status().await.unwrap();
        assert_eq!((status.state, status.counts.total), (JobBatchState::Running, 4));
    }
}

#[tokio::test]
async fn a_retried_member_adds_nothing_twice_and_the_final_job_reads_the_counts() {
    let server = server(|options| options.retry_limit = Some(1)).await;
    let jobs = server.client.jobs();
    let batch = jobs.send_batch(&NewJobBatch::new(job("final")), [job("split")]).await.unwrap();
    let handler = |active: ActiveJob| async move {
        let batch = active.batch().unwrap();
        if let Some(counts) = active.job.batch_counts {
            let members = batch.members(&JobQuery::default()).await?.jobs;
            return Ok(json!([counts.completed, counts.failed, members.len()]));
        }
        if active.job.data.get() != r#""split""# {
            return Ok(Value::Null);
        }
        batch.add([job("row"), job("row")]).await?;
        Err(JobFailure::new(format!("added {}", batch.add([job("row")]).await?.added_count)))
    };
    let worker = JobWorker::new(server.client.clone(), jobs.get_queue("q").await.unwrap().name);
    assert_eq!(counts(worker.until_empty().run(never(), handler).await), [4, 2, 0, 0]);
    assert_eq!(output(&batch.result(None).await.unwrap()), json!([3, 1, 4]));
    assert_eq!(output(&batch.members(&JobQuery::default()).await.unwrap().jobs[0])["message"], "added 1");
    assert_eq!(batch.add([job("late")]).await.unwrap_err().code(), Some(&ErrorCode::InvalidState));
    assert_eq!(batch.retry().await.unwrap().retried_count, 1);
}

#[tokio::test]
async fn an_empty_batch_finishes() {
    let server = server(|_| {}).await;
    let batch = server.client.jobs().send_batch(&NewJobBatch::new(job("final")), []).await.unwrap();
    let status = batch.status().await.unwrap();
    assert_eq!((status.state, status.final_job.blocked), (JobBatchState::Finished, false));
}
