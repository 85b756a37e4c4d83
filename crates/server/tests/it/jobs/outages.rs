//! The grace period of leases after a restart or a stall.

use millpond_runtime::clock::{Clock, Reading};

use super::*;

/// A clock whose jumps the engine takes for a frozen process.
struct Freezing(Arc<ManualClock>);

impl Clock for Freezing {
    fn read(&self) -> Reading {
        self.0.read()
    }

    fn is_real_time(&self) -> bool {
        true
    }
}

impl Jobs {
    async fn with_active_job(spec: Value) -> (Self, Value) {
        let jobs = Self::with(spec).await;
        let id = jobs.send(json!({ "retry_limit": 0 })).await;
        jobs.fetch_as(1, 1, 1).await.ok();
        (jobs, id)
    }

    /// Restarts the server, and waits until it has handled the leases that ended meanwhile.
    async fn after_outage(self, seconds: u64) -> Self {
        let jobs = self.restart(seconds).await;
        jobs.pass(0).await;
        jobs
    }

    async fn state_after(&self, seconds: u64, id: &Value) -> Value {
        self.pass(seconds).await;
        self.get(id).await["state"].clone()
    }
}

#[tokio::test]
async fn after_an_outage_a_worker_gets_one_heartbeat_interval_to_report() {
    // The lease ends during the first outage, and just after the second.
    for outage in [300, 29] {
        let (jobs, id) = Jobs::with_active_job(json!({ "heartbeat": "30s" })).await;
        let jobs = jobs.after_outage(outage).await;
        assert_eq!(jobs.state_after(29, &id).await, "active");
        assert_eq!(jobs.state_after(1, &id).await, "failed");
    }
}

#[tokio::test]
async fn a_job_that_succeeds_during_an_outage_can_be_completed_after_its_expiry() {
    let (jobs, id) = Jobs::with_active_job(json!({ "expire_in": "5s" })).await;
    let jobs = jobs.after_outage(3_600).await;
    assert_eq!(jobs.state_after(9, &id).await, "active");
    assert!(jobs.settle("complete", &id).await);
}

#[tokio::test]
async fn grace_ends_ten_seconds_after_the_expiry_and_a_heartbeat_does_not_shorten_it() {
    let (jobs, id) = Jobs::with_active_job(json!({ "heartbeat": "60s", "expire_in": "100s" })).await;
    let jobs = jobs.after_outage(200).await;
    assert!(jobs.settle("touch", &id).await);
    assert_eq!(jobs.state_after(9, &id).await, "active");
    assert_eq!(jobs.state_after(1, &id).await, "failed");
}

#[tokio::test]
async fn an_outage_longer_than_the_expiry_does_not_turn_a_missed_heartbeat_into_a_timeout() {
    let (jobs, id) =
        Jobs::with_active_job(json!({ "heartbeat": "5s", "expire_in": "100s", "rerun_lost": true })).await;
    let jobs = jobs.after_outage(3_600).await;
    assert_eq!(jobs.state_after(4, &id).await, "active");
    assert_eq!(jobs.state_after(1, &id).await, "created");
}

#[tokio::test]
async fn a_lease_gets_three_grace_periods_between_two_reports() {
    let (mut jobs, id) = Jobs::with_active_job(json!({ "heartbeat": "5s" })).await;
    for outage in 0..6 {
        jobs = jobs.after_outage(20).await;
        assert_eq!(jobs.get(&id).await["state"], "active", "after outage {outage}");
        assert!(outage != 2 || jobs.settle("touch", &id).await);
    }
    assert_eq!(jobs.after_outage(20).await.get(&id).await["state"], "failed");
}

#[tokio::test]
async fn a_job_that_starts_after_the_outage_gets_no_grace() {
    let jobs = Jobs::with(json!({ "expire_in": "2s", "retry_limit": 0 })).await.after_outage(60).await;
    let id = jobs.send(json!({})).await;
    jobs.fetch().await;
    assert_eq!(jobs.state_after(2, &id).await, "failed");
}

#[tokio::test]
async fn an_environment_without_requests_gives_no_grace() {
    let (jobs, id) = Jobs::with_active_job(json!({ "heartbeat": "800s" })).await;
    for _ in 0..7 {
        assert_eq!(jobs.state_after(100, &id).await, "active");
    }
    assert_eq!(jobs.state_after(100, &id).await, "failed");
}

#[tokio::test]
async fn a_frozen_server_gives_grace_when_it_thaws() {
    let (store, clock) = (new_store(), Arc::<ManualClock>::default());
    let freezing = Arc::new(Freezing(clock.clone()));
    let engine = Engine::start_with_clock(EngineSettings::default(), Arc::new(store.clone()), freezing);
    let jobs = Jobs { server: Server::over(engine).await, clock, store };
    jobs.create("q", json!({ "heartbeat": "5s", "retry_limit": 0 })).await;
    let id = jobs.send(json!({})).await;
    jobs.fetch().await;
    // It thaws just as the lease ends.
    assert_eq!(jobs.state_after(5, &id).await, "active");
    assert!(jobs.settle("touch", &id).await);
    assert_eq!(jobs.state_after(300, &id).await, "active");
}
