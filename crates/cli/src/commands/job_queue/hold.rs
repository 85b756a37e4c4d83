//! `millpond job-queue hold`, and what it shares with `limit hold`. Both print the hold that is in effect, which can be
//! longer than the one requested.

use std::time::{Duration, SystemTime};

use clap::Args;
use millpond_client::jobs::{self, HeldGroup, HoldScope};

use crate::commands::Common;
use crate::commands::job::failure::failed;
use crate::exit::{Exit, Outcome};
use crate::output::{safe, when};
use crate::value;

/// The number of held groups from which the server's list may be incomplete.
const GROUPS_LISTED_MAX: usize = 100;

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct End {
    /// Start no jobs for this long, up to 14 days
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    delay: Option<Duration>,

    /// Start no jobs before this time, such as 2026-10-07T12:30:00Z
    #[arg(long, value_name = "TIME", value_parser = value::time)]
    until: Option<SystemTime>,

    /// End the current hold
    #[arg(long)]
    clear: bool,
}

impl End {
    pub(crate) fn hold(&self) -> Option<jobs::Hold> {
        self.delay.map(jobs::Hold::For).or(self.until.map(jobs::Hold::Until))
    }

    pub(crate) fn verb(&self) -> &'static str {
        if self.clear { "clear the hold of" } else { "hold" }
    }

    /// Like [`summary`], for a group of `owner`, which is a queue or a limit.
    pub(crate) fn group_summary(&self, group: &str, owner: &str, held: &[HeldGroup]) -> String {
        let subject = format!("group {} of {owner}", safe(group));
        match held.iter().find(|own| own.id == group) {
            None if !self.clear && held.len() >= GROUPS_LISTED_MAX => format!("{subject} is held"),
            own => summary(&subject, own.map(|own| own.until)),
        }
    }
}

/// Says whether `subject` is held.
pub(crate) fn summary(subject: &str, until: Option<SystemTime>) -> String {
    match until {
        Some(until) => format!("{subject} is held until {}", when(until)),
        None => format!("{subject} is not held"),
    }
}

/// Returns a held group as a field of `show`.
pub(crate) fn group_field<'a>(group: &HeldGroup) -> (&'a str, String) {
    ("held group", format!("{} until {}", group.id, when(group.until)))
}

#[derive(Debug, Args)]
pub(crate) struct Hold {
    /// ID or full name of the job queue
    queue: String,

    #[command(flatten)]
    end: End,

    /// Hold only this group; if the queue's named limit is per group, in all queues that use it
    #[arg(long, value_name = "GROUP")]
    group: Option<String>,

    /// Hold all queues that use this queue's named limit
    #[arg(long, conflicts_with = "group")]
    limit: bool,

    #[command(flatten)]
    common: Common,
}

impl Hold {
    pub(super) async fn run(&self) -> Outcome {
        let scope = match &self.group {
            Some(group) => HoldScope::Group(group),
            None if self.limit => HoldScope::Limit,
            None => HoldScope::Queue,
        };
        let queue = self.common.client()?.jobs().set_hold(&self.queue, scope, self.end.hold()).await;
        let queue = queue
            .map_err(|error| failed(&format!("{} job queue {}", self.end.verb(), self.queue), &error))?;
        let subject = format!("job queue {}", queue.id);
        self.common.format.show(&queue, || match scope {
            HoldScope::Group(group) => self.end.group_summary(group, &subject, &queue.status.held_groups),
            HoldScope::Limit => summary(&format!("the limit of {subject}"), queue.status.limit_held_until),
            _ => summary(&subject, queue.status.held_until),
        })?;
        Ok(Exit::Done)
    }
}
