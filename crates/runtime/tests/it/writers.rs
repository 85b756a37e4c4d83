//! An environment's commit waits for those of others only while all writers are busy.

use std::sync::atomic::Ordering;
use std::time::Duration;

use millpond_rules::queue::CreateQueue;
use millpond_rules::{Command, Outcome};
use millpond_runtime::{Engine, EngineSettings};
use millpond_test_wait::{DEADLINE, eventually_async};
use tokio::task::JoinSet;

use crate::failures::world_in_memory;
use crate::support::{ENVIRONMENT, send};

async fn create_environments(engine: &Engine, count: usize) -> Vec<String> {
    let names: Vec<_> = (0..count).map(|number| format!("orgs/o/projects/p/envs/e{number}")).collect();
    for name in &names {
        engine.create_environment(name).await.unwrap();
        let create = CreateQueue {
            name: "mail".into(),
            start: Default::default(),
            spec: Default::default(),
            annotations: "{}".into(),
            validate_only: false,
        };
        engine.submit(name, Command::CreateQueue(create)).await.unwrap();
    }
    names
}

async fn send_to(engine: Engine, environment: String, count: usize) {
    for _ in 0..count {
        let answer = engine.submit(&environment, send("mail", "x")).await.unwrap();
        assert!(matches!(answer.outcome, Outcome::Sent(_)), "{answer:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn any_environments_commit_at_once_up_to_the_number_of_writers() {
    let writers = EngineSettings::default().writer_threads;
    let (world, faults, _) = world_in_memory().await;
    let names = create_environments(&world.engine, writers * writers).await;
    for stride in 1..=writers {
        let gate = faults.gate.lock().await;
        faults.begun.store(0, Ordering::SeqCst);
        let chosen = names.iter().step_by(stride).take(writers);
        let sends: JoinSet<_> = chosen.map(|name| send_to(world.engine.clone(), name.clone(), 1)).collect();
        eventually_async("all have begun", async || faults.begun.load(Ordering::SeqCst) as usize == writers)
            .await;
        assert!(world.engine.writer_busy_times().iter().all(|busy| *busy > Duration::ZERO));
        drop(gate);
        sends.join_all().await;
    }
}

/// The store refuses a commit that is out of order, and its environment would then reopen.
#[tokio::test(flavor = "multi_thread")]
async fn commits_stay_in_order_while_environments_change_writers() {
    let (world, ..) = world_in_memory().await;
    let names = create_environments(&world.engine, 12).await;
    let callers = names.iter().cycle().take(names.len() * 4);
    let sends: JoinSet<_> = callers.map(|name| send_to(world.engine.clone(), name.clone(), 100)).collect();
    sends.join_all().await;
    assert_eq!(world.engine.stats().reopened, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn busy_environments_leave_a_writer_to_a_quiet_one() {
    let (world, ..) = world_in_memory().await;
    let busy = create_environments(&world.engine, EngineSettings::default().writer_threads).await;
    let callers = busy.iter().cycle().take(busy.len() * 4);
    let _endless: JoinSet<_> =
        callers.map(|name| send_to(world.engine.clone(), name.clone(), usize::MAX)).collect();
    let quiet = send_to(world.engine.clone(), ENVIRONMENT.to_owned(), 50);
    tokio::time::timeout(DEADLINE, quiet).await.unwrap();
}
