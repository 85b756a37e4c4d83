//! Runs every environment's triggers, with one long poll per trigger and matching topic.
//!
//! The pusher has no durable state: after a crash its leases simply expire. The engine notifies it when
//! triggers change or topics are created, and one task at a time then reconciles the environment.
//!
//! The cost grows with triggers × topics: 1,000 `*` triggers over 20,000 topics mean 20 million polls and
//! groups. Creating a trigger lists all topics, and changing the current deployment restarts the polls of
//! both the old and the new one.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use millpond_rules::queue::{LeaseRef, Listed};
use millpond_rules::topic::SetSecret;

use millpond_rules::id::Uid;
use millpond_rules::topic::{TriggerRow, TriggerSpec};
use millpond_rules::{Command, Outcome};
use millpond_runtime::{Engine, EngineError, PushNotice};
use tokio::sync::{mpsc, watch};

use crate::acks::Acks;
use crate::backoff::Backoff;
use crate::call::{CallSettings, Caller};
use crate::feed::{Feed, TriggerRuntime};
use crate::record::Statistics;
use crate::secrets::Secrets;
use crate::signature::Secret;
use crate::slots::Slots;
use crate::target::AllowList;
use crate::token::{Claims, TokenError};

/// The default limit on pushes in flight.
pub const CALLS: usize = 1_024;
/// The default limit on pushes in flight per trigger.
pub const TRIGGER_CALLS: usize = 256;
/// The limit on batches in flight of a trigger without `max_concurrency`. With [`TRIGGER_CALLS`], a backlog would
/// give a target 25,600 messages at once, all under one lease duration.
const TRIGGER_BATCHES: usize = 16;
/// How long token verification waits for the secret to load.
const SECRET_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a secret verifies tokens before it is read again. Another server may have owned the environment meanwhile.
const SECRET_CACHE_MAX: Duration = Duration::from_secs(5);
/// The page size for listing topics.
const TOPICS_PER_PAGE: usize = 1_000;

/// The settings of push delivery.
#[derive(Clone, Default)]
pub struct PushSettings {
    /// The HTTP client's settings, including the allow-list.
    pub call: CallSettings,
    /// The maximum pushes in flight, at least 1. Default: [`CALLS`].
    pub calls: Option<usize>,
    /// The maximum pushes in flight per trigger, at least 1. Default: [`TRIGGER_CALLS`].
    pub trigger_calls: Option<usize>,
    /// The region of each environment, which is passed to handlers.
    pub regions: HashMap<String, String>,
    /// The region of the other environments.
    pub default_region: Option<String>,
}

/// The service that runs the triggers of all of an engine's environments. Clones share its state.
#[derive(Clone)]
pub struct Pusher {
    shared: Arc<Shared>,
}

pub(crate) struct Shared {
    pub(crate) engine: Engine,
    pub(crate) caller: Caller,
    pub(crate) slots: Arc<Slots>,
    settings: PushSettings,
    environments: Mutex<HashMap<Box<str>, Arc<EnvironmentState>>>,
    stopped: watch::Sender<bool>,
}

/// The push state of one environment.
pub(crate) struct EnvironmentState {
    name: Box<str>,
    /// Held while reconciling the environment's triggers.
    turn: tokio::sync::Mutex<()>,
    /// The signing secrets, and the monotonic time at which they were read.
    secrets: Mutex<(Arc<Secrets>, Duration)>,
    feeds: Mutex<HashMap<Uid, Arc<Feed>>>,
    pub(crate) acks: Acks,
}

impl EnvironmentState {
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn secrets(&self) -> Arc<Secrets> {
        Arc::clone(&self.learned().0)
    }

    fn learned(&self) -> std::sync::MutexGuard<'_, (Arc<Secrets>, Duration)> {
        self.secrets.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn feeds(&self) -> std::sync::MutexGuard<'_, HashMap<Uid, Arc<Feed>>> {
        self.feeds.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Pusher {
    /// Starts pushing, on the current runtime.
    #[must_use]
    pub fn start(engine: Engine, settings: PushSettings) -> Self {
        let slots = Arc::new(Slots::new(settings.calls.unwrap_or(CALLS).max(1)));
        let notices = engine.watch_pushes();
        let shared = Arc::new(Shared {
            engine,
            caller: Caller::new(settings.call.clone()),
            slots,
            settings,
            environments: Mutex::default(),
            stopped: watch::Sender::new(false),
        });
        tokio::spawn(follow(Arc::clone(&shared), notices));
        Self { shared }
    }

    /// Reconciles an environment's triggers immediately. Once it returns, deleted triggers start no more pushes.
    pub async fn changed(&self, environment: &str) {
        // A separate task, because the client may disconnect and a reconciliation must run to completion.
        let (shared, environment) = (Arc::clone(&self.shared), environment.to_owned());
        let looked = tokio::spawn(async move { reconcile(&shared, &environment).await });
        if let Err(error) = looked.await {
            tracing::error!(%error, "reloading triggers failed");
        }
    }

    /// Returns the networks that pushes may go to.
    #[must_use]
    pub fn allowed(&self) -> &AllowList {
        &self.shared.settings.call.allowed
    }

    /// Returns a trigger's push statistics since the pusher started, or `None` if it has pushed nothing.
    #[must_use]
    pub fn statistics(&self, environment: &str, trigger: Uid) -> Option<Statistics> {
        let pushed = self.shared.known(environment)?;
        let feed = pushed.feeds().get(&trigger).map(Arc::clone)?;
        Some(feed.runtime.statistics())
    }

    /// Returns the environments that this pusher [knows](Pusher::knows), in no particular order.
    #[must_use]
    pub fn environments(&self) -> Vec<Box<str>> {
        self.shared.environments().keys().cloned().collect()
    }

    /// Returns an environment's running triggers, in no particular order, without opening it.
    #[must_use]
    pub fn triggers(&self, environment: &str) -> Vec<TriggerRow> {
        let Some(pushed) = self.shared.known(environment) else { return Vec::new() };
        pushed.feeds().values().map(|feed| feed.trigger().clone()).collect()
    }

    /// Returns whether this environment has had triggers, or a token checked, since the pusher started.
    #[must_use]
    pub fn knows(&self, environment: &str) -> bool {
        self.shared.known(environment).is_some()
    }

    /// Notes that a handler's ack is stored, which saves a command when its push ends.
    pub fn acked(&self, environment: &str, lease: LeaseRef) {
        if let Some(pushed) = self.shared.known(environment) {
            pushed.acks.note_acked(lease);
        }
    }

    /// Verifies one of this environment's push tokens, and returns its claims.
    ///
    /// # Errors
    /// The token is invalid or has expired. Every token is rejected while the environment's secret is unavailable.
    pub async fn verify(&self, environment: &str, token: &str) -> Result<Claims, TokenError> {
        let now = self.shared.engine.now();
        let pushed = self.shared.pushed(environment);
        let age = self.shared.engine.monotonic().saturating_sub(pushed.learned().1);
        if pushed.secrets().is_empty() || age >= SECRET_CACHE_MAX {
            // A request with a possibly forged token must not block on an unavailable store.
            let learned = tokio::time::timeout(SECRET_TIMEOUT, load_secrets(&self.shared, &pushed));
            // The environment does not exist. One that moved to another server is removed when its notice arrives.
            if learned.await == Ok(false) && !self.shared.is_stopped() && pushed.feeds().is_empty() {
                self.shared.environments().remove(environment);
                return Err(TokenError::WrongSignature);
            }
        }
        crate::token::verify(token, &pushed.secrets().in_force(now), now)
    }

    /// Stops starting pushes, and waits for those in flight to end or for the timeout to expire.
    pub async fn stop(&self, timeout: Duration) {
        self.shared.stopped.send_replace(true);
        let environments: Vec<_> = self.shared.environments().values().cloned().collect();
        for pushed in environments {
            let feeds: Vec<_> = pushed.feeds().drain().map(|(_, feed)| feed).collect();
            for feed in feeds {
                feed.stop().await;
            }
        }
        if tokio::time::timeout(timeout, self.shared.slots.idle()).await.is_err() {
            tracing::warn!(
                "pushes still in flight {timeout:?} after shutdown began; their leases will expire"
            );
        }
    }
}

impl Shared {
    fn environments(&self) -> std::sync::MutexGuard<'_, HashMap<Box<str>, Arc<EnvironmentState>>> {
        self.environments.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn known(&self, environment: &str) -> Option<Arc<EnvironmentState>> {
        self.environments().get(environment).map(Arc::clone)
    }

    fn pushed(&self, environment: &str) -> Arc<EnvironmentState> {
        let mut environments = self.environments();
        let pushed = environments.entry(environment.into()).or_insert_with(|| {
            Arc::new(EnvironmentState {
                name: environment.into(),
                turn: tokio::sync::Mutex::default(),
                secrets: Mutex::default(),
                feeds: Mutex::default(),
                acks: Acks::default(),
            })
        });
        Arc::clone(pushed)
    }

    pub(crate) fn region_of(&self, environment: &str) -> Option<&str> {
        self.settings.regions.get(environment).or(self.settings.default_region.as_ref()).map(String::as_str)
    }

    pub(crate) fn is_stopped(&self) -> bool {
        *self.stopped.borrow()
    }

    /// Submits a command, retrying until it is applied. Returns `None` if the server is stopping, or the
    /// environment was deleted or moved to another server.
    pub(crate) async fn submit_with_retry(&self, environment: &str, command: Command) -> Option<Outcome> {
        let mut backoff = Backoff::default();
        let mut stopped = self.stopped.subscribe();
        loop {
            match self.engine.submit(environment, command.clone()).await {
                Ok(answer) => return Some(answer.outcome),
                Err(EngineError::ShuttingDown | EngineError::EnvironmentNotFound(_)) => return None,
                Err(_) if !self.engine.owns(environment) => return None,
                Err(error) => tracing::debug!(environment, %error, "command failed; retrying"),
            }
            tokio::select! {
                () = backoff.wait() => {}
                _ = stopped.wait_for(|stopped| *stopped) => return None,
            }
        }
    }
}

/// Handles the engine's notices, each in its own task.
async fn follow(shared: Arc<Shared>, mut notices: mpsc::UnboundedReceiver<(Box<str>, PushNotice)>) {
    let mut stopped = shared.stopped.subscribe();
    loop {
        let notice = tokio::select! {
            notice = notices.recv() => notice,
            _ = stopped.wait_for(|stopped| *stopped) => None,
        };
        let Some((environment, notice)) = notice else { return };
        let shared = Arc::clone(&shared);
        tokio::spawn(async move {
            match notice {
                PushNotice::Triggers => reconcile(&shared, &environment).await,
                PushNotice::Topic(topic) => on_topic_created(&shared, &environment, &topic).await,
            }
        });
    }
}

/// Starts the matching triggers on a newly created topic.
async fn on_topic_created(shared: &Arc<Shared>, environment: &str, topic: &str) {
    let pushed = shared.pushed(environment);
    let _turn = pushed.turn.lock().await;
    let feeds: Vec<_> = pushed.feeds().values().cloned().collect();
    for feed in feeds.iter().filter(|feed| feed.trigger().matches(topic)) {
        // The loop of a deleted topic with the same name may be about to exit.
        feed.restart(shared, topic).await;
    }
}

/// Reconciles the running feeds with the environment's stored triggers.
async fn reconcile(shared: &Arc<Shared>, environment: &str) {
    if shared.is_stopped() {
        return;
    }
    let pushed = shared.pushed(environment);
    let _turn = pushed.turn.lock().await;
    if !shared.known(environment).is_some_and(|current| Arc::ptr_eq(&current, &pushed)) {
        // The task that held the lock removed the environment.
        return Box::pin(reconcile(shared, environment)).await;
    }
    let Some(Outcome::Triggers(views)) = shared.submit_with_retry(environment, Command::ListTriggers).await
    else {
        if !shared.is_stopped() {
            // The environment was deleted or has another owner. Its secret may be different when it is next seen.
            shared.environments().remove(environment);
            let feeds: Vec<_> = pushed.feeds().drain().map(|(_, feed)| feed).collect();
            for feed in feeds {
                feed.stop().await;
            }
        }
        return;
    };
    load_secrets(shared, &pushed).await;
    let gone: Vec<_> = {
        let mut feeds = pushed.feeds();
        let stays = |uid: &Uid| views.iter().any(|view| view.trigger.uid == *uid);
        feeds.extract_if(|uid, _| !stays(uid)).map(|(_, feed)| feed).collect()
    };
    for feed in gone {
        feed.stop().await;
    }
    let mut feeds = Vec::with_capacity(views.len());
    for view in &views {
        let known = pushed.feeds().get(&view.trigger.uid).cloned();
        let runtime = match known {
            Some(feed) if feed.is_built_from(view) => {
                feeds.push(feed);
                continue;
            }
            // The read options changed. The circuit breaker, permits and statistics carry over.
            Some(feed) => {
                feed.stop().await;
                Arc::clone(&feed.runtime)
            }
            None => {
                let calls = shared.settings.trigger_calls.unwrap_or(TRIGGER_CALLS).max(1);
                Arc::new(TriggerRuntime::new(calls.min(batches_max(&view.trigger.spec))))
            }
        };
        let feed = Arc::new(Feed::new(Arc::clone(&pushed), view, runtime));
        pushed.feeds().insert(view.trigger.uid, Arc::clone(&feed));
        feeds.push(feed);
    }
    begin(shared, &pushed, &feeds).await;
    if shared.is_stopped() {
        for feed in feeds {
            feed.stop().await;
        }
    }
}

fn batches_max(spec: &TriggerSpec) -> usize {
    if spec.batching.is_some() && spec.max_concurrency.is_none() { TRIGGER_BATCHES } else { usize::MAX }
}

/// Starts a lease loop for each trigger and matching topic. One topic listing serves all triggers.
async fn begin(shared: &Arc<Shared>, pushed: &EnvironmentState, feeds: &[Arc<Feed>]) {
    if feeds.is_empty() {
        return;
    }
    let mut after = None;
    loop {
        let list = Command::ListQueues {
            listed: Listed::Topics,
            after: after.take(),
            descending: false,
            limit: TOPICS_PER_PAGE,
        };
        let Some(Outcome::Queues { views, more }) = shared.submit_with_retry(pushed.name(), list).await
        else {
            return;
        };
        for topic in views.iter().filter_map(|view| view.queue.name.strip_prefix("topics/")) {
            let fed = feeds.iter().filter(|feed| feed.trigger().matches(topic));
            fed.for_each(|feed| feed.begin(shared, topic));
        }
        after = views.last().map(|view| view.queue.name.clone()).filter(|_| more);
        if after.is_none() {
            return;
        }
    }
}

/// Loads the signing secrets, creating one if there is none. Returns whether they were loaded.
async fn load_secrets(shared: &Arc<Shared>, pushed: &EnvironmentState) -> bool {
    let Ok(drawn) = Secret::draw() else {
        tracing::error!("cannot generate a random secret; pushes are not signed");
        return false;
    };
    let set = SetSecret { secret: drawn.reveal().into(), grace: Duration::ZERO, only_if_none: true };
    let outcome = shared.submit_with_retry(pushed.name(), Command::SetSecret(set)).await;
    let Some(Outcome::Secret(row)) = outcome else { return false };
    *pushed.learned() = (Arc::new(Secrets::of(&row)), shared.engine.monotonic());
    true
}
