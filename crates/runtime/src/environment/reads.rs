//! Tracks reads in flight. A read can miss commits that finish after it starts, so those changes stay in
//! memory until its result is merged. Otherwise a stale row could be leased twice.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use millpond_rules::id::{CommitSequence, Sequence};
use millpond_rules::queue::MessageContent;
use millpond_rules::{Claim, Page, RowKey, Rows, ScanTicket, Stamp};

use crate::contents::Contents;
use crate::environment::damage::report_entries;
use crate::environment::responses::Held;
use crate::environment::{Action, Environment, ReadId, SWEEP_EVERY_ROUNDS};

/// A read in flight.
#[derive(Debug)]
pub(super) struct OpenRead {
    /// The last durable commit when it started.
    pub(super) began_at: Option<CommitSequence>,
    pub(super) ticket: Option<ScanTicket>,
    /// The core's number for it, if tasks wait for it.
    pub(super) task_read: Option<u64>,
}

impl OpenRead {
    pub(super) fn rows(durable: CommitSequence) -> Self {
        Self { began_at: Some(durable), ticket: None, task_read: None }
    }

    /// Creates an intake read. It returns no rows that in-memory changes could supersede.
    pub(super) fn external() -> Self {
        Self { began_at: None, ticket: None, task_read: None }
    }

    fn page(durable: CommitSequence, ticket: ScanTicket) -> Self {
        Self { began_at: Some(durable), ticket: Some(ticket), task_read: None }
    }
}

/// A read of contents, and the responses that wait for it.
///
/// The read can run before or after the commit that creates a copy, and that commit can also delete the source. It
/// therefore asks for both, and finds at least one.
#[derive(Debug)]
pub(super) struct ContentRead {
    /// In ascending order, so a source precedes its copies. A store that reads the messages one at a time cannot
    /// miss both.
    pub(super) asked: Vec<Sequence>,
    /// The source of each uncommitted copy in `asked`.
    sources: BTreeMap<Sequence, Sequence>,
    pub(super) users: usize,
    pub(super) result: Option<HashMap<Sequence, Option<Arc<MessageContent>>>>,
    pub(super) held: Vec<Held>,
}

impl ContentRead {
    /// Creates a read of `messages` and of the sources of those that are uncommitted copies.
    pub(super) fn new(messages: Vec<Sequence>, users: usize, contents: &Contents) -> Self {
        let mut sources = BTreeMap::new();
        for mut copy in messages.iter().copied() {
            // The source can itself be a copy in an earlier commit that is still in flight.
            while let Some(source) = contents.source_of(copy) {
                sources.insert(copy, source);
                copy = source;
            }
        }
        let mut asked = messages;
        asked.extend(sources.values());
        asked.sort_unstable();
        asked.dedup();
        Self { asked, sources, users, result: None, held: Vec::new() }
    }

    /// Records the store's result. A copy that the store did not have takes the content of its source.
    pub(super) fn finish(&mut self, found: Vec<Option<Arc<MessageContent>>>) {
        let mut result: HashMap<_, _> = self.asked.iter().copied().zip(found).collect();
        // Ascending order resolves a source before its copies.
        for (copy, source) in &self.sources {
            let content = [copy, source].into_iter().find_map(|message| result.get(message)?.clone());
            result.insert(*copy, content);
        }
        self.result = Some(result);
    }
}

impl Environment {
    pub(super) fn begin_read(&mut self, read: OpenRead) -> ReadId {
        let id = self.next_read;
        self.next_read += 1;
        self.reads.insert(id, read);
        id
    }

    pub(super) fn start_scans(&mut self, actions: &mut Vec<Action>) {
        for wanted in self.core.take_scans() {
            let read = self.begin_read(OpenRead::page(self.durable, wanted.ticket));
            actions.push(Action::Scan(read, wanted.scan));
        }
    }

    /// Starts the reads that tasks wait for.
    pub(super) fn start_reads(&mut self, actions: &mut Vec<Action>) {
        for (task_read, keys) in self.core.take_reads() {
            let read =
                self.begin_read(OpenRead { task_read: Some(task_read), ..OpenRead::rows(self.durable) });
            if keys.iter().any(|key| matches!(key, RowKey::Claim(_))) {
                self.claim_reads.push((self.core.next_commit(), read, keys));
            } else {
                actions.push(Action::Rows(read, keys));
            }
        }
    }

    /// Requests claims on expired leases.
    pub(super) fn claim_due_leases(&mut self) {
        let claims: Vec<_> = self.core.take_claims().into_iter().map(RowKey::Claim).collect();
        if !claims.is_empty() {
            let read = self.begin_read(OpenRead::rows(self.durable));
            self.claim_reads.push((self.core.next_commit(), read, claims));
        }
    }

    /// Starts the claim reads whose leases are durable. A claim on a lease that is never committed would be
    /// stored forever. Application transactions cannot see a lease before then either.
    pub(super) fn begin_claim_reads(&mut self, actions: &mut Vec<Action>) {
        let last = self.commits.back().map_or(self.durable, |last| last.commit);
        let durable = self.durable;
        for (commit, read, keys) in std::mem::take(&mut self.claim_reads) {
            // A round that changed nothing has no commit.
            if commit.min(last) <= durable {
                actions.push(Action::Rows(read, keys));
            } else {
                self.claim_reads.push((commit.min(last), read, keys));
            }
        }
    }

    /// Supplies the result of an [`Action::Rows`] read, including claims on expired leases. Tasks that
    /// needed the rows run first in the next round.
    pub fn rows_read(&mut self, id: ReadId, rows: Rows) {
        let Some(read) = self.reads.remove(&id) else { return };
        if rows.claims.iter().any(|(_, claim)| *claim == Claim::Settled) {
            self.wake_external();
        }
        report_entries(&rows);
        self.core.absorb_rows(rows);
        match read.task_read {
            Some(task_read) => self.core.read_finished(task_read),
            // No round need follow, and a task may be waiting for the memory that this read has held.
            None => self.settle(),
        }
    }

    /// Supplies the result of an [`Action::Scan`]. The next round applies it, except that a sweep's page
    /// yields to pending commands.
    pub fn page_read(&mut self, id: ReadId, page: Page) {
        let Some(ticket) = self.reads.get(&id).and_then(|read| read.ticket) else { return };
        let pages = if ticket.is_sweep() { &mut self.sweep_pages } else { &mut self.pages };
        pages.push_back((id, ticket, page));
    }

    pub(super) fn absorb_pages(&mut self, stamp: &Stamp) {
        let mut pages = std::mem::take(&mut self.pages);
        let room = !self.busy || self.rounds.is_multiple_of(SWEEP_EVERY_ROUNDS);
        if room {
            pages.extend(self.sweep_pages.pop_front());
        }
        for (id, ticket, page) in pages {
            self.core.absorb(ticket, page, stamp);
            self.reads.remove(&id);
        }
        self.settle();
    }
}
