//! Runs the sample workload in rounds: run tasks, wait, send, lease, then settle in several steps.
//!
//! A round covers a minute while the clock catches up, and a few seconds after that. The rates are the same.

use std::time::Duration;

use futures_util::future::join_all;
use http::Method;
use millpond_runtime::Engine;
use serde_json::json;

use super::api::Api;
use super::clock::DemoClock;
use super::editor::Editor;
use super::encoder::Encoder;
use super::stream::{Producer, Worker};
use super::task_worker::TaskWorker;
use super::{endpoint, shop};
use crate::serve::Listening;

/// The interval at which the server samples statistics.
const PAST_ROUND: Duration = Duration::from_secs(60);
const LIVE_ROUND: Duration = Duration::from_secs(3);
/// The longest pause before workers lease, and before each step in which they settle.
const PAUSES_MILLIS: [u64; 5] = [400, 60, 200, 600, 1_200];
/// The longest step of a task.
const TASK_STEP_MILLIS: u64 = 500;

pub(super) struct Workload<'a> {
    api: Api,
    engine: &'a Engine,
    clock: &'a DemoClock,
    producers: Vec<Producer>,
    workers: Vec<Worker>,
    encoder: Encoder,
    editor: Editor,
    tasks: TaskWorker,
    /// The time that the rounds have covered.
    minutes: f64,
    /// Seeded, so that every demo has nearly the same history.
    random: fastrand::Rng,
}

impl<'a> Workload<'a> {
    pub(super) async fn create(server: &'a Listening, clock: &'a DemoClock) -> anyhow::Result<Self> {
        let api = Api::new(&server.url);
        let target = endpoint::start(api.clone()).await?;
        for (path, body) in shop::queues().into_iter().chain(shop::topics(&target)).chain(shop::jobs()) {
            api.post(path, body).await?;
        }
        let limit = json!({ "spec": { "concurrency_max": 10 } });
        api.call(Method::PATCH, "/v1/queues/ai-summaries", Some(limit)).await?;
        Ok(Self {
            api,
            engine: &server.engine,
            clock,
            producers: shop::producers(),
            workers: shop::workers(),
            encoder: Encoder::new(),
            editor: Editor::default(),
            tasks: TaskWorker::new(),
            minutes: 0.0,
            random: fastrand::Rng::with_seed(1),
        })
    }

    pub(super) fn editor(&self) -> &Editor {
        &self.editor
    }

    /// Works until the clock has reached the present.
    pub(super) async fn catch_up(&mut self) -> anyhow::Result<()> {
        while self.clock.is_behind() {
            self.round(PAST_ROUND).await?;
        }
        Ok(())
    }

    /// Works forever. Requests may fail, because the user can delete or change any resource.
    pub(super) async fn run(&mut self) {
        loop {
            let _ = self.round(LIVE_ROUND).await;
        }
    }

    /// Completes the round whatever fails, and returns the first error.
    async fn round(&mut self, length: Duration) -> anyhow::Result<()> {
        let Self { api, engine, clock, producers, workers, random, .. } = self;
        let [before_lease, steps @ ..] =
            PAUSES_MILLIS.map(|most| Duration::from_millis(random.u64(most / 2..=most)));
        let mut idle = length - before_lease - steps.iter().sum::<Duration>();
        let mut results = vec![self.editor.work(api, self.minutes).await];
        self.tasks.poll();
        while self.tasks.is_busy() && !idle.is_zero() {
            let step = idle.min(Duration::from_millis(random.u64(TASK_STEP_MILLIS / 5..=TASK_STEP_MILLIS)));
            idle -= step;
            clock.pass(engine, step).await;
            results.push(self.tasks.work(api, step).await);
        }
        clock.pass(engine, idle).await;
        if clock.is_behind() {
            // Waits for the retries, expiries and schedules that the jump made due.
            results.push(api.post("jobs:supervise", json!({})).await.map(drop));
        }
        let minutes = length.as_secs_f64() / 60.0;
        self.minutes += minutes;
        let load = 1.0 + 0.45 * (self.minutes / 3.0).sin();
        let sends =
            producers.iter_mut().map(|own| own.send(api, minutes * load * (0.8 + 0.4 * random.f64())));
        results.extend(join_all(sends).await);
        clock.pass(engine, before_lease).await;
        results.extend(join_all(workers.iter_mut().map(|worker| worker.lease(api, minutes))).await);
        results.push(self.encoder.work(api, minutes).await);
        for (step, pause) in steps.into_iter().enumerate() {
            clock.pass(engine, pause).await;
            results.push(self.tasks.work(api, pause).await);
            results.extend(join_all(workers.iter_mut().map(|worker| worker.finish(api, step))).await);
        }
        results.into_iter().collect()
    }
}
