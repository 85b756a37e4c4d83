//! Finds the job that now does the work of one that was redriven, debounced, superseded or deduplicated.
//!
//! It follows a chain of [`Link`]s. One poll follows a bounded number, and then stores a shortcut for the next.

use super::link::Link;
use crate::apply::RuleResult;
use crate::job::limits::SUCCESSORS_MAX;
use crate::job::transaction::{Job, Transaction};
use crate::job::{JobId, JobIdentity};

/// Where a viewer's ID leads.
pub(super) enum Destination {
    /// The chain is too long for one poll. The next continues from where this one stopped.
    Distant,
    Job(Box<Job>),
    /// The job or one of its successors does not exist. A replaced job's own cancellation is never the result.
    Missing,
}

impl Transaction<'_> {
    pub(super) fn last_successor(&mut self, name: &str, id: JobId) -> RuleResult<Destination> {
        let Some(mut link) = self.first_link(name, id)? else { return Ok(Destination::Missing) };
        // A link points only within its queue, so a shortcut starts at the first link since the chain last changed queues.
        let mut shortcut_start = link.clone();
        let mut hops = 0;
        while let Some((queue, next)) = link.next().filter(|(queue, _)| self.core.reaches(queue.queue)) {
            if shortcut_start.next().is_some_and(|(earlier, _)| earlier.queue != queue.queue) {
                shortcut_start = link.clone();
            }
            let saves_hops = shortcut_start.next().is_some_and(|(_, target)| target != next);
            if hops >= SUCCESSORS_MAX && saves_hops {
                self.store_shortcut(&shortcut_start, next)?;
                return Ok(Destination::Distant);
            }
            // Only a chain that changes its queue at every link gets this far.
            if hops == 2 * SUCCESSORS_MAX {
                return Ok(Destination::Missing);
            }
            let Some(found) = self.link_of(queue, next)? else { return Ok(Destination::Missing) };
            link = found;
            hops += 1;
        }
        Ok(match link {
            Link::Job(job) if self.core.reaches(job.queue.queue) => Destination::Job(job),
            _ => Destination::Missing,
        })
    }

    /// Points a link at a later job of its chain.
    fn store_shortcut(&mut self, link: &Link, target: JobIdentity) -> RuleResult<()> {
        match link {
            Link::Forward { queue, from, .. } => self.forward(queue.queue, *from, target),
            Link::Job(job) => {
                let mut shortened = Job::clone(job);
                shortened.edit().gave_way_to = Some(Box::new(target));
                self.replace(job, &shortened)
            }
        }
    }
}
