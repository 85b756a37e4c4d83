//! Remembers the worker that last declared each stored value, so that another's renewal leaves it alone while that
//! worker lives. Like the roster it is kept in memory only, and so a renewal costs no write.

use std::collections::BTreeMap;

use crate::id::QueueNumber;
use crate::job::limits::DECLARER_ALIVE_FOR;
use crate::job::worker::WorkerId;
use crate::state::Core;
use crate::time::Timestamp;

/// The name of the part that is a queue's own options. The other parts are its tasks, whose names are not empty.
pub(super) const OPTIONS: &str = "";

#[derive(Clone, Copy, Debug)]
pub(super) struct Declarer {
    pub(super) worker: Option<WorkerId>,
    pub(super) at: Timestamp,
}

impl Declarer {
    pub(super) fn is_recent(self, now: Timestamp) -> bool {
        now.since(self.at) < DECLARER_ALIVE_FOR
    }
}

#[derive(Debug, Default)]
pub(crate) struct Declarers(BTreeMap<QueueNumber, BTreeMap<Box<str>, Declarer>>);

impl Declarers {
    pub(super) fn get(&self, queue: QueueNumber, part: &str) -> Option<Declarer> {
        self.0.get(&queue)?.get(part).copied()
    }

    /// Records the declarer of some parts, and forgets the tasks that are no longer stored.
    pub(super) fn record(
        &mut self,
        queue: QueueNumber,
        parts: &[&str],
        declarer: Declarer,
        is_stored: impl Fn(&str) -> bool,
    ) {
        let known = self.0.entry(queue).or_default();
        known.extend(parts.iter().map(|part| ((*part).into(), declarer)));
        known.retain(|part, _| &**part == OPTIONS || is_stored(part));
    }

    pub(crate) fn forget(&mut self, queue: QueueNumber) {
        self.0.remove(&queue);
    }
}

impl Core {
    /// Returns whether a worker other than the caller may still stand by a part. After a restart, the declarer of a stored
    /// one gets time to renew it.
    pub(super) fn is_upheld(
        &self,
        queue: QueueNumber,
        part: &str,
        is_stored: bool,
        caller: Declarer,
    ) -> bool {
        self.upholds(self.jobs.declarers.get(queue, part), is_stored, caller)
    }

    /// The same, given the last declarer if that is known.
    pub(super) fn upholds(&self, last: Option<Declarer>, is_stored: bool, caller: Declarer) -> bool {
        let Some(last) = last else {
            return is_stored && caller.at.since(self.jobs.resumed_at) < DECLARER_ALIVE_FOR;
        };
        last.worker != caller.worker && self.is_declarer_alive(last, caller.at)
    }

    pub(super) fn is_declarer_alive(&self, last: Declarer, now: Timestamp) -> bool {
        let Some(worker) = last.worker else { return false };
        match self.jobs.roster.get(worker) {
            // It has left, unless it has declared since.
            Some(member) if member.entries.is_empty() => member.seen_at < last.at && last.is_recent(now),
            Some(member) if last.at < member.missing_at => now < member.missing_at,
            _ => last.is_recent(now),
        }
    }
}
