//! A fake for push delivery, which returns preset statistics and records change notifications.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use millpond_push::token::TokenError;
use millpond_rules::id::Uid;
use millpond_runtime::{Engine, EngineSettings};
use millpond_server::{CONNECTIONS, Changed, PushStatistics, Pushes, TargetRefusal, Verified};
use millpond_test_stores::new_store;
use tokio::sync::Semaphore;

use crate::harness::Server;

pub(crate) struct FakePushes {
    /// The environments passed to `changed`, recorded at the start of each call.
    changed: Mutex<Vec<String>>,
    /// Keyed by trigger UID.
    pub(crate) statistics: Mutex<HashMap<String, PushStatistics>>,
    /// Gets a permit when a `changed` call starts.
    pub(crate) began: Semaphore,
    /// Each permit lets one `changed` call complete.
    pub(crate) may_end: Semaphore,
}

impl FakePushes {
    /// Starts a server with a fake whose calls complete immediately.
    pub(crate) async fn serve() -> (Server, Arc<Self>) {
        let pushes = Arc::new(Self {
            changed: Mutex::default(),
            statistics: Mutex::default(),
            began: Semaphore::new(0),
            may_end: Semaphore::new(Semaphore::MAX_PERMITS / 2),
        });
        let engine = Engine::start(EngineSettings::default(), Arc::new(new_store()));
        let own = Arc::clone(&pushes);
        let server = Server::made(engine, CONNECTIONS, |app| app.with_pushes(own)).await;
        (server, pushes)
    }

    /// Returns the environments that changed since the last call.
    pub(crate) fn take_changed(&self) -> Vec<String> {
        std::mem::take(&mut self.changed.lock().expect("no test fails with it"))
    }
}

impl Pushes for FakePushes {
    fn statistics(&self, _environment: &str, trigger: Uid) -> Option<PushStatistics> {
        self.statistics.lock().expect("no test fails with it").get(&trigger.to_string()).cloned()
    }

    fn check_target(&self, target: &str) -> Result<(), TargetRefusal> {
        if target.contains("//10.") {
            return Err(TargetRefusal::NotAllowed("which is not in an allowed network".to_owned()));
        }
        Ok(())
    }

    fn changed<'a>(&'a self, environment: &'a str) -> Changed<'a> {
        Box::pin(async {
            self.changed.lock().expect("no test fails with it").push(environment.to_owned());
            self.began.add_permits(1);
            self.may_end.acquire().await.expect("it is open").forget();
        })
    }

    fn verify<'a>(&'a self, _: &'a str, _: &'a str) -> Verified<'a> {
        Box::pin(std::future::ready(Err(TokenError::Foreign)))
    }
}
