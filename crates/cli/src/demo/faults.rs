//! Decides which deliveries fail.
//!
//! A message fails a fixed number of times and then succeeds, so a dead letter that the user retries is processed.

use std::collections::BTreeMap;

/// The maximum number of failing messages that a worker remembers. A forgotten one counts as new.
const REMEMBERED_MAX: usize = 2_000;

/// A recurring failure of a worker.
pub(super) struct Fault {
    /// It affects the worker's message with this number, and every multiple of `every` after it.
    pub(super) first: u64,
    pub(super) every: u64,
    /// The attempts that fail. At the queue's attempt limit, the message becomes a dead letter.
    pub(super) attempts: u32,
    /// The error as `Name: message` and further lines. `{n}` stands for the message's number.
    pub(super) error: &'static str,
}

pub(super) struct Faults {
    all: &'static [Fault],
    seen: u64,
    /// The error and the remaining failures by ID. IDs sort by age.
    failing: BTreeMap<String, (String, u32)>,
}

impl Faults {
    pub(super) fn new(all: &'static [Fault]) -> Self {
        Self { all, seen: 0, failing: BTreeMap::new() }
    }

    /// Returns the error of this attempt, or `None` if it succeeds.
    pub(super) fn attempt(&mut self, id: &str) -> Option<String> {
        let (error, remaining) = self.failing.remove(id).or_else(|| self.draw())?;
        self.failing.insert(id.to_owned(), (error.clone(), remaining.checked_sub(1)?));
        if self.failing.len() > REMEMBERED_MAX {
            self.failing.pop_first();
        }
        Some(error)
    }

    fn draw(&mut self) -> Option<(String, u32)> {
        self.seen += 1;
        let applies = |fault: &&Fault| {
            self.seen >= fault.first && (self.seen - fault.first).is_multiple_of(fault.every)
        };
        let fault = self.all.iter().find(applies)?;
        Some((fault.error.replace("{n}", &(10_000 + self.seen).to_string()), fault.attempts))
    }
}
