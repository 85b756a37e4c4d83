//! The shop's editor, who adds a product every few minutes and then approves the previous one.

use millpond_client::jobs::new_job_id;
use serde_json::json;

use super::api::Api;
use super::tasks::{self, APPROVAL, ROOT, Story};

const MINUTES_PER_PRODUCT: f64 = 4.0;

#[derive(Default)]
pub(super) struct Editor {
    added: u64,
    /// The job that the editor approves next.
    in_review: Option<String>,
    /// The first job of each story.
    examples: Vec<(Story, String)>,
}

impl Editor {
    pub(super) fn example(&self, wanted: Story) -> Option<&str> {
        self.examples.iter().find(|(story, _)| *story == wanted).map(|(_, id)| id.as_str())
    }

    /// Does what is due this many minutes after the start.
    pub(super) async fn work(&mut self, api: &Api, minutes: f64) -> anyhow::Result<()> {
        if minutes < self.added as f64 * MINUTES_PER_PRODUCT {
            return Ok(());
        }
        if let Some(id) = self.in_review.take() {
            let signal = json!({ "name": APPROVAL, "data": { "by": "grace" } });
            api.post(&format!("jobQueues/{ROOT}/jobs/{id}:signal"), signal).await?;
        }
        let id = new_job_id();
        let story = Story::of(self.added);
        let job = json!({ "id": id, "data": tasks::product(self.added) });
        self.added += 1;
        self.in_review = (story == Story::Published).then(|| id.clone());
        if self.example(story).is_none() {
            self.examples.push((story, id));
        }
        api.post(&format!("jobQueues/{ROOT}:send"), json!({ "jobs": [job] })).await.map(drop)
    }
}
