//! A snapshot of the servers, and the division of environments among them.
//!
//! An environment belongs to the server with the highest hash of its URL and the environment's name (rendezvous
//! hashing). Every server computes the same owner from memory, and a change of one server moves only that server's
//! share.

use std::cmp::Reverse;
use std::sync::{PoisonError, RwLock, RwLockReadGuard};
use std::time::{Duration, Instant};

use millpond_rules::mix;
use millpond_store::ServerEntry;

use crate::presence::{HELD_FOR, ServerRow};

/// The latest [`Roster`].
#[derive(Debug, Default)]
pub(crate) struct SharedRoster(RwLock<Roster>);

impl SharedRoster {
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Roster> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn replace(&self, roster: Roster) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = roster;
    }
}

#[derive(Debug, Default)]
pub(crate) struct Roster {
    /// The servers with shared leases, oldest first.
    pub(super) peers: Vec<Peer>,
    /// The process that holds an exclusive lease.
    pub(super) exclusive: Option<ServerRow>,
    /// This server's term, once every other server has yielded to it.
    pub(super) settled: Option<i64>,
    /// Counts the changes of `peers`.
    pub(super) changes: u64,
    changed_at: Option<Instant>,
    /// When the rows were requested.
    read_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) struct Peer {
    pub(super) row: ServerRow,
    pub(super) url: String,
    /// Its row has been seen to change. A copy of a database lists the servers of the original, which must not get
    /// its requests.
    pub(super) is_confirmed: bool,
    seed: u64,
}

impl Roster {
    /// Returns the roster that follows this one.
    pub(super) fn next(&self, rows: Vec<ServerRow>, own_id: &str, read_at: Instant) -> Self {
        let mut next = Self { read_at: Some(read_at), ..Self::default() };
        let own_term = rows.iter().find(|row| row.id == own_id).map(|own| own.term);
        for row in rows.into_iter().filter(|row| !row.has_ended) {
            let has_changed = |before: &Peer| before.is_confirmed || before.row.seen_at_ms != row.seen_at_ms;
            let is_confirmed = self.find(&row.id).map_or(self.read_at.is_some(), has_changed)
                || own_term.is_some_and(|term| row.yielded_to.contains(&term));
            match row.url.clone() {
                Some(url) => next.peers.push(Peer { seed: hash(&url), url, is_confirmed, row }),
                None => next.exclusive = Some(row),
            }
        }
        next.changes = self.changes + u64::from(next.terms() != self.terms());
        next.changed_at = if next.changes == self.changes { self.changed_at } else { Some(read_at) };
        // It stays settled when another server joins, since that one waits in turn.
        let is_settled = |own: &&Peer| self.settled == Some(own.row.term) || next.all_yielded_to(own);
        next.settled = next.find(own_id).filter(is_settled).map(|own| own.row.term);
        next
    }

    /// Returns whether the environment belongs to the server that is in `term`, and that server is this one.
    pub(crate) fn grants(&self, environment: &str, term: i64) -> bool {
        self.settled == Some(term) && self.owner(environment).is_some_and(|owner| owner.row.term == term)
    }

    pub(crate) fn has_peers(&self) -> bool {
        self.peers.len() > 1
    }

    /// Of two servers with one URL, the older wins.
    pub(super) fn owner(&self, environment: &str) -> Option<&Peer> {
        if let [only] = &self.peers[..] {
            return Some(only);
        }
        let name = hash(environment);
        self.peers.iter().min_by_key(|peer| Reverse(mix(peer.seed ^ name)))
    }

    pub(super) fn find(&self, id: &str) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.row.id == id)
    }

    pub(super) fn terms(&self) -> Vec<i64> {
        self.peers.iter().map(|peer| peer.row.term).collect()
    }

    pub(super) fn has_changed_within(&self, time: Duration) -> bool {
        self.changed_at.is_some_and(|changed_at| changed_at.elapsed() < time)
    }

    pub(super) fn is_current(&self) -> bool {
        self.read_at.is_some_and(|read_at| read_at.elapsed() < HELD_FOR)
    }

    pub(super) fn entries(&self) -> Vec<ServerEntry> {
        let entry = |(index, Peer { row, url, .. }): (usize, &Peer)| ServerEntry {
            id: row.id.clone(),
            name: row.name.clone(),
            url: url.clone(),
            version: row.version.clone(),
            is_joining: self.peers.iter().take(index).any(|older| !older.row.yielded_to.contains(&row.term)),
            is_forwarding: false,
            is_overdue: row.is_overdue || !self.is_current(),
            open_environments: row.open_environments.unsigned_abs(),
            started_at_ms: row.started_at_ms,
            seen_at_ms: row.seen_at_ms,
        };
        self.peers.iter().enumerate().map(entry).collect()
    }

    fn all_yielded_to(&self, Peer { row: own, .. }: &Peer) -> bool {
        self.peers.iter().all(|Peer { row, .. }| row.id == own.id || row.yielded_to.contains(&own.term))
    }
}

/// Servers of different versions must agree on the owners, so a change here or in [`mix`] needs a migration, which
/// keeps the versions apart.
fn hash(text: &str) -> u64 {
    text.bytes().fold(0, |hash, byte| mix(hash ^ u64::from(byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(term: i64, yielded_to: &[i64]) -> ServerRow {
        let url = Some(format!("http://10.0.0.{term}:8400"));
        ServerRow { id: term.to_string(), url, term, yielded_to: yielded_to.to_vec(), ..ServerRow::default() }
    }

    fn owners(terms: &[i64], count: usize) -> Vec<i64> {
        let roster =
            Roster::default().next(terms.iter().map(|term| row(*term, &[])).collect(), "", Instant::now());
        let owner =
            |number| roster.owner(&format!("orgs/o/projects/p/envs/e{number}")).expect("a server").row.term;
        (0..count).map(owner).collect()
    }

    #[test]
    fn environments_spread_evenly_and_move_only_to_a_new_server() {
        let (three, four) = (owners(&[1, 2, 3], 12_000), owners(&[4, 3, 2, 1], 12_000));
        assert!(three.iter().zip(&four).all(|(before, after)| before == after || *after == 4));
        for term in 1..=4 {
            let share = four.iter().filter(|owner| **owner == term).count();
            assert!((2_800..3_200).contains(&share), "{share}");
        }
    }

    #[test]
    fn the_division_is_the_same_in_every_version() {
        assert_eq!(owners(&[1, 2, 3], 12), [2, 3, 3, 1, 3, 2, 1, 2, 2, 3, 1, 1]);
    }

    #[test]
    fn a_server_owns_nothing_until_all_others_have_yielded() {
        let next = |before: &Roster, rows| before.next(rows, "3", Instant::now());
        let waiting = next(&Roster::default(), vec![row(1, &[1, 2, 3]), row(2, &[1, 2]), row(3, &[])]);
        assert_eq!(waiting.settled, None);
        let settled = next(&waiting, vec![row(1, &[1, 2, 3]), row(3, &[])]);
        assert_eq!(settled.settled, Some(3));
        let joined = next(&settled, vec![row(3, &[]), row(4, &[])]);
        assert_eq!(joined.settled, Some(3));
        let rejoined = next(&joined, vec![row(4, &[3, 4]), ServerRow { term: 5, ..row(3, &[]) }]);
        assert_eq!(rejoined.settled, None);
    }
}
