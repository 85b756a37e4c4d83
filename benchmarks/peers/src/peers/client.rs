//! Millpond through its Rust client. All callers share one client, and take single messages from one worker.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use millpond_client::{
    CancellationToken, Client, Delivery, Event, Lease, LeaseOptions, LeasedMessage, Nack, SendOptions,
    Worker, WorkerEvent,
};
use millpond_load::{Caller, Leased, Payload, Processes, Scenario, Stamp, System};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::Server;
use super::millpond::Own;

const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(600);

pub(crate) struct ThroughClient(pub(crate) Own);

impl Server for ThroughClient {
    type Queue = Queue;

    fn processes(&self) -> Processes {
        self.0.processes()
    }

    async fn queue(&self, name: &str, callers: u64) -> anyhow::Result<Queue> {
        self.0.queue(name, callers).await?;
        let (client, mut tasks) = (Client::new(self.0.url())?, JoinSet::new());
        let is_single =
            [Scenario::Lifecycle, Scenario::Latency].iter().any(|scenario| scenario.name() == name);
        let handlers = is_single.then(|| Handlers::start(&client, name, callers as usize, &mut tasks));
        let payload = Payload::new(usize::try_from(self.0.data_bytes)?);
        Ok(Queue {
            shared: Arc::new(Shared { client, name: name.to_owned(), payload, handlers }),
            _worker: tasks,
        })
    }
}

pub(crate) struct Queue {
    shared: Arc<Shared>,
    /// Dropping it ends the worker.
    _worker: JoinSet<()>,
}

pub(crate) struct Shared {
    client: Client,
    name: String,
    payload: Payload,
    handlers: Option<Handlers>,
}

/// A message, and the sender that ends its handler.
type Handled = (LeasedMessage, oneshot::Sender<()>);

/// Connects a worker's handlers to the callers: a caller ends a handler, then waits until its ack is stored.
struct Handlers {
    begun: tokio::sync::Mutex<mpsc::UnboundedReceiver<Handled>>,
    acked: Arc<Mutex<HashMap<String, oneshot::Sender<()>>>>,
}

impl Handlers {
    fn start(client: &Client, queue: &str, concurrency: usize, tasks: &mut JoinSet<()>) -> Self {
        let (begin, begun) = mpsc::unbounded_channel();
        let handlers = Self { begun: begun.into(), acked: Arc::default() };
        let acked = Arc::clone(&handlers.acked);
        let observe = move |event: WorkerEvent<'_>| {
            if let WorkerEvent::Acked { message_id } = event
                && let Some(caller) = acked.lock().unwrap_or_else(PoisonError::into_inner).remove(message_id)
            {
                // The caller is gone once the measurement has ended.
                let _ = caller.send(());
            }
        };
        let worker = Worker::new(client.clone(), queue)
            .concurrency(concurrency)
            .visibility_timeout(VISIBILITY_TIMEOUT);
        let handle = move |delivery: Delivery| {
            let (end, ended) = oneshot::channel();
            drop(begin.send((delivery.message, end)));
            async { ended.await.map_err(|_| Nack::new("the measurement is over")) }
        };
        tasks.spawn(async move { drop(worker.observe(observe).run(CancellationToken::new(), handle).await) });
        handlers
    }
}

impl System for Queue {
    type Caller = Calls;

    async fn caller(&self) -> anyhow::Result<Calls> {
        Ok(Calls(Arc::clone(&self.shared)))
    }
}

pub(crate) struct Calls(Arc<Shared>);

impl Caller for Calls {
    type Lease = (Lease, Option<oneshot::Sender<()>>);

    async fn send(&mut self, count: usize, stamp: Stamp) -> anyhow::Result<()> {
        let Shared { client, name, payload, .. } = &*self.0;
        let data = String::from_utf8(payload.bytes(stamp))?;
        let events: Vec<_> =
            (0..count).map(|_| Event::new("/bench", "com.example.bench").json(&data)).collect();
        client.send(name, &events, &SendOptions::default()).await?;
        Ok(())
    }

    async fn lease(&mut self, most: usize) -> anyhow::Result<Vec<Leased<Self::Lease>>> {
        let leased = |message: LeasedMessage, end| {
            let stamp = Stamp::of_payload(message.event.data_as::<&str>()?.as_bytes());
            Ok(Leased {
                stamp: stamp.context("a message that this load did not send")?,
                lease: (message.lease, end),
            })
        };
        if let Some(handlers) = &self.0.handlers {
            let (message, end) = handlers.begun.lock().await.recv().await.context("the worker has failed")?;
            return Ok(vec![leased(message, Some(end))?]);
        }
        let options = LeaseOptions {
            max_messages: u32::try_from(most)?,
            visibility_timeout: Some(VISIBILITY_TIMEOUT),
            wait: Duration::from_secs(20),
            ..LeaseOptions::default()
        };
        self.0
            .client
            .lease(&self.0.name, &options)
            .await?
            .into_iter()
            .map(|message| leased(message, None))
            .collect()
    }

    async fn ack(&mut self, leases: Vec<Leased<Self::Lease>>) -> anyhow::Result<()> {
        let (leases, ends): (Vec<_>, Vec<_>) = leases.into_iter().map(|leased| leased.lease).unzip();
        let Some(handlers) = &self.0.handlers else {
            ensure!(self.0.client.ack(&self.0.name, &leases).await?.is_empty(), "a lease was stale");
            return Ok(());
        };
        for (lease, end) in leases.into_iter().zip(ends.into_iter().flatten()) {
            let (caller, acked) = oneshot::channel();
            handlers.acked.lock().unwrap_or_else(PoisonError::into_inner).insert(lease.message_id, caller);
            end.send(()).ok().context("the worker has failed")?;
            acked.await?;
        }
        Ok(())
    }
}
