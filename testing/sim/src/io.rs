//! Commits and reads in flight. Commits are written one at a time, in order. Reads are served and delivered
//! at any point, in any order. Writing a commit and reporting it to the engine are separate events.

use std::collections::VecDeque;
use std::sync::Arc;

use millpond_rules::id::{CommitSequence, Sequence};
use millpond_rules::queue::MessageContent;
use millpond_rules::{ChangeSet, Page, RowKey, Rows, Scan};
use millpond_runtime::environment::ReadId;
use millpond_runtime::{CommitFailure, commit};
use millpond_store::{ExternalPage, Store, StoreError, StoreReader};

use crate::auditor::Breach;
use crate::random::Random;

/// A requested read.
#[derive(Debug)]
pub enum ReadRequest {
    /// Rows by key.
    Rows(Vec<RowKey>),
    /// Contents of messages.
    Contents(Vec<Sequence>),
    /// A page.
    Scan(Scan),
    /// Up to this many external commands.
    External(usize),
}

/// The result of a commit or read.
#[derive(Debug)]
pub enum Event {
    /// A commit is durable.
    Committed(CommitSequence),
    /// A commit failed.
    Failed(CommitFailure),
    /// Rows were read.
    Rows(ReadId, Rows),
    /// Contents were read.
    Contents(ReadId, Vec<Option<Arc<MessageContent>>>),
    /// A page was read.
    Page(ReadId, Page),
    /// External commands were read.
    External(ReadId, ExternalPage),
}

/// The engine's I/O threads, simulated as queues.
pub struct Io {
    /// `None` once it has been released.
    store: Option<Box<dyn Store>>,
    reader: Option<Box<dyn StoreReader>>,
    commits: VecDeque<ChangeSet>,
    results: VecDeque<Event>,
    reads: Vec<(ReadId, ReadRequest)>,
    read_results: Vec<Event>,
    failed: bool,
}

fn now<T>(read: Option<Result<T, StoreError>>) -> Result<T, Breach> {
    let read = read.ok_or_else(|| Breach("there is nothing to read from".to_owned()))?;
    read.map_err(|error| Breach(format!("it cannot be read: {error:?}")))
}

impl Io {
    /// Creates the queues for an open store.
    ///
    /// # Errors
    /// Fails if a reader cannot be opened.
    pub fn new(mut store: Box<dyn Store>) -> Result<Self, StoreError> {
        let reader = store.reader()?;
        Ok(Self {
            store: Some(store),
            reader: Some(reader),
            commits: VecDeque::new(),
            results: VecDeque::new(),
            reads: Vec::new(),
            read_results: Vec::new(),
            failed: false,
        })
    }

    /// Queues a commit.
    pub fn commit(&mut self, changes: ChangeSet) {
        self.commits.push_back(changes);
    }

    /// Queues a read.
    pub fn ask(&mut self, id: ReadId, question: ReadRequest) {
        self.reads.push((id, question));
    }

    /// Returns whether nothing is in flight.
    pub fn is_idle(&self) -> bool {
        self.commits.is_empty()
            && self.results.is_empty()
            && self.reads.is_empty()
            && self.read_results.is_empty()
    }

    /// Returns whether a commit has failed.
    pub(crate) fn has_failed(&self) -> bool {
        self.failed
    }

    /// Reads rows immediately, bypassing the queues.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn rows_now(&mut self, keys: &[RowKey]) -> Result<Rows, Breach> {
        now(self.reader.as_mut().map(|reader| reader.read(keys)))
    }

    /// As [`Self::rows_now`].
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn contents_now(
        &mut self,
        messages: &[Sequence],
    ) -> Result<Vec<Option<Arc<MessageContent>>>, Breach> {
        now(self.reader.as_mut().map(|reader| reader.contents(messages)))
    }

    /// As [`Self::rows_now`].
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn page_now(&mut self, scan: &Scan) -> Result<Page, Breach> {
        now(self.reader.as_mut().map(|reader| reader.scan(scan)))
    }

    /// As [`Self::rows_now`].
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn external_now(&mut self, limit: usize) -> Result<ExternalPage, Breach> {
        now(self.reader.as_mut().map(|reader| reader.external(limit)))
    }

    /// Performs one operation: writes a commit, serves a read or delivers a result.
    pub fn advance(&mut self, random: &mut Random) -> Option<Event> {
        match random.below(5) {
            0 | 1 => self.write(),
            2 => self.serve(random),
            3 => return self.results.pop_front(),
            _ if self.read_results.is_empty() => return None,
            _ => {
                let index = random.size(0, self.read_results.len() - 1);
                return Some(self.read_results.swap_remove(index));
            }
        }
        None
    }

    /// Writes the next commit. Nothing is written after a failure.
    pub fn write(&mut self) {
        if self.failed {
            return;
        }
        let Some(store) = &mut self.store else { return };
        let Some(changes) = self.commits.pop_front() else { return };
        self.results.push_back(match commit(&mut **store, &changes) {
            Ok(()) => Event::Committed(changes.commit),
            Err(failure) => {
                self.failed = true;
                Event::Failed(failure)
            }
        });
    }

    /// Reads a chunk directly, as the engine's driver does for a download. Returns `None` if the store cannot
    /// be read.
    pub fn chunk(&mut self, message: Sequence, number: u32) -> Option<Option<Vec<u8>>> {
        self.reader.as_mut()?.chunk(message, number).ok()
    }

    /// Drops the store and its reader, as the engine's driver does before reopening. No I/O happens afterwards.
    pub fn release(&mut self) {
        self.reader = None;
        self.store = None;
    }

    fn serve(&mut self, random: &mut Random) {
        let Some(reader) = &mut self.reader else { return };
        if self.reads.is_empty() {
            return;
        }
        let index = random.size(0, self.reads.len() - 1);
        let (id, question) = self.reads.swap_remove(index);
        let answer = match question {
            ReadRequest::Rows(keys) => reader.read(&keys).map(|rows| Event::Rows(id, rows)),
            ReadRequest::Contents(messages) => {
                reader.contents(&messages).map(|contents| Event::Contents(id, contents))
            }
            ReadRequest::External(limit) => reader.external(limit).map(|page| Event::External(id, page)),
            ReadRequest::Scan(scan) => reader.scan(&scan).map(|page| Event::Page(id, page)),
        };
        self.read_results.extend(answer.ok());
    }
}
