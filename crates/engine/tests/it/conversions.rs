//! Each family of commands reaches the engine, and its outcomes come back in their released form.

use std::sync::Arc;
use std::time::Duration;

use millpond_core::alert::AlertCommand;
use millpond_core::app::{AppCommand, AppOutcome};
use millpond_core::command::{
    CreateQueue, Holder, Idempotency, Lease, MessageRef, NewMessage, Once, Require, Send, Settle,
    SettleAction, Settlement, WaiterId,
};
use millpond_core::event::{DeleteSubscription, PutSubscription, SubscriptionSpec};
use millpond_core::evidence::{EvidenceCommand, EvidenceOutcome, Whereabouts};
use millpond_core::job::{Fetch, JobState, JobTarget, NewJob, Policy, SettleJobs};
use millpond_core::outcome::Grant;
use millpond_core::row::{DataKind, DeadLetter, DeadReason, DeliveryRow, DeliveryState, MessageContent};
use millpond_core::spec::QueueSpec;
use millpond_core::{
    Command, EventCommand, EventOutcome, EventRejection, JobCommand, JobOutcome, JobRejection, Outcome,
    Rejection,
};
use millpond_engine::{Answer, Engine, EngineSettings};
use millpond_store::MemoryDisk;

const HOME: &str = "orgs/acme/projects/shop/envs/prod";
const QUEUE: &str = "mail";

async fn start() -> Engine {
    let engine = Engine::start(EngineSettings::default(), Arc::new(MemoryDisk::new()));
    engine.create_environment(HOME).await.unwrap();
    for (name, spec) in [(QUEUE, QueueSpec::default()), ("topics/t", QueueSpec::topic())] {
        let (name, start, annotations) = (name.into(), Default::default(), "{}".into());
        let create = CreateQueue { name, start, spec, annotations, validate_only: false };
        assert!(matches!(
            engine.submit(HOME, Command::CreateQueue(create)).await.unwrap().outcome,
            Outcome::Queue(_)
        ));
    }
    engine
}

async fn send(engine: &Engine, count: usize) {
    let content = Arc::new(MessageContent {
        attributes: "{}".into(),
        data_kind: DataKind::Text,
        data: vec![b'x'; 100].into(),
    });
    let messages = vec![NewMessage { content, delay: None, priority: 0, time_to_live: None }; count];
    engine
        .submit(HOME, Command::Send(Send { queue: QUEUE.into(), messages, idempotency: None }))
        .await
        .unwrap();
}

async fn lease(engine: &Engine, count: u32) -> Answer {
    let lease = Lease {
        queue: QUEUE.into(),
        max_messages: count,
        min_messages: count,
        visibility_timeout: None,
        wait: Duration::from_secs(20),
        max_wait: None,
        waiter: WaiterId(0),
        reading: Default::default(),
    };
    engine.submit(HOME, Command::Lease(lease)).await.unwrap()
}

fn received(answer: Answer) -> Vec<Grant> {
    answer.receipt.unwrap().delivered();
    let Outcome::Leased(grants) = answer.outcome else { panic!("{:?}", answer.outcome) };
    assert_eq!(grants.len(), answer.contents.len());
    grants
}

async fn job(engine: &Engine, command: JobCommand) -> JobOutcome {
    engine.submit_job(HOME, command).await.unwrap().outcome
}

#[tokio::test]
async fn messages_that_are_not_kept_return_without_a_delivery() {
    let engine = start().await;
    send(&engine, 5).await;
    let mut answer = lease(&engine, 5).await;
    answer.keep_bytes(250);
    assert_eq!(received(answer).len(), 2);
    let counts: Vec<_> = received(lease(&engine, 3).await).iter().map(|grant| grant.delivery_count).collect();
    assert_eq!(counts, [1, 1, 1]);
}

#[tokio::test]
async fn the_error_of_a_nack_under_a_key_reaches_the_history() {
    let engine = start().await;
    send(&engine, 1).await;
    let lease = received(lease(&engine, 1).await)[0].lease();
    let nack = Settlement {
        queue: QUEUE.into(),
        lease,
        action: SettleAction::Nack(None),
        holder: Holder::default(),
    };
    let command = Box::new(Command::Settle(Settle {
        settlements: vec![nack],
        sends: Vec::new(),
        require: Require::All,
    }));
    let once = Command::Once(Once { idempotency: Idempotency { key: "k".into(), digest: 1 }, command });
    engine.submit_reporting(HOME, once.clone(), vec![(lease.delivery, "no route".into())]).await.unwrap();
    let repeat = engine.submit(HOME, once).await.unwrap().outcome;
    assert_eq!(repeat, Outcome::Repeated(Box::new(Outcome::Settled { stale: Vec::new(), sent: Vec::new() })));

    let locate = EvidenceCommand::Locate(MessageRef { queue: QUEUE.into(), message: lease.message });
    let outcome = job(&engine, JobCommand::Evidence(locate)).await;
    let JobOutcome::Evidence(EvidenceOutcome::Located(found, _)) = outcome else { panic!("{outcome:?}") };
    let Whereabouts::Stored(row, trail) = *found else { panic!("{found:?}") };
    assert_eq!((row.failure_count, trail.attempts[0].error.as_deref()), (1, Some("no route")));
}

#[tokio::test]
async fn a_damaged_message_is_shown_as_refused_and_recognised_again() {
    let engine = start().await;
    send(&engine, 1).await;
    let wanted = MessageRef { queue: QUEUE.into(), message: received(lease(&engine, 1).await)[0].message };
    let Outcome::Message(row) = engine.submit(HOME, Command::GetMessage(wanted)).await.unwrap().outcome
    else {
        panic!()
    };
    let dead_letter =
        Some(Box::new(DeadLetter { at: row.due_at, reason: DeadReason::Refused, queue: QUEUE.into() }));
    for (state, reason) in [
        (DeliveryState::Dead, millpond_rules::queue::DeadReason::Damaged),
        (DeliveryState::Cancelled, millpond_rules::queue::DeadReason::Refused),
    ] {
        let shown = DeliveryRow { state, dead_letter: dead_letter.clone(), ..(*row).clone() };
        let inner = millpond_rules::queue::DeliveryRow::from(shown.clone());
        assert_eq!(inner.dead_letter.as_ref().map(|dead| dead.reason), Some(reason));
        assert_eq!(DeliveryRow::from(inner), shown);
    }
}

#[tokio::test]
async fn jobs_are_sent_fetched_and_completed() {
    let engine = start().await;
    job(&engine, JobCommand::CreateQueue("work".into(), Policy::Standard, Default::default())).await;
    let mut new = NewJob::default();
    new.data = Some("1".into());
    job(&engine, JobCommand::Send("work".into(), vec![new; 2])).await;
    let first = engine.submit_job(HOME, JobCommand::Fetch("work".into(), Fetch::default())).await.unwrap();
    first.receipt.unwrap().delivered();
    let [view] = first.outcome.jobs() else { panic!("{:?}", first.outcome) };
    assert_eq!(
        (view.state(), view.content.as_ref().map(|own| own.data.held())),
        (JobState::Active, Some(&b"1"[..]))
    );

    let (mut settle, mut target) = (SettleJobs::default(), JobTarget::default());
    target.id = view.row.id;
    settle.jobs.push(target);
    let (settled, second) = engine.settle_and_fetch(HOME, "work", settle, Fetch::default()).await.unwrap();
    assert_eq!(settled, JobOutcome::Affected(vec![view.row.id], None));
    assert_eq!(second.unwrap().outcome.leases().len(), 1);
}

#[tokio::test]
async fn job_rejections_keep_their_released_variants() {
    let engine = start().await;
    assert!(matches!(
        job(&engine, JobCommand::App(AppCommand::Get)).await,
        JobOutcome::App(AppOutcome::App(_))
    ));
    for (command, rejection) in [
        (
            JobCommand::GetQueue("none".into()),
            JobRejection::Common(Rejection::QueueNotFound { name: "none".into() }),
        ),
        (JobCommand::App(AppCommand::Rollback(7)), JobRejection::VersionNotFound(7)),
        (JobCommand::Alert(AlertCommand::Test), JobRejection::NoAlert),
    ] {
        assert_eq!(job(&engine, command).await, JobOutcome::Rejected(rejection));
    }
}

#[tokio::test]
async fn event_commands_are_repeated_and_rejected_as_released() {
    let engine = start().await;
    let submit = async |command| engine.submit_event(HOME, command).await.unwrap();
    let mut put = PutSubscription::new("s", SubscriptionSpec::new("t", QUEUE));
    put.idempotency = Some(Idempotency { key: "put".into(), digest: 1 });
    let created = submit(EventCommand::PutSubscription(put.clone())).await;
    assert!(matches!(created, EventOutcome::Subscription(_)), "{created:?}");
    assert_eq!(submit(EventCommand::PutSubscription(put)).await, EventOutcome::Repeated(Box::new(created)));

    let mut delete = DeleteSubscription::new("s");
    delete.idempotency = Some(Idempotency { key: "delete".into(), digest: 2 });
    let delete = EventCommand::DeleteSubscription(delete);
    assert_eq!(submit(delete.clone()).await, EventOutcome::Deleted);
    assert_eq!(submit(delete).await, EventOutcome::Repeated(Box::new(EventOutcome::Deleted)));
    let missing = EventRejection::SubscriptionNotFound("s".into());
    assert_eq!(submit(EventCommand::GetSubscription("s".into())).await, missing.into());
}
