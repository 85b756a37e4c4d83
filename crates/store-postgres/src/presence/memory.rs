//! Remembers the commits that this process saw become durable, to detect a failover or restore that lost
//! them.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use millpond_rules::id::CommitSequence;
use millpond_store::StoreError;

use crate::lineage::Seen;
use crate::row::{self, get, unsigned};
use crate::session::Session;
use crate::text;

/// The last durable commit of each environment that this process has opened.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// The flag is whether the commit is already known to be lost.
    environments: Mutex<HashMap<String, (Seen, bool)>>,
}

impl Memory {
    /// Returns the last durable commit seen for an environment.
    pub(crate) fn of(&self, name: &str) -> Option<Seen> {
        self.lock().get(name).map(|(seen, _)| *seen)
    }

    /// Records that an environment was opened. It replaces any earlier entry, even one with a higher epoch
    /// from before the database was rolled back.
    pub(crate) fn begin(&self, name: &str, seen: Seen) {
        self.lock().insert(name.to_owned(), (seen, false));
    }

    /// Records a durable commit.
    pub(crate) fn note(&self, name: &str, seen: Seen) {
        if let Some((known, _)) = self.lock().get_mut(name).filter(|(known, _)| known.epoch == seen.epoch) {
            *known = seen;
        }
    }

    /// Returns whether the database lacks a durable commit that was not already known to be lost.
    pub(super) fn is_lost(&self, session: &Session) -> Result<bool, StoreError> {
        let before = self.lock().clone();
        let names: Vec<_> = before.keys().map(|name| text::stored(name)).collect();
        let sql = "select e.name, h.epoch, h.commit_seq from environment e cross join lateral (select n.* from head n \
                   where n.environment = e.number order by n.commit_seq desc limit 1) h where e.name = any($1)";
        let mut there = HashMap::new();
        for row in &session.query(sql, &[&names], "checking for lost commits")? {
            let stored = Seen { epoch: get(row, 1)?, commit: CommitSequence(unsigned(row, 2)?) };
            there.insert(String::from(row::text(row, 0)?), stored);
        }
        let is_there = |name: &String, seen: &Seen| {
            there.get(name).is_some_and(|stored| (stored.epoch, stored.commit) >= (seen.epoch, seen.commit))
        };
        let mut is_news = false;
        for (name, (seen, was_known)) in before.iter().filter(|(name, (seen, _))| !is_there(name, seen)) {
            is_news |= !was_known;
            if let Some((_, is_known)) = self.lock().get_mut(name).filter(|(now, _)| now == seen) {
                *is_known = true;
            }
        }
        Ok(is_news)
    }

    /// Forgets the environments that other servers now own, and could delete.
    pub(crate) fn retain(&self, is_owned: impl Fn(&str) -> bool) {
        self.lock().retain(|name, _| is_owned(name));
    }

    pub(crate) fn forget(&self, name: &str) {
        self.lock().remove(name);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, (Seen, bool)>> {
        self.environments.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
