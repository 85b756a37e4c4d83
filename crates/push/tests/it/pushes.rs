//! The pusher with a real engine and a test target: what is pushed, and how each response affects the message.

mod batches;

use std::sync::Arc;
use std::time::Duration;

use millpond_push::record::{Ended, Statistics};
use millpond_push::{PushSettings, Pusher};
use millpond_rules::id::{LeaseGeneration, MessageId, Sequence, Uid};
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::queue::{
    CreateQueue, DataKind, Holder, LeaseRef, MessageContent, NewMessage, QueueView, Require, Send, Settle,
    SettleAction, Settlement, Why,
};
use millpond_rules::topic::{LeaseMessage, NewTrigger, PutTriggers, Reading, Start, TriggerSpec, TriggersOf};
use millpond_rules::{Command, Outcome};
use millpond_runtime::{Engine, EngineSettings};
use millpond_test_stores::{TestStore, new_store};
use millpond_test_wait::eventually_async;
use tokio::sync::{mpsc, oneshot};

use crate::target::{Listener, OK, Received};

const ENVIRONMENT: &str = "orgs/o/projects/p/envs/e";
const FAILED: &str = "HTTP/1.1 500 Internal Server Error\r\ncontent-length: 4\r\n\r\noops";

struct World {
    disk: Arc<TestStore>,
    engine: Engine,
    pusher: Pusher,
    target: Target,
}

/// A target that accepts pushes on any number of connections.
struct Target {
    url: String,
    address: String,
    pushes: mpsc::UnboundedReceiver<Pushed>,
    accepting: tokio::task::JoinHandle<()>,
}

/// A push that awaits its response.
struct Pushed {
    received: Received,
    reply: oneshot::Sender<&'static str>,
}

impl Target {
    async fn bind() -> Self {
        Self::at("127.0.0.1:0").await
    }

    async fn at(address: &str) -> Self {
        let listener = Listener::bind_to(address).await;
        let (url, address) = (listener.url(), listener.address().to_string());
        let (sender, pushes) = mpsc::unbounded_channel();
        let accepting = tokio::spawn(async move {
            loop {
                let mut connection = listener.accept().await;
                let sender = sender.clone();
                tokio::spawn(async move {
                    while let Some(received) = connection.request_if_any().await {
                        let (reply, replied) = oneshot::channel();
                        if sender.send(Pushed { received, reply }).is_err() {
                            return;
                        }
                        let Ok(reply) = connection.or_closed(replied).await else { return };
                        connection.send(reply).await;
                    }
                });
            }
        });
        Self { url, address, pushes, accepting }
    }

    /// Stops listening.
    async fn close(self) -> String {
        self.accepting.abort();
        let _ = self.accepting.await;
        self.address
    }
}

impl Pushed {
    fn reply(self, reply: &'static str) {
        self.reply.send(reply).expect("the caller is still there");
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.received.header(name)
    }

    fn body(&self) -> &str {
        std::str::from_utf8(&self.received.body).expect("text")
    }
}

impl World {
    async fn new() -> Self {
        let disk = Arc::new(new_store());
        let (engine, pusher) = start(&disk);
        engine.create_environment(ENVIRONMENT).await.expect("it can be made");
        Self { disk, engine, pusher, target: Target::bind().await }
    }

    /// Simulates a crash or a stop, which loses everything that is not stored.
    async fn restart(&mut self) {
        self.pusher.stop(Duration::ZERO).await;
        self.engine.shut_down().await;
        (self.engine, self.pusher) = start(&self.disk);
    }

    async fn ask(&self, command: Command) -> Outcome {
        self.engine.submit(ENVIRONMENT, command).await.expect("the engine responds").outcome
    }

    async fn make(&self, name: &str) {
        let create = CreateQueue {
            name: name.into(),
            start: Start::Earliest,
            spec: QueueSpec::topic(),
            annotations: "{}".into(),
            validate_only: false,
        };
        let made = self.ask(Command::CreateQueue(create)).await;
        assert!(matches!(made, Outcome::Queue(_)), "{made:?}");
    }

    async fn put(&self, deployment: Option<&str>, topic: &str, spec: TriggerSpec) -> Uid {
        let id = deployment.map_or("x".to_owned(), |deployment| format!("{deployment}-1"));
        let trigger = NewTrigger {
            id: id.into(),
            topic: topic.into(),
            group: "g".into(),
            target: self.target.url.as_str().into(),
            spec,
        };
        let deployment = deployment.map(Into::into);
        let put = PutTriggers { deployment, triggers: vec![trigger], validate_only: false };
        match self.ask(Command::PutTriggers(put)).await {
            Outcome::Triggers(views) => views[0].trigger.uid,
            other => panic!("{other:?}"),
        }
    }

    async fn send(&self, queue: &str, data: &str) -> MessageId {
        self.send_as(queue, "text/plain", data).await
    }

    async fn send_as(&self, queue: &str, content_type: &str, data: &str) -> MessageId {
        let attributes = r#""specversion":"1.0","id":"1","source":"/s","type":"t""#;
        let content = MessageContent {
            attributes: format!(r#"{{{attributes},"datacontenttype":"{content_type}"}}"#).into(),
            data_kind: if data.is_empty() { DataKind::None } else { DataKind::Text },
            data: data.as_bytes().into(),
        };
        let message = NewMessage { content: Arc::new(content), delay: None, priority: 0, time_to_live: None };
        let send = Send { queue: queue.into(), messages: vec![message], idempotency: None };
        match self.ask(Command::Send(send)).await {
            Outcome::Sent(sent) => sent.ids[0],
            other => panic!("{other:?}"),
        }
    }

    async fn settle(&self, lease: LeaseRef, action: SettleAction) -> bool {
        let queue = "topics/t/groups/g".into();
        let settlements = vec![Settlement { queue, lease, action, holder: Holder::default() }];
        let settle = Settle { settlements, sends: Vec::new(), require: Require::Fresh };
        match self.ask(Command::Settle(settle)).await {
            Outcome::Settled { stale, .. } => stale.is_empty(),
            other => panic!("{other:?}"),
        }
    }

    /// Returns the group, which is created once there is something to push.
    async fn group(&self) -> Option<QueueView> {
        match self.ask(Command::GetQueue { queue: "topics/t/groups/g".into() }).await {
            Outcome::Queue(view) => Some(*view),
            _ => None,
        }
    }

    /// Polls the group until the condition holds.
    async fn until(&self, is_so: impl Fn(&QueueView) -> bool) -> QueueView {
        eventually_async("the expected view", async || self.group().await.filter(&is_so)).await
    }

    async fn statistics(&self, trigger: Uid, is_so: impl Fn(&Statistics) -> bool) -> Statistics {
        eventually_async("the expected statistics", async || {
            self.pusher.statistics(ENVIRONMENT, trigger).filter(&is_so)
        })
        .await
    }

    async fn pushed(&mut self) -> Pushed {
        self.target.pushes.recv().await.expect("the target listens")
    }
}

fn start(disk: &Arc<TestStore>) -> (Engine, Pusher) {
    let engine = Engine::start(EngineSettings::default(), Arc::clone(disk) as _);
    let pusher = Pusher::start(engine.clone(), PushSettings::default());
    (engine, pusher)
}

fn spec() -> TriggerSpec {
    TriggerSpec { retry_after: Duration::from_secs(1), ..TriggerSpec::default() }
}

/// Returns the lease of an inline push.
fn lease_of(push: &Pushed) -> LeaseRef {
    let handle = push.header("ce-vqsreceipthandle").expect("it is inline");
    let handle = millpond_api::vercel::handle::ReceiptHandle::parse(handle).expect("a handle");
    LeaseRef {
        delivery: Sequence(handle.delivery),
        message: handle.message_id.parse().expect("an id"),
        generation: LeaseGeneration(handle.generation),
    }
}

#[tokio::test]
async fn a_message_is_pushed_with_its_lease_and_the_handler_settles_it() {
    let mut world = World::new().await;
    world.make("topics/t").await;
    let trigger = world.put(None, "t", spec()).await;
    let sent = world.send("topics/t", "hello").await;
    let push = world.pushed().await;
    assert_eq!(push.body(), "hello");
    for (name, value) in [
        ("ce-type", "com.vercel.queue.v2beta"),
        ("ce-vqsqueuename", "t"),
        ("ce-vqsconsumergroup", "g"),
        ("ce-vqsmessageid", &sent.to_string()),
        ("ce-vqsdeliverycount", "1"),
        ("content-type", "text/plain"),
        ("webhook-id", &sent.to_string()),
    ] {
        assert_eq!(push.header(name), Some(value), "{name}");
    }
    let token = push.header("x-vercel-oidc-token").expect("a token");
    let claims = world.pusher.verify(ENVIRONMENT, token).await.expect("it is good");
    assert_eq!((&*claims.topic, &*claims.group, claims.message), ("t", "g", sent.to_string()));
    assert!(world.settle(lease_of(&push), SettleAction::Ack).await);
    push.reply(OK);
    let seen = world.statistics(trigger, |seen| seen.totals.succeeded == 1).await;
    assert_eq!(seen.last[0].ended, Ended::Succeeded { status: 200 });
    assert_eq!(world.until(|view| view.counters.leased == 0).await.why, Why::Empty);
}

#[tokio::test]
async fn a_2xx_response_is_not_an_ack_and_any_other_releases_the_message() {
    let mut world = World::new().await;
    world.make("topics/t").await;
    let trigger = world.put(None, "t", spec()).await;
    world.send("topics/t", "hello").await;
    let push = world.pushed().await;
    let lease = lease_of(&push);
    push.reply(OK);
    world.statistics(trigger, |seen| seen.totals.succeeded == 1).await;
    // The lease stays held, because the handler may have passed the work on.
    assert_eq!(world.until(|_| true).await.counters.leased, 1);
    assert!(world.settle(lease, SettleAction::Nack(Some(Duration::ZERO))).await);
    let push = world.pushed().await;
    assert_eq!(push.header("ce-vqsdeliverycount"), Some("2"));
    push.reply(FAILED);
    let failed = world.statistics(trigger, |seen| seen.totals.failed == 1).await;
    assert_eq!(failed.last[0].ended, Ended::Failed { status: 500, body: "oops".to_owned() });
    assert_eq!(world.pushed().await.header("ce-vqsdeliverycount"), Some("3"), "after the trigger's time");
}

#[tokio::test]
async fn a_rescheduled_message_does_not_count_as_in_flight() {
    let mut world = World::new().await;
    world.make("topics/t").await;
    world.put(None, "t", TriggerSpec { max_concurrency: Some(1), ..spec() }).await;
    world.send("topics/t", "one").await;
    world.send("topics/t", "two").await;
    let push = world.pushed().await;
    assert_eq!(push.body(), "one");
    let lease = lease_of(&push);
    assert!(world.settle(lease, SettleAction::Extend(Some(Duration::from_secs(900)))).await);
    push.reply(OK);
    // Dropping it would fail the push.
    let second = world.pushed().await;
    assert_eq!(second.body(), "two");
    let view = world.until(|_| true).await;
    assert_eq!((view.counters.leased, view.counters.delayed), (1, 1));

    // The extension may be a heartbeat from work that continues in the background.
    assert!(world.settle(lease, SettleAction::Extend(Some(Duration::from_secs(900)))).await);
    assert!(world.settle(lease, SettleAction::Ack).await);
    assert_eq!(world.until(|_| true).await.counters.delayed, 0);
}

#[tokio::test]
async fn an_empty_payload_is_pushed_by_reference_and_leased_by_id() {
    let mut world = World::new().await;
    world.make("topics/t").await;
    let late = TriggerSpec { retry_after: Duration::from_secs(600), ..spec() };
    world.put(None, "t", TriggerSpec { max_concurrency: Some(1), ..late }).await;
    let sent = world.send("topics/t", "").await;
    let push = world.pushed().await;
    assert_eq!((push.header("ce-vqsreceipthandle"), push.body()), (None, ""));
    let take = || {
        Command::LeaseMessage(LeaseMessage {
            queue: "topics/t/groups/g".into(),
            message: sent,
            visibility_timeout: Some(Duration::from_secs(60)),
            reading: Reading::default(),
        })
    };
    // Dropping the response would revoke the lease.
    let answer = world.engine.submit(ENVIRONMENT, take()).await.expect("the engine responds");
    answer.receipt.expect("a grant").delivered();
    let Outcome::Leased(grants) = answer.outcome else { panic!("it is there to be taken") };
    assert_eq!(grants[0].delivery_count, 1);
    assert!(matches!(world.ask(take()).await, Outcome::Rejected(_)), "once");
    push.reply(FAILED);
    world.until(|view| view.counters.delayed == 1).await;
    assert!(!world.settle(grants[0].lease(), SettleAction::Ack).await, "a failed call ends its lease");
}

#[tokio::test]
async fn an_unreachable_target_uses_no_delivery_and_gets_the_message_on_recovery() {
    let mut world = World::new().await;
    world.make("topics/t").await;
    let trigger = world.put(None, "t", spec()).await;
    let address = std::mem::replace(&mut world.target, Target::bind().await).close().await;
    world.send("topics/t", "hello").await;
    let down = world.until(|view| matches!(view.why, Why::TargetDown { .. })).await;
    let Why::TargetDown { trouble, .. } = &down.why else { unreachable!() };
    assert!(trouble.error.contains("refused"), "{trouble:?}");
    assert_eq!(world.until(|view| view.counters.ready == 1).await.counters.leased, 0);
    world.target = Target::at(&address).await;
    let push = world.pushed().await;
    assert_eq!(push.header("ce-vqsdeliverycount"), Some("1"), "a try that reached nobody is not counted");
    assert!(world.settle(lease_of(&push), SettleAction::Ack).await);
    push.reply(OK);
    let seen = world.statistics(trigger, |seen| seen.totals.succeeded == 1).await;
    assert!((1..5).contains(&seen.totals.unreachable), "it does not spin: {seen:?}");
    assert_eq!(world.until(|view| view.counters.leased == 0).await.why, Why::Empty);
}

#[tokio::test]
async fn an_unresponsive_handler_is_disconnected_only_when_its_lease_expires() {
    let mut world = World::new().await;
    world.make("topics/t").await;
    let trigger = world.put(None, "t", TriggerSpec { lease: Duration::from_secs(1), ..spec() }).await;
    world.send("topics/t", "hello").await;
    let extension = Duration::from_secs(2);
    let mut attempts = 0;
    // On a slow machine the lease can expire before the extension, and the next delivery is used.
    let extended_at = millpond_test_wait::eventually_async("a lease is extended", async || {
        let mut push = world.pushed().await;
        attempts += 1;
        let now = world.engine.now();
        let is_extended = world.settle(lease_of(&push), SettleAction::Extend(Some(extension))).await;
        push.reply.closed().await;
        is_extended.then_some(now)
    })
    .await;
    let seen = world.statistics(trigger, |seen| seen.totals.gave_up == attempts).await;
    // Compare on the engine's clock, which leases use. Unlike a stopwatch, it counts whole milliseconds.
    assert!(seen.last[0].at >= extended_at.plus(extension), "{extended_at:?}, {seen:?}");
    let next = (attempts + 1).to_string();
    assert_eq!(world.pushed().await.header("ce-vqsdeliverycount"), Some(next.as_str()));
}

#[tokio::test]
async fn a_trigger_that_is_removed_pushes_nothing_from_then_on() {
    let mut world = World::new().await;
    world.make("topics/t").await;
    world.put(None, "t", spec()).await;
    world.send("topics/t", "hello").await;
    let _under_way = world.pushed().await;
    let removed = world.ask(Command::DeleteTriggers(TriggersOf::Id("x".into()))).await;
    assert!(matches!(removed, Outcome::Triggers(_)), "{removed:?}");
    world.pusher.changed(ENVIRONMENT).await;
    world.send("topics/t", "more").await;
    let view = world.until(|_| true).await;
    assert_eq!((view.counters.ready, view.waiting), (1, 0), "nobody waits for it");
    assert!(matches!(view.why, Why::NoConsumer { .. }), "{:?}", view.why);
}

#[tokio::test]
async fn pushes_resume_after_a_restart_and_cover_topics_created_later() {
    let mut world = World::new().await;
    world.put(None, "t*", spec()).await;
    world.restart().await;
    // The environment opens automatically, because it has a trigger.
    world.engine.nudge();
    world.make("topics/t").await;
    world.send("topics/t", "hello").await;
    let push = world.pushed().await;
    assert_eq!((push.header("ce-vqsqueuename"), push.body()), (Some("t"), "hello"));
}

#[tokio::test]
async fn each_deployment_gets_its_own_messages_and_the_current_one_also_unpinned_ones() {
    let mut world = World::new().await;
    for name in ["topics/t", "topics/t/partitions/d", "topics/t/partitions/e"] {
        world.make(name).await;
    }
    world.put(Some("d"), "t", spec()).await;
    let mut of_d = std::mem::replace(&mut world.target, Target::bind().await);
    world.put(Some("e"), "t", spec()).await;
    world.pusher.changed(ENVIRONMENT).await;
    world.send("topics/t", "to the current one").await;
    world.send("topics/t/partitions/d", "to d").await;
    assert_eq!(world.pushed().await.body(), "to the current one");
    assert_eq!(of_d.pushes.recv().await.expect("it listens").body(), "to d");
    // Redeploying makes it the current deployment.
    std::mem::swap(&mut of_d, &mut world.target);
    world.put(Some("d"), "t", spec()).await;
    world.pusher.changed(ENVIRONMENT).await;
    world.send("topics/t", "to the current one").await;
    world.send("topics/t/partitions/e", "to e").await;
    assert_eq!(world.pushed().await.body(), "to the current one");
    assert_eq!(of_d.pushes.recv().await.expect("it listens").body(), "to e");
}

#[tokio::test]
async fn no_more_are_in_flight_than_the_trigger_allows() {
    let mut world = World::new().await;
    world.make("topics/t").await;
    world.put(None, "t", TriggerSpec { max_concurrency: Some(2), ..spec() }).await;
    for _ in 0..3 {
        world.send("topics/t", "hello").await;
    }
    let (one, _two) = (world.pushed().await, world.pushed().await);
    let view = world.until(|_| true).await;
    assert_eq!((view.counters.leased, view.counters.ready), (2, 1));
    assert!(world.target.pushes.try_recv().is_err(), "a third while two are held");
    assert!(world.settle(lease_of(&one), SettleAction::Ack).await);
    let _three = world.pushed().await;
    one.reply(OK);
}

#[tokio::test]
async fn a_content_type_that_is_no_header_value_is_pushed_as_bytes() {
    let mut world = World::new().await;
    world.make("topics/t").await;
    world.put(None, "t", spec()).await;
    world.send_as("topics/t", "text/é", "hello").await;
    let push = world.pushed().await;
    assert_eq!((push.header("content-type"), push.body()), (Some("application/octet-stream"), "hello"));
}

#[tokio::test]
async fn a_stuck_trigger_leaves_slots_for_another() {
    const SLOTS: usize = 16;
    let mut world = World::new().await;
    world.pusher.stop(Duration::ZERO).await;
    let settings = PushSettings { calls: Some(SLOTS), ..PushSettings::default() };
    world.pusher = Pusher::start(world.engine.clone(), settings);
    for name in ["topics/t", "topics/other"] {
        world.make(name).await;
    }
    for _ in 0..2 * SLOTS {
        world.send("topics/t", "slow").await;
    }
    world.put(None, "t", spec()).await;
    let _stuck = world.pushed().await;
    let _slow_target = std::mem::replace(&mut world.target, Target::bind().await);
    // Its leases outlast the test, so no slot is released.
    world.put(Some("d"), "other", spec()).await;
    world.send("topics/other", "quick").await;
    let push = eventually_async("a push", async || world.target.pushes.try_recv().ok()).await;
    assert_eq!(push.body(), "quick");
}
