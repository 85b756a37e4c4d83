//! Embeds Millpond in a process, without HTTP: creates a queue, then sends, leases and acks messages.
//!
//! ```sh
//! cargo run -p millpond-engine --example embed            # in memory
//! cargo run -p millpond-engine --example embed -- ./pond  # in SQLite files below ./pond
//! ```
//!
//! Durability and queue rules are the same as over HTTP. Only one factory at a time can lock a directory, so a
//! second engine on it in the same process must use the same factory.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use millpond_core::command::{
    CreateQueue, Lease, NewMessage, Require, Send, Settle, SettleAction, Settlement, WaiterId,
};
use millpond_core::row::{DataKind, MessageContent};
use millpond_core::spec::QueueSpec;
use millpond_core::{Command, Outcome};
use millpond_engine::{Answer, Engine, EngineSettings};
use millpond_store::{MemoryDisk, StoreFactory};
use millpond_store_sqlite::{SqliteFactory, SqliteSettings};

const ENVIRONMENT: &str = "orgs/acme/projects/shop/envs/prod";
const QUEUE: &str = "mail";

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let factory: Arc<dyn StoreFactory> = match std::env::args().nth(1) {
        None => Arc::new(MemoryDisk::new()),
        Some(directory) => Arc::new(SqliteFactory::open(directory.as_ref(), SqliteSettings::default())?),
    };
    for text in deliver(factory, &["first", "second"]).await? {
        println!("done: {text}");
    }
    Ok(())
}

/// Sends and processes the texts, and returns them in processing order.
pub(crate) async fn deliver(
    factory: Arc<dyn StoreFactory>,
    texts: &[&str],
) -> Result<Vec<String>, Box<dyn Error>> {
    let engine = Engine::start(EngineSettings::default(), factory);
    engine.create_environment(ENVIRONMENT).await?;
    create(&engine).await?;
    send(&engine, texts).await?;
    let mut done = Vec::new();
    while done.len() < texts.len() {
        done.extend(work(&engine).await?);
    }
    // Finishes accepted commands and closes the store.
    engine.shut_down().await;
    Ok(done)
}

async fn create(engine: &Engine) -> Result<(), Box<dyn Error>> {
    let spec = QueueSpec { visibility_timeout: Duration::from_secs(10), ..QueueSpec::default() };
    let create = CreateQueue {
        name: QUEUE.into(),
        start: Default::default(),
        spec,
        annotations: "{}".into(),
        validate_only: false,
    };
    match submit(engine, Command::CreateQueue(create)).await?.outcome {
        Outcome::Queue(_) => Ok(()),
        // A rejection is an ordinary outcome; an `Err` means that the store failed.
        other => Err(format!("the queue was not made: {other:?}").into()),
    }
}

async fn send(engine: &Engine, texts: &[&str]) -> Result<(), Box<dyn Error>> {
    let message = |text: &&str| NewMessage {
        content: Arc::new(MessageContent {
            attributes: r#"{"id":"1","source":"/embed","type":"text","datacontenttype":"text/plain"}"#.into(),
            data_kind: DataKind::Text,
            data: text.as_bytes().into(),
        }),
        delay: None,
        priority: 0,
        time_to_live: None,
    };
    let messages = texts.iter().map(message).collect();
    // An idempotency key would make this send safe to retry.
    match submit(engine, Command::Send(Send { queue: QUEUE.into(), messages, idempotency: None }))
        .await?
        .outcome
    {
        Outcome::Sent(_) => Ok(()),
        other => Err(format!("nothing was sent: {other:?}").into()),
    }
}

/// Leases, processes and acks the ready messages.
async fn work(engine: &Engine) -> Result<Vec<String>, Box<dyn Error>> {
    let lease = Lease {
        queue: QUEUE.into(),
        max_messages: 10,
        min_messages: 1,
        visibility_timeout: None,
        wait: Duration::from_secs(20),
        max_wait: None,
        // The engine assigns the waiter ID.
        waiter: WaiterId(0),
        reading: Default::default(),
    };
    let mut answer = submit(engine, Command::Lease(lease)).await?;
    let Outcome::Leased(grants) = answer.outcome else {
        return Err(format!("nothing was leased: {:?}", answer.outcome).into());
    };
    // Dropping the receipt without this confirmation would revoke the leases.
    if let Some(receipt) = answer.receipt.take() {
        receipt.delivered();
    }
    let texts: Vec<String> = answer
        .contents
        .iter()
        .map(|content| String::from_utf8_lossy(content.data.held()).into_owned())
        .collect();
    let settlement = |lease| Settlement {
        queue: QUEUE.into(),
        lease,
        action: SettleAction::Ack,
        holder: Default::default(),
    };
    let settle = Settle {
        settlements: grants.iter().map(|grant| settlement(grant.lease())).collect(),
        // Messages sent here commit atomically with the acks.
        sends: Vec::new(),
        require: Require::Fresh,
    };
    match submit(engine, Command::Settle(settle)).await?.outcome {
        Outcome::Settled { stale, .. } if stale.is_empty() => Ok(texts),
        other => Err(format!("not everything was acked: {other:?}").into()),
    }
}

async fn submit(engine: &Engine, command: Command) -> Result<Answer, Box<dyn Error>> {
    Ok(engine.submit(ENVIRONMENT, command).await?)
}
