//! Recovery from a store failure. Everything applied after a failed commit is invalid, so the in-memory state
//! is discarded. The driver reopens the store and resubmits the remaining commands.
//!
//! Long polls restart their full `wait`. Uploads and chunked downloads fail and must be retried.

use std::sync::Arc;

use millpond_rules::Command;
use millpond_rules::id::Incarnation;
use millpond_rules::queue::LeaseRef;

use crate::environment::{Environment, Mail, Ticket};

/// The in-flight commits whose outcome is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Doubt {
    /// Only the first: it failed, so later ones never reach the store.
    First,
    /// All of them: a read failed and the commits were not awaited.
    All,
}

/// The unfinished work of a failed environment.
#[derive(Debug, Default)]
pub struct Leftovers {
    /// Commands in commits with an unknown outcome.
    pub doubtful: Vec<Ticket>,
    /// Commands in later commits, which were definitely not applied.
    pub later: Vec<Ticket>,
    /// Undelivered leases from the in-doubt commits, to revoke if those commits succeeded.
    pub grants: Vec<LeaseRef>,
    /// The incarnation that failed. None of its lease generations may be reused, even uncommitted ones, or a
    /// pending revocation could match another lease.
    incarnation: Incarnation,
    pub(crate) mails: Vec<Mail>,
}

impl Leftovers {
    /// Keeps a command that arrived while the environment is down.
    pub(crate) fn keep(&mut self, ticket: Option<Ticket>, command: Arc<Command>) {
        self.mails.push(Mail::new(ticket, command));
    }

    /// Returns the incarnation that failed.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// Drops the waiting request of a caller that has gone. Other commands are kept.
    pub(crate) fn abandon(&mut self, ticket: Ticket) {
        self.mails.retain(|mail| !mail.is_abandoned(ticket));
    }

    /// Drops all pending work. Undelivered leases are left to expire.
    pub(crate) fn forget_all(&mut self) {
        self.mails.clear();
        self.grants.clear();
    }

    /// Drops the commands that have callers, and keeps those that need no response.
    pub(crate) fn forget_callers(&mut self) {
        self.mails.retain(|mail| mail.ticket.is_none());
    }
}

impl Environment {
    /// Discards the environment's state and returns its unfinished work.
    #[must_use]
    pub fn fail(self, doubt: Doubt) -> Leftovers {
        let incarnation = self.core.environment().incarnation;
        let mut left = Leftovers { incarnation, ..Leftovers::default() };
        for (index, commit) in self.commits.into_iter().enumerate() {
            let tickets = commit.responses.iter().map(|held| held.ticket);

            if index == 0 || doubt == Doubt::All {
                left.doubtful.extend(tickets);
                left.grants.extend(commit.responses.iter().flat_map(|held| held.outcome.leases()));
            } else {
                left.later.extend(tickets);
            }
        }
        // Revoke the leases of durable responses that were still waiting for contents.
        for read in self.content_reads.into_values() {
            for held in read.held {
                left.grants.extend(held.outcome.leases());
                left.later.push(held.ticket);
            }
        }
        left.mails.extend(self.calls.into_values());
        left.mails.extend(self.held_back);
        left.mails.extend(self.intake.into_waiting());
        left.mails.extend(self.mailbox);
        left.mails.extend(self.chunks);
        // External commands are still in the intake, and are read again.
        left.mails.retain(|mail| !matches!(*mail.command, Command::TakeExternal(_)));
        left
    }

    /// Resumes a failed predecessor's work, first revoking its undelivered leases.
    pub fn resume(&mut self, left: Leftovers) {
        self.core.begin_after(left.incarnation);
        if !left.grants.is_empty() {
            self.notify(Command::Undo(left.grants));
        }
        left.mails.into_iter().for_each(|mail| self.enqueue(mail.into_submitted()));
    }
}
