//! Store failures and recovery.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use millpond_rules::id::{CommitSequence, LeaseGeneration, Sequence};
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::queue::{LeaseRef, MessageContent, MessageRef, PurgeTarget};
use millpond_rules::{ChangeSet, Command, Outcome, Page, Rejection, RowKey, Rows, Scan};
use millpond_runtime::{Answer, EngineError, Failures, SurveyPage};
use millpond_store::{
    ExternalPage, MemoryDisk, Opened, Resolution, Store, StoreError, StoreErrorKind, StoreFactory,
    StoreReader, StoreStats, Wake,
};
use millpond_test_stores::TestStore;
use millpond_test_wait::eventually_async;

use crate::support::{ENVIRONMENT, World, lease, send};
use crate::uploads;

/// The start of the names of environments that never open.
const UNOPENABLE: &str = "orgs/o/projects/p/envs/broken";

/// The faults to inject into the next store operations.
#[derive(Default)]
pub(crate) struct Faults {
    /// The number of commits that succeed but return `Unknown`.
    pub(crate) unknown_happened: AtomicU32,
    /// The number of commits that are lost and return `Unknown`, and whose `resolve` also fails.
    unknown_for_good: AtomicU32,
    /// The number of commits that are lost and return `Unknown`.
    pub(crate) unknown_lost: AtomicU32,
    /// The number of commits that return `Full`.
    pub(crate) full: AtomicU32,
    /// The number of reads that fail.
    unreadable: AtomicU32,
    /// The number of reads that meet a damaged page.
    damaged: AtomicU32,
    /// The number of intake reads that fail.
    pub(crate) unreadable_intake: AtomicU32,
    /// The number of commits started.
    pub(crate) begun: AtomicU32,
    /// Commits wait while a test holds this.
    pub(crate) gate: tokio::sync::Mutex<()>,
    disk: TestStore,
    /// The number of opens that fail.
    pub(crate) unopenable: AtomicU32,
    /// The number of opens that panic.
    open_panics: AtomicU32,
    /// The number of commits that panic.
    commit_panics: AtomicU32,
    /// Makes opens report corrupt data.
    corrupt: AtomicU32,
    /// Makes opens omit the queue counters, so that a lease violates an invariant.
    uncounted: AtomicU32,
}

fn take(count: &AtomicU32) -> bool {
    count.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok()
}

struct FaultyDisk {
    disk: Arc<dyn StoreFactory>,
    faults: Arc<Faults>,
}

struct FaultyStore {
    store: Box<dyn Store>,
    faults: Arc<Faults>,
}

struct FaultyReader {
    reader: Box<dyn StoreReader>,
    faults: Arc<Faults>,
}

impl StoreReader for FaultyReader {
    fn read(&mut self, keys: &[RowKey]) -> Result<Rows, StoreError> {
        if take(&self.faults.unreadable) {
            return Err(StoreError::new(StoreErrorKind::Unavailable, "read"));
        }
        if take(&self.faults.damaged) {
            return Err(StoreError::new(StoreErrorKind::Corrupt, "read"));
        }
        self.reader.read(keys)
    }

    fn contents(&mut self, messages: &[Sequence]) -> Result<Vec<Option<Arc<MessageContent>>>, StoreError> {
        self.reader.contents(messages)
    }

    fn chunk(&mut self, message: Sequence, number: u32) -> Result<Option<Vec<u8>>, StoreError> {
        self.reader.chunk(message, number)
    }

    fn scan(&mut self, scan: &Scan) -> Result<Page, StoreError> {
        self.reader.scan(scan)
    }

    fn external(&mut self, limit: usize) -> Result<ExternalPage, StoreError> {
        if take(&self.faults.unreadable_intake) {
            return Err(StoreError::new(StoreErrorKind::Unavailable, "external"));
        }
        self.reader.external(limit)
    }
}

impl Store for FaultyStore {
    fn commit(&mut self, changes: &ChangeSet) -> Result<(), StoreError> {
        self.faults.begun.fetch_add(1, Ordering::SeqCst);
        drop(self.faults.gate.blocking_lock());
        if take(&self.faults.unknown_lost) {
            return Err(StoreError::new(StoreErrorKind::Unknown, "commit"));
        }
        assert!(!take(&self.faults.commit_panics), "planted: the commit panics");
        if take(&self.faults.full) {
            return Err(StoreError::new(StoreErrorKind::Full, "commit"));
        }
        if take(&self.faults.unknown_happened) {
            self.store.commit(changes)?;
            return Err(StoreError::new(StoreErrorKind::Unknown, "commit"));
        }
        if self.faults.unknown_for_good.load(Ordering::SeqCst) > 0 {
            return Err(StoreError::new(StoreErrorKind::Unknown, "commit"));
        }
        self.store.commit(changes)
    }

    fn resolve(&mut self, commit: CommitSequence) -> Result<Resolution, StoreError> {
        if take(&self.faults.unknown_for_good) {
            return Err(StoreError::new(StoreErrorKind::Unavailable, "resolve"));
        }
        self.store.resolve(commit)
    }

    fn reader(&mut self) -> Result<Box<dyn StoreReader>, StoreError> {
        Ok(Box::new(FaultyReader { reader: self.store.reader()?, faults: Arc::clone(&self.faults) }))
    }

    fn stats(&mut self) -> Result<StoreStats, StoreError> {
        self.store.stats()
    }

    fn close(self: Box<Self>) -> Result<(), StoreError> {
        self.store.close()
    }
}

impl StoreFactory for FaultyDisk {
    fn open(&self, environment: &str) -> Result<(Box<dyn Store>, Opened), StoreError> {
        assert!(!take(&self.faults.open_panics), "planted: the opening panics");
        if take(&self.faults.corrupt) {
            return Err(StoreError::new(StoreErrorKind::Corrupt, "open"));
        }
        if take(&self.faults.unopenable) || environment.starts_with(UNOPENABLE) {
            return Err(StoreError::new(StoreErrorKind::Unavailable, "open"));
        }
        let (store, mut opened) = self.disk.open(environment)?;
        if take(&self.faults.uncounted) {
            opened.queues.iter_mut().for_each(|(_, counters)| counters.waiting_bytes = 0);
        }
        Ok((Box::new(FaultyStore { store, faults: Arc::clone(&self.faults) }), opened))
    }

    fn create_environment(&self, environment: &str) -> Result<bool, StoreError> {
        self.disk.create_environment(environment)
    }

    fn has_environment(&self, environment: &str) -> Result<bool, StoreError> {
        self.disk.has_environment(environment)
    }

    fn set_next_due(&self, environment: &str, next_due: Option<i64>) -> Result<(), StoreError> {
        self.disk.set_next_due(environment, next_due)
    }

    fn watch(&self, wake: Wake) {
        self.disk.watch(wake);
    }

    fn due_environments(&self, now: i64, limit: usize) -> Result<Vec<String>, StoreError> {
        self.disk.due_environments(now, limit)
    }
}

pub(crate) async fn world() -> (World, Arc<Faults>) {
    let faults = Arc::new(Faults::default());
    let world = world_over(Arc::new(faults.disk.clone()), &faults).await;
    (world, faults)
}

/// Returns a faulty world on the memory store, where a test can write external commands.
pub(crate) async fn world_in_memory() -> (World, Arc<Faults>, MemoryDisk) {
    let (faults, memory) = (Arc::new(Faults::default()), MemoryDisk::new());
    let world = world_over(Arc::new(memory.clone()), &faults).await;
    (world, faults, memory)
}

async fn world_over(disk: Arc<dyn StoreFactory>, faults: &Arc<Faults>) -> World {
    let disk = FaultyDisk { disk, faults: Arc::clone(faults) };
    let world = World::over(Arc::new(disk)).await;
    world.create("mail", QueueSpec::default()).await;
    world
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unknown_commit_that_resolves_as_committed_is_acknowledged() {
    let (world, faults) = world().await;
    faults.unknown_happened.store(1, Ordering::SeqCst);
    world.send("mail", "hello").await;
    assert_eq!(world.lease("mail", 0).await.len(), 1);
    assert_eq!(world.engine.stats().reopened, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_of_unknown_outcome_is_reported_and_the_environment_opened_again() {
    let (world, faults) = world().await;
    faults.unknown_for_good.store(1, Ordering::SeqCst);
    let refused = world.engine.submit(ENVIRONMENT, send("mail", "lost")).await;
    assert!(matches!(refused, Err(EngineError::Unknown(_))), "{refused:?}");
    world.send("mail", "kept").await;
    let taken = world.lease("mail", 0).await;
    assert_eq!(taken.iter().map(|(_, data)| data.as_str()).collect::<Vec<_>>(), ["kept"]);
    assert_eq!(world.engine.stats().reopened, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_store_rejects_the_commit_and_recovers() {
    let (world, faults) = world().await;
    faults.full.store(1, Ordering::SeqCst);
    let refused = world.engine.submit(ENVIRONMENT, send("mail", "lost")).await;
    assert!(matches!(refused, Err(EngineError::Full)), "{refused:?}");
    world.send("mail", "kept").await;
    assert_eq!(world.lease("mail", 0).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_wait_for_an_unavailable_store_and_finish_when_it_reopens() {
    let (world, faults) = world().await;
    faults.unopenable.store(1, Ordering::SeqCst);
    faults.full.store(1, Ordering::SeqCst);
    let refused = world.engine.submit(ENVIRONMENT, send("mail", "lost")).await;
    assert!(matches!(refused, Err(EngineError::Full)), "{refused:?}");
    let waiting = tokio::spawn({
        let engine = world.engine.clone();
        async move { engine.submit(ENVIRONMENT, send("mail", "kept")).await }
    });
    // Advance slowly enough that the reopen comes before pending requests time out.
    eventually_async("the call returns", async || {
        world.pass(Duration::from_millis(20));
        waiting.is_finished()
    })
    .await;
    waiting.await.expect("task").expect("answer");
    assert_eq!(world.lease("mail", 0).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_poll_that_leaves_during_an_outage_holds_no_room_in_the_mailbox() {
    let (world, faults) = world().await;
    faults.unopenable.store(u32::MAX, Ordering::SeqCst);
    faults.full.store(1, Ordering::SeqCst);
    let refused = world.engine.submit(ENVIRONMENT, send("mail", "lost")).await;
    assert!(matches!(refused, Err(EngineError::Full)), "{refused:?}");
    begin(&mut Box::pin(world.engine.submit(ENVIRONMENT, lease("mail", Duration::from_secs(20))))).await;
    eventually_async("the mailbox is empty", async || world.engine.metrics().commands_waiting == 0).await;
}

/// Polls a request until it waits for its response. The engine has then accepted it, but may not have applied it.
async fn begin(call: &mut (impl Future + Unpin)) {
    tokio::select! {
        biased;
        _ = call => panic!("answered at once"),
        () = std::future::ready(()) => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_after_a_lost_commit_are_never_written() {
    eventually_async("a send is applied behind a lost commit", async || send_behind_a_lost_commit().await)
        .await;
}

/// Returns whether the second send was applied before the loss was known. If not, it runs after the environment reopens.
async fn send_behind_a_lost_commit() -> bool {
    let (world, faults) = world().await;
    faults.unknown_lost.store(1, Ordering::SeqCst);
    let held = faults.gate.lock().await;
    let mut first = Box::pin(world.engine.submit(ENVIRONMENT, send("mail", "first")));
    begin(&mut first).await;
    let mut second = Box::pin(world.engine.submit(ENVIRONMENT, send("mail", "second")));
    begin(&mut second).await;
    drop(held);
    let (first, second) = (first.await, second.await);
    assert!(matches!(first, Err(EngineError::Unavailable(_))), "{first:?}");
    match &second {
        Err(EngineError::Unavailable(_)) => {}
        // It has the sequence of the lost message, so it was not built on that commit.
        Ok(Answer { outcome: Outcome::Sent(sent), .. }) => assert_eq!(sent.ids[0].sequence, Sequence(1)),
        other => panic!("{other:?}"),
    }
    assert_eq!(world.view("mail").await.counters.ready, u64::from(second.is_ok()));
    second.is_err()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_read_leaves_commits_in_flight_in_doubt() {
    let (world, faults) = world().await;
    let mut leases = Vec::new();
    for data in ["one", "two"] {
        let Outcome::Sent(sent) = world.run(send("mail", data)).await.outcome else { panic!("not sent") };
        let message = sent.ids[0];
        leases.push(LeaseRef { delivery: message.sequence, message, generation: LeaseGeneration(1) });
    }
    world.engine.shut_down().await;
    let world = Arc::new(
        World::over(Arc::new(FaultyDisk {
            disk: Arc::new(faults.disk.clone()),
            faults: Arc::clone(&faults),
        }))
        .await,
    );
    // Nothing has read the messages since, so each ack has to. The first leaves a reader behind, which the second most
    // likely takes.
    assert!(!world.ack("mail", leases[0]).await, "it was never leased");
    let held = faults.gate.lock().await;
    let before = faults.begun.load(Ordering::SeqCst);
    let mut sent = Box::pin(world.engine.submit(ENVIRONMENT, send("mail", "new")));
    begin(&mut sent).await;
    eventually_async("a commit starts", async || faults.begun.load(Ordering::SeqCst) != before).await;
    faults.unreadable.store(1, Ordering::SeqCst);
    // Spawned, because its response waits for the commit.
    let acked = tokio::spawn({
        let (world, lease) = (Arc::clone(&world), leases[1]);
        async move { world.ack("mail", lease).await }
    });
    // A new reader waits for the commit and never reads before it, so this wait is bounded. Either order must pass.
    for _ in 0..100_000 {
        if faults.unreadable.load(Ordering::SeqCst) == 0 {
            break;
        }
        tokio::task::yield_now().await;
    }
    drop(held);
    let (acked, sent) = (acked.await.expect("task"), sent.await);
    assert!(!acked, "it was never leased");
    // The commit may be acknowledged before the failure is handled. It must not be reported as not applied.
    assert!(matches!(sent, Ok(_) | Err(EngineError::Unknown(_))), "{sent:?}");
    assert_eq!(world.view("mail").await.counters.ready, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_rejected_during_an_outage_are_not_applied_after_it() {
    let (world, faults) = world().await;
    faults.unopenable.store(u32::MAX, Ordering::SeqCst);
    faults.full.store(1, Ordering::SeqCst);
    let refused = world.engine.submit(ENVIRONMENT, send("mail", "lost")).await;
    assert!(matches!(refused, Err(EngineError::Full)), "{refused:?}");
    world.pass(Duration::from_secs(6));
    let refused = world.engine.submit(ENVIRONMENT, send("mail", "refused")).await;
    assert!(matches!(refused, Err(EngineError::Unavailable(_))), "{refused:?}");
    faults.unopenable.store(0, Ordering::SeqCst);
    eventually_async("the environment reopens", async || {
        world.pass(Duration::from_millis(20));
        world.engine.stats().reopened != 0
    })
    .await;
    assert_eq!(world.view("mail").await.counters.ready, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_panic_fails_the_request_and_the_engine_recovers() {
    let (world, faults) = world().await;
    faults.commit_panics.store(1, Ordering::SeqCst);
    faults.open_panics.store(1, Ordering::SeqCst);
    let refused = world.engine.submit(ENVIRONMENT, send("mail", "lost")).await;
    assert!(matches!(refused, Err(EngineError::Unknown(_))), "{refused:?}");
    eventually_async("a send succeeds", async || {
        let engine = world.engine.clone();
        let sending = tokio::spawn(async move { engine.submit(ENVIRONMENT, send("mail", "kept")).await });
        eventually_async("the send returns", async || {
            world.pass(Duration::from_millis(200));
            sending.is_finished()
        })
        .await;
        sending.await.expect("task").is_ok()
    })
    .await;
    assert_eq!(world.lease("mail", 0).await.len(), 1);
    world.engine.shut_down().await;
}

/// The panic recurs on each request, but no caller hangs and the engine still shuts down.
#[tokio::test(flavor = "multi_thread")]
async fn a_recurring_invariant_violation_fails_each_request_without_hanging() {
    let (world, faults) = world().await;
    world.send("mail", "there").await;
    faults.uncounted.store(u32::MAX, Ordering::SeqCst);
    faults.full.store(1, Ordering::SeqCst);
    let refused = world.engine.submit(ENVIRONMENT, send("mail", "lost")).await;
    assert!(matches!(refused, Err(EngineError::Full)), "{refused:?}");
    for _ in 0..3 {
        let engine = world.engine.clone();
        let asked =
            tokio::spawn(async move { engine.submit(ENVIRONMENT, lease("mail", Duration::ZERO)).await });
        eventually_async("the call returns", async || {
            world.pass(Duration::from_millis(200));
            asked.is_finished()
        })
        .await;
        let refused = asked.await.expect("task");
        assert!(matches!(refused, Err(EngineError::Unknown(_))), "{refused:?}");
    }
    world.engine.shut_down().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_to_a_corrupt_store_fail_immediately() {
    let (world, faults) = world().await;
    faults.full.store(1, Ordering::SeqCst);
    faults.corrupt.store(u32::MAX, Ordering::SeqCst);
    let refused = world.engine.submit(ENVIRONMENT, send("mail", "lost")).await;
    assert!(matches!(refused, Err(EngineError::Full)), "{refused:?}");
    let refused = world.engine.submit(ENVIRONMENT, send("mail", "refused")).await;
    assert!(matches!(refused, Err(EngineError::Corrupt(_))), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_reads_a_damaged_page_fails_and_others_go_on() {
    let (world, faults) = world().await;
    let Outcome::Sent(sent) = world.run(send("mail", "old")).await.outcome else { panic!("it was not sent") };
    let message = sent.ids[0];
    world.engine.shut_down().await;
    faults.damaged.store(u32::MAX, Ordering::SeqCst);
    let disk = FaultyDisk { disk: Arc::new(faults.disk.clone()), faults: Arc::clone(&faults) };
    let world = World::over(Arc::new(disk)).await;
    let get = Command::GetMessage(MessageRef { queue: "mail".into(), message });
    let refused = world.engine.submit(ENVIRONMENT, get).await;
    assert!(matches!(refused, Err(EngineError::Corrupt(_))), "{refused:?}");
    world.send("mail", "new").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn environments_that_fail_to_open_do_not_keep_a_due_one_closed() {
    let memory = MemoryDisk::new();
    let broken = (0..70).map(|number| (format!("{UNOPENABLE}{number}"), 1));
    for (environment, due) in broken.chain([(ENVIRONMENT.to_owned(), 2)]) {
        memory.create_environment(&environment).expect("it is created");
        memory.set_next_due(&environment, Some(due)).expect("it exists");
    }
    let world = World::over(Arc::new(FaultyDisk { disk: Arc::new(memory), faults: Arc::default() })).await;
    eventually_async("the healthy environment opens", async || {
        world.pass(Duration::from_secs(1));
        world.engine.stats().environments_open == 1
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_fails_after_the_environment_reopens() {
    let (world, faults) = world().await;
    let message = uploads::send_large(&world, 2).await;
    let before = uploads::open(&world, message).await.pin.expect("data in chunks is pinned");
    before.chunk(0).await.expect("it is there");
    faults.full.store(1, Ordering::SeqCst);
    let refused = world.engine.submit(ENVIRONMENT, send("mail", "lost")).await;
    assert!(matches!(refused, Err(EngineError::Full)), "{refused:?}");
    let after = uploads::open(&world, message).await.pin.expect("data in chunks is pinned");
    let broken = before.chunk(1).await;
    assert!(matches!(broken, Err(EngineError::Unavailable(_))), "{broken:?}");
    // Dropping the old pin must not release the new one.
    drop(before);
    world.run(Command::PurgeQueue { queue: "mail".into(), target: PurgeTarget::Waiting }).await;
    for _ in 0..20 {
        world.run(Command::Tick).await;
    }
    assert_eq!(faults.disk.stored(ENVIRONMENT).chunks.len(), 2);
    after.chunk(1).await.expect("it is kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_is_lost_when_the_environment_reopens() {
    let (world, faults) = world().await;
    let Answer { outcome, receipt, .. } = uploads::begin(&world, 0, Duration::ZERO).await;
    let Outcome::UploadBegun(Some(upload)) = outcome else { panic!("{outcome:?}") };
    faults.full.store(1, Ordering::SeqCst);
    let refused = world.engine.submit(ENVIRONMENT, send("mail", "lost")).await;
    assert!(matches!(refused, Err(EngineError::Full)), "{refused:?}");
    let lost = world.run(uploads::finish(upload, 2)).await.outcome;
    assert_eq!(lost, Outcome::Rejected(Rejection::UploadLost));
    drop(receipt);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survey_returns_only_durable_state() {
    let (world, faults) = world().await;
    let gate = faults.gate.lock().await;
    let begun = faults.begun.load(Ordering::SeqCst);
    let engine = world.engine.clone();
    let sending = tokio::spawn(async move { engine.submit(ENVIRONMENT, send("mail", "kept")).await });
    eventually_async("a commit starts", async || faults.begun.load(Ordering::SeqCst) != begun).await;
    let mut looking = Box::pin(world.engine.survey(ENVIRONMENT, page()));
    tokio::select! {
        biased;
        survey = &mut looking => panic!("{survey:?}"),
        () = tokio::task::yield_now() => {}
    }
    drop(gate);
    sending.await.expect("task").expect("answer");
    let survey = looking.await.expect("it is open");
    assert_eq!(survey.queues[0].counters.ready, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_survey_does_not_expose_a_failed_commit() {
    let (world, faults) = world().await;
    let gate = faults.gate.lock().await;
    faults.full.store(1, Ordering::SeqCst);
    let begun = faults.begun.load(Ordering::SeqCst);
    let engine = world.engine.clone();
    let sending = tokio::spawn(async move { engine.submit(ENVIRONMENT, send("mail", "lost")).await });
    eventually_async("a commit starts", async || faults.begun.load(Ordering::SeqCst) != begun).await;
    let mut looking = Box::pin(world.engine.survey(ENVIRONMENT, page()));
    tokio::select! {
        biased;
        survey = &mut looking => panic!("{survey:?}"),
        () = tokio::task::yield_now() => {}
    }
    drop(gate);
    assert!(sending.await.expect("task").is_err());
    assert_eq!(looking.await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn failures_are_counted_by_cause() {
    let (world, faults) = world().await;
    assert_eq!(world.engine.metrics().failures, Failures::default());
    faults.unopenable.store(u32::MAX, Ordering::SeqCst);
    faults.full.store(1, Ordering::SeqCst);
    let refused = world.engine.submit(ENVIRONMENT, send("mail", "lost")).await;
    assert!(matches!(refused, Err(EngineError::Full)), "{refused:?}");
    world.pass(Duration::from_secs(10));
    eventually_async("opening fails", async || world.engine.metrics().failures.open != 0).await;
    let metrics = world.engine.metrics();
    assert_eq!((metrics.failures.commit, metrics.failures.read, metrics.failures.panic), (1, 0, 0));
    assert_eq!([metrics.environments_open, metrics.environments_failed, metrics.reopened], [0, 1, 0]);
    assert_eq!(world.engine.survey(ENVIRONMENT, page()).await, None);

    faults.unopenable.store(0, Ordering::SeqCst);
    eventually_async("the environment reopens", async || {
        world.pass(Duration::from_secs(10));
        world.engine.metrics().reopened != 0
    })
    .await;
    let metrics = world.engine.metrics();
    assert_eq!([metrics.environments_open, metrics.environments_failed], [1, 0]);
    faults.commit_panics.store(1, Ordering::SeqCst);
    let lost = world.engine.submit(ENVIRONMENT, send("mail", "lost")).await;
    assert!(matches!(lost, Err(EngineError::Unknown(_))), "{lost:?}");
    assert_eq!(world.engine.metrics().failures.panic, 1);
}

fn page() -> SurveyPage {
    SurveyPage { after: None, most: 10, read_heads: false }
}
