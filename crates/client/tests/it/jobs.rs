//! The job API against a real server, and its retries against a scripted one.

use std::time::Duration;

use millpond_client::jobs::{
    DeleteJobQueue, FetchOptions, FlowJob, Job, JobChanges, JobGroup, JobQuery, JobQueueUpdate, JobRedrive,
    JobState, JobTarget, JobUpdate, Jobs, NewJob, NewJobQueue, NewSchedule, OnParentFailure, Policy,
    RefusalReason, Supervise, new_job_id,
};
use millpond_client::statistics::StatisticsQuery;
use millpond_client::{Error, ErrorCode};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::server::{Line, Scripted, Server, header};

/// A name that no plain queue can have.
const QUEUE: &str = "Monthly_reports.v2~";
/// JSON that a round trip through `Value` would change.
const EXACT: &str = r#"{"z": 1.50, "a": 12345678901234567890123}"#;

async fn server(policy: Policy) -> (Server, Jobs) {
    let server = Server::start().await;
    let (jobs, mut queue) = (server.client.jobs(), NewJobQueue::default());
    (queue.policy, queue.options.retry_limit) = (Some(policy), Some(0));
    jobs.create_queue(QUEUE, &queue).await.unwrap();
    (server, jobs)
}

fn raw(json: &str) -> Box<RawValue> {
    serde_json::from_str(json).unwrap()
}

fn keyed(key: &str) -> NewJob {
    let mut job = NewJob::json(&raw(EXACT)).unwrap();
    job.singleton_key = Some(key.to_owned());
    job
}

async fn fetch(jobs: &Jobs) -> Job {
    jobs.fetch(QUEUE, &FetchOptions::default()).await.unwrap().remove(0)
}

#[tokio::test]
async fn a_job_goes_through_every_state_and_keeps_its_json_exactly() {
    let (_server, jobs) = server(Policy::Standard).await;
    let mut job = keyed("k");
    (job.group, job.options.heartbeat) = (Some(JobGroup::new("acme")), Some(Some(Duration::from_secs(600))));
    let id = vec![jobs.send(QUEUE, &[job]).await.unwrap().remove(0).id];
    let unfenced = [JobTarget::new(&id[0])];
    assert_eq!(jobs.cancel(QUEUE, &unfenced).await.unwrap(), id);
    assert_eq!(jobs.resume(QUEUE, &unfenced).await.unwrap(), id);

    let first = fetch(&jobs).await;
    assert_eq!((first.data.get(), &first.group), (EXACT, &Some(JobGroup::new("acme"))));
    assert_eq!((first.settings.heartbeat, &first.state), (Some(Duration::from_secs(600)), &JobState::Active));
    assert_eq!(jobs.touch(QUEUE, &[first.target()]).await.unwrap(), id);
    assert_eq!(jobs.release(QUEUE, &[first.target()]).await.unwrap(), id);
    let second = fetch(&jobs).await;
    assert!(jobs.complete(QUEUE, &[first.target()]).await.unwrap().is_empty(), "the lease is stale");
    assert_eq!(jobs.fail_terminally(QUEUE, &[second.target()]).await.unwrap(), id);
    assert_eq!(jobs.retry(QUEUE, &unfenced).await.unwrap(), id);

    let mut target = JobTarget::new(&id[0]);
    target.output = Some(raw(EXACT));
    assert_eq!(jobs.complete_queued(QUEUE, &[target]).await.unwrap(), id);
    let done = jobs.get(QUEUE, &id[0]).await.unwrap();
    assert_eq!((done.state, done.output.unwrap().get()), (JobState::Completed, EXACT));
    assert_eq!(jobs.delete(QUEUE, &unfenced).await.unwrap(), id);
    assert_eq!(jobs.get(QUEUE, &id[0]).await.unwrap_err().code(), Some(&ErrorCode::JobNotFound));
}

#[tokio::test]
async fn a_refused_send_says_why_and_names_the_existing_job() {
    let (_server, jobs) = server(Policy::Exclusive).await;
    let sent = jobs.send(QUEUE, &[keyed("k"), keyed("k")]).await.unwrap();
    assert!(sent[0].created && sent[0].refusal.is_none() && !sent[1].created);
    let refusal = sent[1].refusal.as_ref().unwrap();
    assert_eq!((&refusal.reason, &refusal.existing_id), (&RefusalReason::Policy, &sent[0].id));
    assert!(refusal.to_string().contains(&sent[0].id));

    // Retries rely on a repeated job conflicting with itself.
    let mut again = keyed("k");
    again.id = Some(sent[0].id.clone());
    let refusal = jobs.send(QUEUE, &[again]).await.unwrap().remove(0).refusal.unwrap();
    assert_eq!((refusal.reason, &refusal.existing_id), (RefusalReason::DuplicateId, &sent[0].id));
}

#[tokio::test]
async fn jobs_are_updated_found_page_by_page_and_purged() {
    let (_server, jobs) = server(Policy::Standard).await;
    let sent = jobs.send(QUEUE, &[keyed("a"), keyed("b"), keyed("c")]).await.unwrap();
    let mut changes = JobChanges::default();
    changes.data = Some(raw(r#"{"late": true}"#));
    let updated = jobs.update(QUEUE, &JobUpdate::by_key("b", changes.clone())).await.unwrap();
    assert_eq!(updated.ids, [sent[1].id.clone()]);
    let mut upsert = JobUpdate::by_id(new_job_id(), changes.clone());
    upsert.upsert = true;
    assert_eq!(jobs.update(QUEUE, &upsert).await.unwrap().inserted_count, 1);

    let mut query = JobQuery::default();
    (query.data, query.page_size) = (changes.data, Some(1));
    let first = jobs.find(QUEUE, &query).await.unwrap();
    query.page_token = first.next_page_token;
    let second = jobs.find(QUEUE, &query).await.unwrap();
    assert_eq!([&first.jobs[0].id, &second.jobs[0].id], [&sent[1].id, &upsert.id.unwrap()]);
    assert_eq!(jobs.purge(QUEUE, &[JobState::Created]).await.unwrap(), 4);
}

#[tokio::test]
async fn a_failed_job_blocks_its_key_and_its_dead_letter_is_redriven() {
    let (_server, jobs) = server(Policy::KeyStrictFifo).await;
    jobs.create_queue("dead", &NewJobQueue::default()).await.unwrap();
    let mut update = JobQueueUpdate::default();
    update.options.dead_letter = Some(Some("dead".to_owned()));
    jobs.update_queue(QUEUE, &update).await.unwrap();
    jobs.send(QUEUE, &[keyed("k")]).await.unwrap();
    let job = fetch(&jobs).await;
    jobs.fail(QUEUE, &[job.target()]).await.unwrap();
    assert_eq!(jobs.blocked_keys(QUEUE).await.unwrap(), ["k"]);
    let letter = jobs.find("dead", &JobQuery::default()).await.unwrap().jobs.remove(0);
    assert_eq!(letter.source.unwrap().id, job.id);
    jobs.delete(QUEUE, &[JobTarget::new(&job.id)]).await.unwrap();
    let moved = jobs.redrive("dead", &JobRedrive::default()).await.unwrap();
    assert_eq!((moved.redriven_count, moved.destinations[0].queue.as_str()), (1, QUEUE));

    let refused = jobs.delete_queue("dead", DeleteJobQueue::default()).await.unwrap_err();
    assert_eq!(refused.code(), Some(&ErrorCode::InvalidState));
    update.options.dead_letter = Some(None);
    assert_eq!(jobs.update_queue(QUEUE, &update).await.unwrap().spec.settings.dead_letter, None);
    jobs.delete_queue("dead", DeleteJobQueue::default()).await.unwrap();
    assert_eq!(jobs.list_queues().await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_child_runs_after_a_cancelled_parent_with_its_trace_context() {
    let (_server, jobs) = server(Policy::Standard).await;
    let mut child = FlowJob::new("child", QUEUE, NewJob::default());
    (child.depends_on, child.on_parent_failure) = (vec!["parent".to_owned()], Some(OnParentFailure::Run));
    child.job.trace_context.insert("traceparent".to_owned(), "00-aa-bb-01".to_owned());
    let sent =
        jobs.send_flow(&[FlowJob::new("parent", QUEUE, NewJob::default()), child.clone()]).await.unwrap();
    jobs.cancel(QUEUE, &[JobTarget::new(&sent.ids["parent"])]).await.unwrap();
    let job = fetch(&jobs).await;
    assert_eq!((&job.flow_id, &job.trace_context), (&sent.flow_id, &child.job.trace_context));
    let parent = jobs.parent_outputs(QUEUE, &job.message_id).await.unwrap().remove(0);
    assert_eq!((parent.reference.as_deref(), parent.state), (Some("parent"), JobState::Cancelled));
    assert_eq!(jobs.get_flow(&sent.flow_id.unwrap()).await.unwrap().jobs[1].depends_on, ["parent"]);
}

#[tokio::test]
async fn flows_events_schedules_and_statistics_are_reachable() {
    let (server, jobs) = server(Policy::Standard).await;
    let mut child = FlowJob::new("child", QUEUE, NewJob::default());
    child.depends_on.push("parent".to_owned());
    let ids = jobs.flow(&[FlowJob::new("parent", QUEUE, keyed("k")), child]).await.unwrap();
    let mut of_flow = JobQuery::default();
    for (flow_id, count) in
        [(jobs.get(QUEUE, &ids["child"]).await.unwrap().flow_id, 2), (Some(new_job_id()), 0)]
    {
        of_flow.flow_id = flow_id;
        assert_eq!(jobs.find(QUEUE, &of_flow).await.unwrap().jobs.len(), count);
    }
    assert_eq!(jobs.parents(QUEUE, &ids["child"]).await.unwrap()[0].id, ids["parent"]);
    assert_eq!(jobs.children(QUEUE, &ids["parent"]).await.unwrap()[0].id, ids["child"]);
    jobs.complete(QUEUE, &[fetch(&jobs).await.target()]).await.unwrap();

    let subscribed = jobs.subscribe(QUEUE, "closed").await.unwrap();
    assert_eq!(subscribed.subscriptions[0].event, "closed");
    let name = subscribed.name;
    assert_eq!(jobs.publish("closed", &keyed("k")).await.unwrap()[0].queue, QUEUE);
    assert!(jobs.unsubscribe(&name, "closed").await.unwrap().events.is_empty());

    let mut schedule = NewSchedule::new("0 0 29 2 *", keyed("k"));
    schedule.job.options.heartbeat = Some(None);
    assert!(jobs.schedule(QUEUE, &schedule).await.unwrap().next_time.is_some());
    for queue in [None, Some(QUEUE), Some(name.as_str())] {
        let job = jobs.list_schedules(queue).await.unwrap().remove(0).job;
        assert_eq!((job.data.unwrap().get(), job.options), (EXACT, schedule.job.options.clone()));
    }
    jobs.unschedule(QUEUE, "").await.unwrap();
    assert!(jobs.list_schedules(None).await.unwrap().is_empty());

    let (mut supervise, mut query) = (Supervise::default(), StatisticsQuery::default());
    (supervise.sample, query.percentiles) = (true, vec![99.9]);
    jobs.supervise(&supervise).await.unwrap();
    let sample = server.client.statistics(&name, &query).await.unwrap().remove(0);
    assert_eq!((sample.total_count, sample.percentiles[0].p), (3, 99.9));
}

fn ok(body: &Value) -> Line {
    Line::Answer(200, "", body.to_string())
}

fn problem(status: u16, code: &str) -> Line {
    let body = json!({ "status": status, "code": code, "retryable": status == 503, "effect": "none" });
    Line::Answer(status, "", body.to_string())
}

#[tokio::test]
async fn a_send_repeats_its_ids_and_a_duplicate_after_a_lost_response_counts_as_created() {
    let result =
        json!({ "queue": "q", "id": "a", "created": false, "reason": "duplicate_id", "existing_id": "a" });
    let duplicate = ok(&json!({ "results": [result] }));
    let lines = vec![Line::HangUp, duplicate.clone(), problem(503, "server_overloaded"), duplicate];
    let server = Scripted::start(lines).await;
    for is_stored in [true, false] {
        let sent = server.client.jobs().send("q", &[NewJob::default()]).await.unwrap().remove(0);
        assert_eq!((sent.created, sent.refusal.is_none()), (is_stored, is_stored));
    }
    let requests = server.requests().await;
    assert!(requests[0] == requests[1] && requests[1] != requests[2], "{requests:#?}");
    assert_eq!(header(&requests[0], "idempotency-key"), None);
    let body: Value = serde_json::from_str(requests[0].split_once("\r\n\r\n").unwrap().1).unwrap();
    assert_eq!(body["jobs"][0]["id"].as_str().unwrap().as_bytes()[14], b'7', "a UUIDv7");
}

#[tokio::test]
async fn a_flow_that_conflicts_after_a_lost_response_succeeds_only_if_it_was_stored() {
    let (_server, jobs) = server(Policy::Standard).await;
    jobs.send(QUEUE, &[NewJob::default()]).await.unwrap();
    let stored = ok(&serde_json::to_value(fetch(&jobs).await).unwrap());
    for (lookup, error) in [(stored, None), (problem(404, "job_not_found"), Some(ErrorCode::JobConflict))] {
        let server = Scripted::start(vec![Line::HangUp, problem(409, "job_conflict"), lookup]).await;
        let result = server.client.jobs().flow(&[FlowJob::new("a", "q", NewJob::default())]).await;
        assert_eq!(result.err().map(|error| error.code().unwrap().clone()), error);
        assert_eq!(server.requests().await.len(), 3);
    }
}

#[tokio::test]
async fn only_fenced_changes_are_retried_after_an_unknown_outcome() {
    let done = ok(&json!({ "ids": ["a"] }));
    let mut lines = vec![Line::HangUp, done.clone(), problem(503, "server_overloaded"), done];
    lines.extend(vec![Line::HangUp; 4]);
    let server = Scripted::start(lines).await;
    let (jobs, unfenced, mut fenced) = (server.client.jobs(), [JobTarget::new("a")], JobTarget::new("a"));
    fenced.lease_generation = Some(7);
    assert_eq!(jobs.fail("q", &[fenced]).await.unwrap(), ["a"]);
    assert_eq!(jobs.fail("q", &unfenced).await.unwrap(), ["a"], "the first attempt had no effect");
    let errors = [
        jobs.fail("q", &unfenced).await.unwrap_err(),
        jobs.fetch("q", &FetchOptions::default()).await.unwrap_err(),
        jobs.purge("q", &[JobState::Created]).await.unwrap_err(),
        jobs.redrive("q", &JobRedrive::default()).await.unwrap_err(),
    ];
    assert!(errors.iter().all(Error::may_have_happened), "{errors:?}");
    let requests = server.requests().await;
    for (request, verb) in requests[4..].iter().zip(["fail", "fetch", "purge", "redrive"]) {
        assert!(request.starts_with(&format!("POST /v1/jobQueues/q:{verb} ")), "{request}");
    }
}

#[tokio::test]
async fn a_later_error_does_not_hide_that_a_send_may_have_been_stored() {
    let busy = problem(503, "server_overloaded");
    let server = Scripted::start(vec![Line::HangUp, busy.clone(), busy]).await;
    assert!(server.client.jobs().send("q", &[NewJob::default()]).await.unwrap_err().may_have_happened());
}
