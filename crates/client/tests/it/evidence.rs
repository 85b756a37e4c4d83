//! Errors, attempts, losses and failures, on queues, groups and job queues.

use millpond_client::diagnosis::{AttemptOutcome, LossKind, MessageReason};
use millpond_client::failures::{FailureQuery, FailureSelection};
use millpond_client::inspect::PeekQuery;
use millpond_client::jobs::{FetchOptions, NewJob, NewJobQueue};
use millpond_client::overview::{Attention, ItemKind, OverviewQuery};
use millpond_client::request::SettleNack;
use millpond_client::{
    CancellationToken, Client, DeadLetterQuery, Delivery, Destination, ERROR_BYTES_MAX, Error, Event,
    GroupReader, GroupSpec, Lease, LeaseOptions, MessageState, Nack, NewGroup, NewQueue, NewTopic,
    PurgeTarget, QueueSpec, Selection, SendOptions, Settle, Source, Start, Worker,
};
use serde_json::value::RawValue;

use crate::server::Server;

/// Starts a server whose queue `q` and group `g` of topic `t` allow one attempt.
async fn server() -> (Server, [(Destination, Source); 2]) {
    let spec = QueueSpec { max_deliveries: Some(1), ..QueueSpec::default() };
    let server = Server::with_queue(NewQueue { spec, ..NewQueue::default() }).await;
    server.client.create_topic(&NewTopic::named("t")).await.unwrap();
    let spec = GroupSpec { max_deliveries: Some(1), ..GroupSpec::default() };
    server
        .client
        .create_group("t", &NewGroup { spec, ..NewGroup::named("g") }, Start::Earliest)
        .await
        .unwrap();
    (server, [("q".into(), "q".into()), (Destination::topic("t"), GroupReader::new("t", "g").into())])
}

async fn send(client: &Client, to: &Destination, count: u32) -> Vec<String> {
    let events: Vec<_> = (0..count).map(|number| Event::new("/s", "t").json(&number)).collect();
    client.send(to, &events, &SendOptions::default()).await.unwrap()
}

async fn lease(client: &Client, from: &Source, max_messages: u32) -> Vec<Lease> {
    let leased = client.lease(from, &LeaseOptions { max_messages, ..LeaseOptions::default() }).await.unwrap();
    leased.into_iter().map(|message| message.lease).collect()
}

#[tokio::test]
async fn a_worker_records_each_error_and_loses_no_nack_to_an_odd_one() {
    let (server, sources) = server().await;
    for (to, from) in sources {
        let ids = send(&server.client, &to, 4).await;
        let worker = Worker::new(server.client.clone(), &from).concurrency(4).until_empty();
        let tally = worker.run(CancellationToken::new(), async |delivery: Delivery| {
            match delivery.message.event.data_as::<u32>()? {
                0 => Err(Nack::new("no route\n  at send")),
                1 => Err(Nack::new("€\0".repeat(10_000))),
                2 => Err(Nack::new("")),
                number => panic!("case {number}"),
            }
        });
        assert_eq!(tally.await.unwrap().nacked, 4);
        let long = "€ ".repeat(ERROR_BYTES_MAX / 4);
        let errors =
            [Some("no route\n  at send"), Some(long.trim_end()), None, Some("the handler panicked: case 3")];
        for (id, error) in ids.iter().zip(errors) {
            let found = server.client.inspect_message(&from, id).await.unwrap();
            let [attempt] = &found.attempts[..] else { panic!("{found:?}") };
            assert_eq!((&attempt.outcome, attempt.error.as_deref()), (&AttemptOutcome::Failed, error));
            assert_eq!(found.message.state, MessageState::Dead);
            assert_eq!(found.group.is_some(), matches!(from, Source::Group(_)));
        }
    }
    server.stop().await;
}

#[tokio::test]
async fn failures_are_grouped_retried_and_deleted() {
    let (server, sources) = server().await;
    let client = &server.client;
    for (to, from) in sources {
        let ids = send(client, &to, 3).await;
        let leases = lease(client, &from, 3).await;
        client.nack_with_error(&from, &leases[..1], None, "no user 1234").await.unwrap();
        let nacks =
            leases[1..].iter().map(|lease| SettleNack { lease: lease.clone(), delay: None }).collect();
        let settle = Settle { nacks, ..Settle::default() };
        let refused = client.settle_with_errors(&from, &settle, &["a", "b", "c"]).await;
        assert!(matches!(refused, Err(Error::InvalidArgument { field: "errors", .. })));
        client.settle_with_errors(&from, &settle, &["no user 5678", "disk full"]).await.unwrap();

        let last = client.diagnose(&from).await.unwrap().last_failure.unwrap();
        assert_eq!((&last.message_id, last.error.as_deref(), last.in_a_row), (&ids[2], Some("disk full"), 3));
        let dead = client.inspect_dead_letters(&from, &DeadLetterQuery::default()).await.unwrap();
        assert!(dead.messages.len() == 3 && dead.messages.iter().all(|dead| dead.attempts.len() == 1));
        let found = client.list_failures(&from, &FailureQuery::default()).await.unwrap();
        assert_eq!(found.groups.iter().map(|group| group.count).collect::<Vec<_>>(), [2, 1]);
        assert!(found.complete && found.examined_count == 3);

        let mut which = FailureSelection::default();
        (which.error_id, which.end_time) = (Some(found.groups[0].error_id.clone()), Some(found.time));
        assert_eq!(client.retry_failures(&from, &which).await.unwrap().affected_count, 2);
        assert_eq!(client.diagnose_message(&from, &ids[0]).await.unwrap().reason, MessageReason::Ready);
        assert_eq!(client.diagnose_message(&from, &ids[2]).await.unwrap().reason, MessageReason::Dead);
        assert_eq!(
            client.delete_failures(&from, &FailureSelection::default()).await.unwrap().affected_count,
            1
        );
    }
    server.stop().await;
}

#[tokio::test]
async fn messages_are_paged_replayed_deleted_and_purged() {
    let (server, sources) = server().await;
    let client = &server.client;
    for (to, from) in sources {
        let ids = send(client, &to, 3).await;
        let mut query = PeekQuery::new(MessageState::Ready, 2);
        query.page_token = client.peek_page(&from, &query).await.unwrap().next_page_token;
        let last = client.peek_page(&from, &query).await.unwrap();
        assert_eq!((&last.messages[0].message.message_id, last.next_page_token.as_str()), (&ids[2], ""));

        client.nack(&from, &lease(client, &from, 2).await, None).await.unwrap();
        client.delete_message_of(&from, &ids[0]).await.unwrap();
        assert_eq!(client.replay_dead_letters(&from, &Selection::default()).await.unwrap(), 1);
        assert_eq!(client.purge(&from, PurgeTarget::Waiting).await.unwrap(), 2);
        let found = client.diagnose(&from).await.unwrap();
        assert_eq!((found.why.reason.as_str(), &found.losses[0].kind), ("empty", &LossKind::Purged));
        assert!(found.losses[0].count == 2 && !found.notes.is_empty(), "{found:?}");
    }
    let page = client.peek_topic_page("t", None, &PeekQuery::new(MessageState::Ready, 2)).await.unwrap();
    assert!(page.messages.len() == 2 && !page.next_page_token.is_empty());
    assert_eq!(client.purge_topic("t").await.unwrap(), 3);
    let pinned = GroupReader { partition: Some("p".to_owned()), ..GroupReader::new("t", "g") };
    let refused = client.purge(pinned, PurgeTarget::All).await;
    assert!(matches!(refused, Err(Error::InvalidArgument { field: "partition", .. })));
    server.stop().await;
}

#[tokio::test]
async fn a_failed_job_has_attempts_and_leads_the_overview() {
    let (server, _) = server().await;
    let (client, jobs) = (&server.client, server.client.jobs());
    jobs.create_queue("work", &NewJobQueue::default()).await.unwrap();
    let mut job = NewJob::json(&1).unwrap();
    job.options.retry_limit = Some(0);
    jobs.send("work", &[job]).await.unwrap();
    let mut target = jobs.fetch("work", &FetchOptions::default()).await.unwrap()[0].target();
    target.output = Some(RawValue::from_string(r#"{"name": "Error", "message": "no"}"#.to_owned()).unwrap());
    jobs.fail("work", std::slice::from_ref(&target)).await.unwrap();
    let attempts = jobs.get("work", &target.id).await.unwrap().attempts;
    assert_eq!(attempts[0].error.as_deref(), Some("Error: no"));
    let found = jobs.diagnose("work", &target.id).await.unwrap();
    assert_eq!((found.reason, found.attempts), (MessageReason::Dead, attempts));

    let overview = client.overview(&OverviewQuery::default()).await.unwrap();
    let first = &overview.items[0];
    assert_eq!(
        (first.id.as_str(), &first.kind, first.counts.dead_letter_count),
        ("work", &ItemKind::JobQueue, 1)
    );
    assert!(first.attention.contains(&Attention::DeadLetters) && overview.totals.queue_count == 3);
    let mut query = OverviewQuery::default();
    (query.kind, query.search) = (Some(ItemKind::Group), Some("G".to_owned()));
    assert_eq!(client.overview(&query).await.unwrap().items[0].path, "topics/t/groups/g");
    assert!(!client.credential().await.unwrap().enforced);
    server.stop().await;
}
