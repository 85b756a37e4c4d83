//! Remembers what running workers declare, even if another declaration has replaced it or its queue has been deleted.
//! It is kept in memory only, and renewals rebuild it after a restart.

use std::collections::BTreeMap;

use super::renewal::Declarer;
use super::{DeclareMode, QueueDeclaration};
use crate::state::Core;
use crate::time::Timestamp;

/// The most releases and applications that are remembered for one queue or limit.
pub(super) const RELEASES_MAX: usize = 8;

/// The distinct declarations of each queue, the last applied first, each with its last declarer.
#[derive(Debug, Default)]
pub(crate) struct Standing(BTreeMap<Box<str>, Vec<(QueueDeclaration, Declarer)>>);

impl Standing {
    pub(super) fn of(&self, queue: &str) -> impl Iterator<Item = &(QueueDeclaration, Declarer)> {
        self.0.get(queue).into_iter().flatten()
    }
}

impl Core {
    pub(super) fn record_standing(&mut self, wanted: &QueueDeclaration, mode: DeclareMode, caller: Declarer) {
        let is_known =
            self.number_of(&wanted.queue).is_some() || self.jobs.standing.0.contains_key(&wanted.queue);
        if caller.worker.is_none() || !is_known {
            return;
        }
        let mut all = self.jobs.standing.0.remove(&wanted.queue).unwrap_or_default();
        all.retain(|(declared, last)| {
            (declared == wanted || last.worker != caller.worker) && self.still_stands(*last, caller.at)
        });
        let position = all.iter().position(|(declared, _)| declared == wanted);
        let declaration = position.map_or_else(|| wanted.clone(), |position| all.remove(position).0);
        let position = if mode == DeclareMode::Apply { 0 } else { position.unwrap_or(all.len()) };
        all.insert(position, (declaration, caller));
        all.truncate(RELEASES_MAX);
        self.jobs.standing.0.insert(wanted.queue.clone(), all);
    }

    /// Returns whether a release with these options is already running, so that they are no change by a deploy.
    pub(super) fn is_running(&self, wanted: &QueueDeclaration, now: Timestamp) -> bool {
        let mut all = self.jobs.standing.of(&wanted.queue);
        all.any(|(declared, last)| declared.options == wanted.options && self.still_stands(*last, now))
    }

    /// Forgets the queues whose workers are gone, so that the names of deleted queues do not accumulate.
    pub(in crate::job) fn prune_standing(&mut self) {
        let mut standing = std::mem::take(&mut self.jobs.standing);
        standing
            .0
            .retain(|_, all| all.iter().any(|(_, last)| self.still_stands(*last, self.environment.stamp)));
        self.jobs.standing = standing;
    }

    /// A worker that has only just left may be restarting.
    pub(super) fn still_stands(&self, declarer: Declarer, now: Timestamp) -> bool {
        declarer.is_recent(now) || self.is_declarer_alive(declarer, now)
    }
}
