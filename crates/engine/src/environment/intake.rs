//! Applies commands sent from SQL. Each intake page is applied atomically and in order, and its commands are
//! consumed in the same commit as their effects.
//!
//! Wake-ups are never lost: each is followed by a new read, even if one is already in flight. A read can
//! return commands that a newer commit has consumed; these are skipped so that none is applied twice.
//!
//! SQL sends have read-your-writes consistency. An empty result or a queue's status is returned only after an
//! intake read that started after the request.

use std::collections::BTreeMap;
use std::time::Duration;

use millpond_core::external::{External, ExternalCommand, ExternalId};
use millpond_core::id::CommitSequence;
use millpond_core::outcome::Rejection;
use millpond_core::time::Timestamp;
use millpond_core::{Command, Outcome, Stamp, planted};
use millpond_store::ExternalPage;

use super::answers::Wanted;
use super::reads::OpenRead;
use super::{Action, Environment, Mail, ReadId, Request, Ticket};

/// Commands of one page, beside those that commits under way take, and the rest of the transactions that they are of.
const PAGE_COMMANDS: usize = 256;
/// After a page with more payload than this, the next read waits for its commit. An earlier read would return the
/// same payloads again, and use up the store's byte budget for a page on them.
const OVERLAP_BYTES_MAX: usize = 1 << 20;
/// After an opening leases wait for the intake to be read to its end, but no longer than this: it may be filled faster than it is
/// read. Settlements are safe all the same, by their claims.
const LEASES_WAIT_MAX: Duration = Duration::from_secs(3);

/// An answer waits no longer than this: the intake may be filled faster than it is read.
const LOOK_MAX: Duration = Duration::from_secs(10);

/// How far the intake is read.
#[derive(Debug)]
pub(super) struct Intake {
    /// Something may have come since the last read was begun.
    wanted: bool,
    reading: Option<ReadId>,
    page: Option<ExternalPage>,
    /// A page is being applied; it may be waiting for rows.
    applying: bool,
    /// Nothing is known to be behind the page that is being applied.
    last: bool,
    /// What commits take that a read may not have seen.
    taken: BTreeMap<ExternalId, CommitSequence>,
    /// The next read waits until everything in `taken` is durable.
    awaits_commits: bool,
    /// Nothing was known to be behind the page that was applied last.
    at_end: bool,
    /// Leases wait until then; `None`: they do not any more.
    leases_wait_until: Option<Timestamp>,
    /// Others may write here.
    is_shared: bool,
    /// Calls that were set aside since the last read was begun.
    to_look: Vec<Mail>,
    /// Calls that were set aside before it was.
    looking: Vec<Mail>,
}

impl Intake {
    /// Of an environment that is opened: what it has is not known.
    pub(super) fn unread(now: Timestamp) -> Self {
        Self {
            wanted: true,
            reading: None,
            page: None,
            applying: false,
            last: false,
            at_end: false,
            taken: BTreeMap::new(),
            awaits_commits: false,
            leases_wait_until: Some(now.plus(LEASES_WAIT_MAX)),
            is_shared: true,
            to_look: Vec::new(),
            looking: Vec::new(),
        }
    }

    /// Sets a call aside whose answer may be behind the times, until the intake was read; otherwise gives the answer back.
    pub(super) fn look_again(&mut self, mut mail: Mail, outcome: Outcome, now: Timestamp) -> Option<Outcome> {
        if !mail.request.command().is_some_and(|command| may_miss(command, &outcome))
            || !self.may_learn(&mail, now)
        {
            return Some(outcome);
        }
        if let (Request::Queue(Command::Lease(lease)), Outcome::Leased(_)) = (&mut mail.request, &outcome) {
            mail.waited += std::mem::take(&mut lease.wait);
        }
        self.set_aside(mail, now);
        None
    }

    /// Sets a call aside that would do something else after more of the intake; otherwise gives it back.
    pub(super) fn look_before(&mut self, mail: Mail, now: Timestamp) -> Option<Mail> {
        let depends = match &mail.request {
            Request::Queue(Command::Once(once)) => matches!(*once.command, Command::PurgeQueue { .. }),
            Request::Queue(command) => matches!(command, Command::PurgeQueue { .. }),
            Request::Event(_) | Request::Reporting(..) => false,
            Request::Job(command) => super::jobs::follows_intake(command),
        };
        if depends { self.look_for(mail, now) } else { Some(mail) }
    }

    /// Sets a call aside until the intake has been read, or gives it back if that has already happened.
    pub(super) fn look_for(&mut self, mail: Mail, now: Timestamp) -> Option<Mail> {
        if !self.may_learn(&mail, now) {
            return Some(mail);
        }
        self.set_aside(mail, now);
        None
    }

    /// Whether something may have been committed before a call came that was not taken in by now.
    fn may_learn(&self, mail: &Mail, now: Timestamp) -> bool {
        let is_over = |since: Timestamp| self.at_end || now.since(since) >= LOOK_MAX;
        self.is_shared && !mail.looks_since.is_some_and(is_over)
    }

    fn set_aside(&mut self, mut mail: Mail, now: Timestamp) {
        mail.looks_since.get_or_insert(now);
        mail.rounds = 0;
        self.wanted = true;
        self.to_look.push(mail);
    }

    pub(super) fn nobody_waits(&self) -> bool {
        self.to_look.is_empty() && self.looking.is_empty()
    }

    /// A caller has left.
    pub(super) fn forget_waiting(&mut self, ticket: Ticket) {
        self.to_look.retain(|mail| !mail.is_abandoned(ticket));
        self.looking.retain(|mail| !mail.is_abandoned(ticket));
    }

    /// Calls that wait for a look.
    pub(super) fn into_waiting(self) -> impl Iterator<Item = Mail> {
        self.looking.into_iter().chain(self.to_look)
    }

    /// Whether a step would begin a read or apply a page.
    pub(super) fn has_work(&self) -> bool {
        self.page.is_some() || self.may_read()
    }

    /// Not while commits under way take a lot: a page would have all that again.
    fn may_read(&self) -> bool {
        self.wanted
            && self.taken.len() <= if self.awaits_commits { 0 } else { PAGE_COMMANDS }
            && self.reading.is_none()
            && self.page.is_none()
            && !self.applying
    }

    /// What is durable by now is on no page that is read from now on.
    pub(super) fn forget_taken(&mut self, durable: CommitSequence) {
        if self.reading.is_none() && self.page.is_none() {
            self.taken.retain(|_, commit| *commit > durable);
        }
    }

    /// Nothing is known to wait.
    pub(super) fn is_quiet(&self) -> bool {
        !self.wanted && self.reading.is_none() && self.page.is_none() && !self.applying
    }
}

impl Environment {
    /// Signals that external commands may be pending.
    pub fn wake_external(&mut self) {
        self.intake.wanted = true;
    }

    /// Supplies the result of an [`Action::External`] read, which the next round applies.
    pub fn external_read(&mut self, id: ReadId, page: ExternalPage) {
        if self.reads.remove(&id).is_none() || self.intake.reading != Some(id) {
            return;
        }
        self.intake.reading = None;
        if planted!(WakeLost) {
            self.intake.wanted = false;
        }
        self.intake.page = Some(page);
    }

    /// Begins to read what waits.
    pub(super) fn read_external(&mut self, actions: &mut Vec<Action>) {
        if !self.intake.may_read() {
            return;
        }
        // Before the read: who wakes from now on may be missed by it.
        self.intake.wanted = false;
        let to_look = std::mem::take(&mut self.intake.to_look);
        self.intake.looking.extend(to_look);
        let id = self.begin_read(OpenRead::external());
        self.intake.reading = Some(id);
        actions.push(Action::External(id, PAGE_COMMANDS + self.intake.taken.len()));
    }

    /// Applies the page that was read, before anything ends by time.
    pub(super) fn take_external(
        &mut self,
        stamp: &Stamp,
        answers: &mut Vec<Wanted>,
        actions: &mut Vec<Action>,
    ) {
        if self.intake.leases_wait_until.is_some_and(|until| until <= stamp.now) {
            self.let_leases_end();
        }
        let Some(page) = self.intake.page.take() else { return };
        self.intake.taken.retain(|_, commit| *commit > page.snapshot);
        self.intake.last = !page.more;
        self.intake.is_shared = page.is_shared;
        self.intake.wanted |= page.more;
        let taken = &self.intake.taken;
        let fresh = page.commands.into_iter().filter(|external| !taken.contains_key(&external.id));
        let fresh: Vec<External> = fresh.collect();
        self.intake.forget_taken(self.durable);
        self.intake.applying = true;
        if fresh.is_empty() {
            return self.external_applied(&fresh);
        }
        let command = Command::TakeExternal(fresh);
        self.apply(Mail::new(None, command), stamp, answers, actions);
    }

    /// A page was applied: it is part of the commit to come.
    pub(super) fn external_applied(&mut self, page: &[External]) {
        let commit = self.core.next_commit();
        self.intake.taken.extend(page.iter().map(|external| (external.id, commit)));
        // If the store's byte budget ended a page before its first new command, another read would do the same.
        let is_stalled = page.is_empty() && !self.intake.last;
        self.intake.awaits_commits = is_stalled || payload_bytes(page) > OVERLAP_BYTES_MAX;
        self.intake.applying = false;
        self.intake.at_end = self.intake.last;
        for mail in std::mem::take(&mut self.intake.looking).into_iter().rev() {
            self.mailbox.push_front(mail);
        }
        if self.intake.last {
            self.let_leases_end();
        }
    }

    fn let_leases_end(&mut self) {
        if self.intake.leases_wait_until.take().is_some() {
            self.core.set_leases_wait(false);
            for mail in std::mem::take(&mut self.held_back).into_iter().rev() {
                self.mailbox.push_front(mail);
            }
        }
    }

    /// Whoever leases ends leases that are over first, and would be told that there is nothing, or be refused, if it did not.
    pub(super) fn has_to_wait(&self, command: &Command) -> bool {
        let leases = matches!(command, Command::Lease(_) | Command::LeaseMessage(_));
        leases && self.intake.leases_wait_until.is_some()
    }
}

fn payload_bytes(page: &[External]) -> usize {
    let bytes = |external: &External| match &external.command {
        ExternalCommand::Send(send) => send.content.content.data.held().len(),
        _ => 0,
    };
    page.iter().map(bytes).sum()
}

/// Whether an answer would be another after more of the intake: it says that something is not there, or counts.
fn may_miss(command: &Command, outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Browsed(page) => page.deliveries.is_empty(),
        Outcome::Leased(grants) => grants.is_empty(),
        Outcome::Queue(_) => matches!(command, Command::GetQueue { .. }),
        Outcome::Queues { .. } => true,
        Outcome::Rejected(rejection) => {
            matches!(rejection, Rejection::MessageNotFound { .. } | Rejection::QueueNotFound { .. })
        }
        _ => false,
    }
}
