//! Automatic opening and closing of environments.

use std::sync::Arc;
use std::time::Duration;

use millpond_rules::Command;
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::queue::{DataKind, MessageContent, NewMessage, Send};
use millpond_runtime::{EngineSettings, SurveyPage};
use millpond_test_stores::new_store;
use millpond_test_wait::eventually_async;

use crate::support::{ENVIRONMENT, World};

impl World {
    /// Moves the clock in small steps until the idle environment closes. A pending sweep restarts the idle minute.
    async fn close(&self) {
        eventually_async("the environment closes", async || {
            self.pass(Duration::from_secs(5));
            self.engine.stats().environments_open == 0
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_environment_closes_and_reopens_when_work_is_due() {
    let world = World::over(Arc::new(new_store())).await;
    world.create("mail", QueueSpec::default()).await;
    let content =
        MessageContent { attributes: "{}".into(), data_kind: DataKind::None, data: Vec::new().into() };
    let delay = Some(Duration::from_secs(3_600));
    let message = NewMessage { content: Arc::new(content), delay, priority: 0, time_to_live: None };
    world.run(Command::Send(Send { queue: "mail".into(), messages: vec![message], idempotency: None })).await;
    world.close().await;
    world.pass(Duration::from_secs(3_600));
    eventually_async("due work opens the environment", async || {
        world.engine.nudge();
        world.engine.stats().environments_open == 1
    })
    .await;
    // The environment is open before the page of due messages has been read.
    eventually_async("the message is ready", async || world.view("mail").await.counters.ready == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn environments_are_isolated() {
    let world = World::over(Arc::new(new_store())).await;
    let other = "orgs/o/projects/p/envs/other";
    assert_eq!(world.engine.create_environment(other).await, Ok(true));
    assert_eq!(world.engine.create_environment(other).await, Ok(false));
    world.create("mail", QueueSpec::default()).await;
    let look = || Command::GetQueue { queue: "mail".into() };
    let there = world.engine.submit(ENVIRONMENT, look()).await.expect("answer");
    assert!(matches!(there.outcome, millpond_rules::Outcome::Queue(_)));
    let not_there = world.engine.submit(other, look()).await.expect("answer");
    assert!(matches!(not_there.outcome, millpond_rules::Outcome::Rejected(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survey_pages_through_queues_in_name_order() {
    let world = World::over(Arc::new(new_store())).await;
    for name in ["c", "a", "d", "b"] {
        world.create(name, QueueSpec::default()).await;
    }
    world.send("b", "hello").await;
    let look = async |after: Option<&str>, most| {
        let page = SurveyPage { after: after.map(Into::into), most, read_heads: true };
        let survey = world.engine.survey(ENVIRONMENT, page).await.expect("it is open");
        survey.queues.iter().map(|queue| (queue.name.to_string(), queue.counters.ready)).collect::<Vec<_>>()
    };
    let named = |name: &str, ready| (name.to_owned(), ready);
    assert_eq!(look(None, 2).await, [named("a", 0), named("b", 1)]);
    assert_eq!(look(Some("b"), 2).await, [named("c", 0), named("d", 0)]);
    assert_eq!(look(Some("bb"), 1).await, [named("c", 0)]);
    assert_eq!(look(Some("d"), 2).await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survey_opens_nothing_and_closed_environments_are_cached_up_to_the_limit() {
    for (queues, remembered) in [(&["a", "b"][..], true), (&["a", "b", "c"], false)] {
        let settings = EngineSettings { closed_entries: 3, ..EngineSettings::default() };
        let world = World::with_settings(settings, Arc::new(new_store())).await;
        for name in queues {
            world.create(name, QueueSpec::default()).await;
        }
        world.send("a", "hello").await;
        assert_eq!(world.engine.closed_survey(ENVIRONMENT), None, "it is open");
        world.close().await;
        let page = SurveyPage { after: None, most: 10, read_heads: true };
        assert_eq!(world.engine.survey(ENVIRONMENT, page).await, None);
        assert_eq!(world.engine.stats().environments_open, 0);
        let known = world.engine.closed_survey(ENVIRONMENT);
        assert_eq!(known.is_some(), remembered);
        assert_eq!(world.engine.environments_remembered().len(), usize::from(remembered));
        if let Some(known) = known {
            assert_eq!((known.len(), known[0].counters.ready), (2, 1));
        }
        world.view("a").await;
        assert_eq!(world.engine.closed_survey(ENVIRONMENT), None, "it is open again");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn surveys_do_not_keep_an_environment_open() {
    let world = World::over(Arc::new(new_store())).await;
    world.create("mail", QueueSpec::default()).await;
    eventually_async("the environment closes", async || {
        world.pass(Duration::from_secs(15));
        let page = SurveyPage { after: None, most: 10, read_heads: true };
        world.engine.survey(ENVIRONMENT, page).await;
        world.engine.stats().environments_open == 0
    })
    .await;
}
