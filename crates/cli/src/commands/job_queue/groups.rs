//! `millpond job-queue groups`.

use std::time::Duration;

use clap::Args;

use crate::commands::job::failure::failed;
use crate::commands::{Common, first_pages};
use crate::exit::{Exit, Outcome};
use crate::output::{Table, duration, notice};

#[derive(Debug, Args)]
pub(crate) struct Groups {
    /// ID or full name of the job queue
    queue: String,

    /// Maximum number of groups to list
    #[arg(long, default_value_t = 100, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    max: u32,

    #[command(flatten)]
    common: Common,
}

impl Groups {
    pub(super) async fn run(&self) -> Outcome {
        let (jobs, mut is_truncated) = (self.common.client()?.jobs(), false);
        let listed = first_pages(self.max, async |size, token| {
            let page = jobs.list_groups(&self.queue, size, token).await?;
            is_truncated |= page.truncated;
            Ok((page.groups, page.next_page_token))
        });
        let (groups, more) =
            listed.await.map_err(|error| failed(&format!("list groups of {}", self.queue), &error))?;
        let mut table = Table::new(&["GROUP", "QUEUED", "READY", "ACTIVE", "OLDEST WAIT"]);
        for group in &groups {
            let wait = group.ready_oldest_seconds.map(|seconds| Duration::from_secs(seconds as u64));
            table.row([
                group.id.clone(),
                group.queued_count.to_string(),
                group.ready_count.to_string(),
                group.active_count.to_string(),
                wait.map(duration).unwrap_or_default(),
            ]);
        }
        self.common.format.list(
            &groups,
            &table,
            &format!("no group has queued or active jobs in {}", self.queue),
        )?;
        if more {
            notice("more groups may exist; raise --max COUNT");
        }
        if is_truncated {
            notice("the queue has too many groups to compare them all; others may have a larger backlog");
        }
        Ok(Exit::Done)
    }
}
