//! A worker whose jobs take minutes, and report their progress and logs.

use serde_json::{Value, json};

use super::api::Api;
use super::process::Process;

const SLOTS: u64 = 3;
const FRAMES_PER_MINUTE: f64 = 1_200.0;

pub(super) struct Encoder {
    process: Process,
    /// Each active job, and the frames that are done.
    running: Vec<(Value, u64)>,
}

impl Encoder {
    pub(super) fn new() -> Self {
        Self { process: Process::new(), running: Vec::new() }
    }

    /// Fills its free slots, and works for this many minutes.
    pub(super) async fn work(&mut self, api: &Api, minutes: f64) -> anyhow::Result<()> {
        let fetched = self.process.fetch(api, "videos", SLOTS, SLOTS - self.running.len() as u64).await?;
        self.running.extend(fetched.as_array().into_iter().flatten().map(|job| (job.clone(), 0)));
        for (job, before) in std::mem::take(&mut self.running) {
            let total = job["data"]["frames"].as_u64().unwrap_or(1);
            let done = total.min(before + (minutes * FRAMES_PER_MINUTE) as u64);
            let lease = json!({ "id": job["id"], "lease_generation": job["lease_generation"] });
            let mut report = lease.clone();
            report["progress"] = json!({ "done": done, "total": total });
            report["logs"] = json!([format!("encoded frames {before} to {done}")]);
            let is_held = api.post("jobQueues/videos:report", report).await?["ids"] != json!([]);
            if done == total {
                api.post(
                    "jobQueues/videos:complete",
                    json!({ "jobs": [lease], "output": { "frames": total } }),
                )
                .await?;
            } else if is_held {
                self.running.push((job, done));
            }
        }
        Ok(())
    }
}
