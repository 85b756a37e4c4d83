//! Recovery from a store failure. Everything applied after a failed commit is invalid, so the in-memory state
//! is discarded. The driver reopens the store and resubmits the remaining commands.
//!
//! Long polls restart their full `wait`. Uploads and chunked downloads fail and must be retried.

use millpond_core::command::LeaseRef;
use millpond_core::id::Incarnation;
use millpond_core::outcome::Grant;
use millpond_core::{Command, Outcome};

use crate::environment::answers::{Held, Reply};
use crate::environment::{Environment, Mail, Request, Ticket};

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
    /// The opening that ends. None of its generations may be given again, not even those that were never committed:
    /// a grant that is yet to be taken back must not name another one.
    incarnation: Incarnation,
    pub(crate) mails: Vec<Mail>,
}

impl Leftovers {
    /// A command that came while there is no environment.
    pub(crate) fn keep(&mut self, ticket: Option<Ticket>, request: Request) {
        self.mails.push(Mail::new(ticket, request));
    }

    /// The opening that ended.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    /// A caller has left: its command is not worth applying any more, unless it sends.
    pub(crate) fn abandon(&mut self, ticket: Ticket) {
        self.mails.retain(|mail| !mail.is_abandoned(ticket));
    }

    /// Nothing that was brought is applied by a successor. Grants that nobody got are given back all the same, by the ends of their leases.
    pub(crate) fn forget_all(&mut self) {
        self.mails.clear();
        self.grants.clear();
    }

    /// Nobody waits for an answer any more; what was nobody's from the beginning is kept.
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
            let tickets = commit.answers.iter().map(|held| held.ticket);
            let tickets = tickets.chain(commit.event_answers.iter().map(|(ticket, _)| *ticket));
            if index == 0 || doubt == Doubt::All {
                left.doubtful.extend(tickets);
                left.grants.extend(commit.answers.iter().flat_map(grants));
            } else {
                left.later.extend(tickets);
            }
        }
        // Answers that are durable and only lack contents: their grants go back.
        for read in self.content_reads.into_values() {
            for held in read.held {
                left.grants.extend(grants(&held));
                left.later.push(held.ticket);
            }
        }
        left.mails.extend(self.waiters.into_values());
        left.mails.extend(self.job_calls.into_values());
        left.mails.extend(self.parked.into_values().flatten());
        left.mails.extend(self.held_back);
        left.mails.extend(self.intake.into_waiting());
        left.mails.extend(self.mailbox);
        left.mails.extend(self.chunks);
        // The intake has it still, and is read again.
        left.mails.retain(|mail| !matches!(mail.request.command(), Some(Command::TakeExternal(_))));
        left
    }

    /// Resumes a failed predecessor's work, first revoking its undelivered leases.
    pub fn resume(&mut self, left: Leftovers) {
        self.core.begin_after(left.incarnation);
        if !left.grants.is_empty() {
            self.notify(Command::Undo(left.grants));
        }
        self.mailbox.extend(left.mails.into_iter().map(Mail::anew));
    }
}

fn grants(held: &Held) -> Vec<LeaseRef> {
    match &held.reply {
        Reply::Queue(Outcome::Leased(grants)) => grants.iter().map(Grant::lease).collect(),
        Reply::Queue(_) => Vec::new(),
        Reply::Job(outcome) => outcome.leases(),
    }
}
