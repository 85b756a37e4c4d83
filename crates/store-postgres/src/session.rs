//! A blocking connection, used by one thread at a time. The async driver runs only while a caller awaits a
//! result.

use std::collections::HashMap;
use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{poll_fn, try_join_all};
use millpond_store::{StoreCause, StoreError, StoreErrorKind};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_postgres::error::Severity;
use tokio_postgres::types::ToSql;
use tokio_postgres::{AsyncMessage, Client, Error, Row, Statement, ToStatement};

use crate::connection::Target;
use crate::error::{before_commit, log_lost_connection};
use crate::pool::Permit;
use crate::settings::PostgresSettings;

/// The parameters of a statement.
pub(crate) type Values<'a> = &'a [&'a (dyn ToSql + Sync)];

/// Asynchronous messages received on a connection.
#[derive(Debug, Default)]
pub(crate) struct AsyncMessages {
    /// Whether PostgreSQL warned that a commit may not have reached its synchronous standbys.
    warned: AtomicBool,
    /// Woken by a notification, and by the end of the connection.
    notified: Notify,
}

/// One connection, with the statements that it has prepared.
pub(crate) struct Session {
    /// Declared before the runtime, so that it is dropped first. Dropping it closes the connection.
    client: Client,
    statements: HashMap<&'static str, Statement>,
    async_messages: Arc<AsyncMessages>,
    answer_timeout: Duration,
    /// `None` only while the session is being dropped.
    runtime: Option<Runtime>,
    /// Its share of a pool's limit. Declared last, so that the connection closes before another can open.
    pub(crate) permit: Option<Permit>,
}

impl Drop for Session {
    fn drop(&mut self) {
        // The shutdown must not block, because this may be a worker thread of another runtime.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Session").finish_non_exhaustive()
    }
}

impl Session {
    /// Connects without changing a setting. The caller applies [`preparation`].
    pub(crate) fn connect(target: &Target, settings: &PostgresSettings) -> Result<Self, StoreError> {
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| {
            StoreError::new(StoreErrorKind::Unavailable, "starting a connection").with_source(error)
        })?;
        let async_messages = Arc::new(AsyncMessages::default());
        let client = match block_on(&runtime, connect(target, settings, &async_messages)) {
            Ok(client) => client,
            Err(error) => {
                // Dropping a runtime panics inside another runtime, which is where a starting server calls this.
                runtime.shutdown_background();
                return Err(error);
            }
        };
        let (statements, runtime) = (HashMap::new(), Some(runtime));
        let answer_timeout = settings.answer_timeout;
        Ok(Self { client, statements, async_messages, answer_timeout, runtime, permit: None })
    }

    pub(crate) fn set_timeout(&mut self, answer_timeout: Duration) {
        self.answer_timeout = answer_timeout;
    }

    /// Runs statements that return no rows.
    pub(crate) fn batch(&self, sql: &str, context: &'static str) -> Result<(), StoreError> {
        self.wait(self.client.batch_execute(sql), context)
    }

    /// Runs one statement, given as text.
    pub(crate) fn query<T: ?Sized + ToStatement + Sync>(
        &self,
        sql: &T,
        values: Values<'_>,
        context: &'static str,
    ) -> Result<Vec<Row>, StoreError> {
        self.wait(self.client.query(sql, values), context)
    }

    /// Runs a statement that is repeated, and prepares it the first time. [`Session::query`] would take three round
    /// trips and receive a description of the result each time.
    pub(crate) fn query_prepared(
        &mut self,
        sql: &'static str,
        values: Values<'_>,
        context: &'static str,
    ) -> Result<Vec<Row>, StoreError> {
        if !self.statements.contains_key(sql) {
            let statement = self.wait(self.client.prepare(sql), context)?;
            self.statements.insert(sql, statement);
        }
        self.query(self.statement(sql)?, values, context)
    }

    /// Waits for a result from the database, with a timeout.
    pub(crate) fn wait<T: Send>(
        &self,
        work: impl Future<Output = Result<T, Error>> + Send,
        context: &'static str,
    ) -> Result<T, StoreError> {
        match self.run(work) {
            Some(result) => result.map_err(before_commit(context)),
            None => Err(StoreError::new(StoreErrorKind::Unavailable, format!("{context}: no response"))
                .with_cause(StoreCause::Unreachable)),
        }
    }

    /// Waits for a result from the database. Returns `None` on a timeout, after which the connection is unusable.
    pub(crate) fn run<T: Send>(&self, work: impl Future<Output = T> + Send) -> Option<T> {
        let runtime = self.runtime.as_ref()?;
        block_on(runtime, async { timeout(self.answer_timeout, work).await }).ok()
    }

    /// Prepares the statements that are not prepared yet, in one pipeline.
    pub(crate) fn prepare(&mut self, texts: &[&'static str]) -> Result<(), StoreError> {
        let mut missing: Vec<_> =
            texts.iter().copied().filter(|text| !self.statements.contains_key(text)).collect();
        missing.dedup();
        if missing.is_empty() {
            return Ok(());
        }
        let work = try_join_all(missing.iter().map(|text| self.client.prepare(text)));
        let prepared = self.wait(work, "preparing statements")?;
        self.statements.extend(missing.into_iter().zip(prepared));
        Ok(())
    }

    /// Returns a statement that [`Session::prepare`] has prepared.
    pub(crate) fn statement(&self, text: &str) -> Result<&Statement, StoreError> {
        let missing = || StoreError::new(StoreErrorKind::Corrupt, "a statement was not prepared");
        self.statements.get(text).ok_or_else(missing)
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns whether a commit has skipped its wait for synchronous standbys since the last call.
    pub(crate) fn take_warning(&self) -> bool {
        self.async_messages.warned.swap(false, Ordering::Relaxed)
    }

    /// Returns whether the connection is known to be closed.
    pub(crate) fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Waits up to `most` for a notification, unless one has arrived since the last call.
    pub(crate) fn await_notification(&self, most: Duration) {
        // The caller polls after a notification and after a timeout alike.
        if let Some(runtime) = &self.runtime {
            let _: Result<(), _> =
                block_on(runtime, async { timeout(most, self.async_messages.notified.notified()).await });
        }
    }
}

/// Runs `work` to its end. Its type is erased, so that the scheduler is compiled once and not for each query.
fn block_on<T: Send>(runtime: &Runtime, work: impl Future<Output = T> + Send) -> T {
    let mut output = None;
    block_on_erased(runtime, pin!(async { output = Some(work.await) }));
    output.expect("the future has completed")
}

/// Blocks on this thread or, if it belongs to another runtime, on a new one.
fn block_on_erased(runtime: &Runtime, work: Pin<&mut (dyn Future<Output = ()> + Send)>) {
    if Handle::try_current().is_err() || millpond_store::blocking::is_allowed() {
        return runtime.block_on(work);
    }
    if let Err(panic) = std::thread::scope(|scope| scope.spawn(|| runtime.block_on(work)).join()) {
        std::panic::resume_unwind(panic);
    }
}

async fn connect(
    target: &Target,
    settings: &PostgresSettings,
    async_messages: &Arc<AsyncMessages>,
) -> Result<Client, StoreError> {
    let (client, mut connection) = target.connect(settings.connect_timeout).await?;
    let async_messages = Arc::clone(async_messages);
    let drive = async move {
        while let Some(message) = poll_fn(|context| connection.poll_message(context)).await {
            let Ok(message) = message.map_err(log_lost_connection) else { break };
            match message {
                AsyncMessage::Notification(_) => async_messages.notified.notify_one(),
                AsyncMessage::Notice(notice) if notice.parsed_severity() == Some(Severity::Warning) => {
                    tracing::warn!(message = notice.message(), "database warning");
                    // Other warnings, such as those about transaction ID wraparound, do not concern the commit.
                    if notice.routine() == Some("SyncRepWaitForLSN") {
                        async_messages.warned.store(true, Ordering::Relaxed);
                    }
                }
                // Migrations report their progress at this level. It explains a pause, so it is logged by default.
                AsyncMessage::Notice(notice) if notice.parsed_severity() == Some(Severity::Info) => {
                    tracing::warn!("{}", notice.message());
                }
                _ => {}
            }
        }
        async_messages.notified.notify_one();
    };
    tokio::spawn(drive);
    Ok(client)
}

/// Returns the settings that every connection relies on. They force index scans, so that a table's actual or
/// estimated size cannot turn bounded work into a full scan. Where settings cannot force a plan, the
/// statement's form does (`keyed.rs`). A statement's keys are distinct, so memoizing their lookups would only cost time.
/// Settings that PostgreSQL 12 lacks are set only where they exist, so that it and 13 reach the version check.
pub(crate) fn preparation(schema: &str) -> String {
    let schema = quoted(schema);
    format!(
        "set search_path = {schema}, pg_temp; set default_transaction_isolation = 'read committed'; \
         set lock_timeout = '10s'; set idle_in_transaction_session_timeout = '30s'; set statement_timeout = 0; \
         set plan_cache_mode = force_generic_plan; set enable_seqscan = off; set enable_bitmapscan = off; \
         set enable_hashjoin = off; set enable_mergejoin = off; set enable_sort = off; \
         set jit = off; set client_min_messages = warning; \
         select set_config('synchronous_commit', 'on', false) where current_setting('synchronous_commit') = 'off'; \
         select set_config(name, '0', false) from unnest(array[ \
         'enable_incremental_sort', 'enable_memoize', 'idle_session_timeout', 'transaction_timeout']) name \
         where current_setting(name, true) is not null"
    )
}

/// Quotes an SQL identifier.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
