//! Applies commands sent from SQL. Each intake page is applied atomically and in order, and its commands are
//! consumed in the same commit as their effects.
//!
//! Wake-ups are never lost: each is followed by a new read, even if one is already in flight. A read can
//! return commands that a newer commit has consumed; these are skipped so that none is applied twice.
//!
//! Requests see the SQL commands that were committed before them, because they wait for an intake read that starts
//! after they arrive (`intake/waits.rs`). They share that read as they share a commit: it starts when enough of them
//! wait to justify a round, and so can overlap the commit in flight.

mod waits;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millpond_rules::external::{External, ExternalCommand, ExternalId};
use millpond_rules::id::CommitSequence;
use millpond_rules::time::Timestamp;
use millpond_rules::{Command, Outcome, Stamp, planted};
use millpond_store::ExternalPage;

use super::reads::OpenRead;
use super::responses::Wanted;
use super::{Action, Environment, Mail, ReadId, Ticket};
use waits::{Awaits, awaits, may_miss};

/// The page size, excluding commands consumed by commits in flight. A page is extended to end on a
/// transaction boundary.
const PAGE_COMMANDS: usize = 256;
/// After a page with more payload than this, the next read waits for its commit. An earlier read would return the
/// same payloads again, and use up the store's byte budget for a page on them.
const OVERLAP_BYTES_MAX: usize = 1 << 20;
/// The longest that leases wait after an open for the intake to drain, since it may fill faster than it is
/// read. Claims keep settlements safe after that.
const LEASES_WAIT_MAX: Duration = Duration::from_secs(3);

/// The longest that a request waits for the intake to drain, since it may fill faster than it is read.
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(10);

/// A request that waits for the intake.
#[derive(Debug)]
struct Deferred {
    mail: Mail,
    awaits: Awaits,
    /// When its first read started.
    since: Option<Timestamp>,
}

impl Deferred {
    /// Returns whether it has to wait for the pages after the one that was just applied.
    fn awaits_more(&self, now: Timestamp) -> bool {
        self.awaits == Awaits::End && self.since.is_none_or(|since| now.since(since) < REQUEST_WAIT_MAX)
    }
}

/// The progress of reading the intake.
#[derive(Debug)]
pub(super) struct Intake {
    /// Whether commands may have arrived since the last read started.
    wanted: bool,
    reading: Option<ReadId>,
    /// The new commands of a page that the next round applies.
    page: Option<Vec<External>>,
    /// The parts that follow it, last first, if the page would load or write too much at once.
    later_parts: Vec<Vec<External>>,
    /// Whether a page is being applied. It may be waiting for rows.
    applying: bool,
    /// Whether the latest page is the last known one.
    last: bool,
    /// Commands consumed by commits that a read may not see yet.
    taken: BTreeMap<ExternalId, CommitSequence>,
    /// The next read waits until everything in `taken` is durable.
    awaits_commits: bool,
    /// The time until which leases wait, or `None` if they no longer do.
    leases_wait_until: Option<Timestamp>,
    /// Whether applications can write to the intake.
    is_shared: bool,
    /// Requests deferred since the last read started.
    awaiting_next_read: Vec<Deferred>,
    /// The last commit in flight when the first of those arrived. Once it is durable, they wait for no others.
    read_after: CommitSequence,
    /// Requests deferred before the last read started.
    awaiting_current_read: Vec<Deferred>,
}

impl Intake {
    /// Creates the state of a newly opened environment, whose intake may hold anything.
    pub(super) fn unread(now: Timestamp) -> Self {
        Self {
            wanted: true,
            reading: None,
            page: None,
            later_parts: Vec::new(),
            applying: false,
            last: false,
            taken: BTreeMap::new(),
            awaits_commits: false,
            leases_wait_until: Some(now.plus(LEASES_WAIT_MAX)),
            is_shared: true,
            awaiting_next_read: Vec::new(),
            read_after: CommitSequence::default(),
            awaiting_current_read: Vec::new(),
        }
    }

    /// Defers a request until the intake has been read if its outcome may be stale. Otherwise returns the outcome.
    pub(super) fn defer_if_stale(&mut self, mut mail: Mail, outcome: Outcome) -> Option<Outcome> {
        if !self.is_shared || mail.has_seen_intake || !may_miss(&mail.command, &outcome) {
            return Some(outcome);
        }
        if let Outcome::Leased(_) = outcome
            && let Command::Lease(lease) = Arc::make_mut(&mut mail.command)
        {
            mail.waited += std::mem::take(&mut lease.wait);
        }
        self.wanted = true;
        self.set_aside(mail, Awaits::End);
        None
    }

    fn set_aside(&mut self, mail: Mail, awaits: Awaits) {
        self.awaiting_next_read.push(Deferred { mail, awaits, since: None });
    }

    /// Returns the number of requests whose read has not started.
    pub(super) fn unread_requests(&self) -> usize {
        self.awaiting_next_read.len()
    }

    pub(super) fn nobody_waits(&self) -> bool {
        self.awaiting_next_read.is_empty() && self.awaiting_current_read.is_empty()
    }

    /// Drops the deferred request of a caller that has gone.
    pub(super) fn forget_waiting(&mut self, ticket: Ticket) {
        self.awaiting_next_read.retain(|own| !own.mail.is_abandoned(ticket));
        self.awaiting_current_read.retain(|own| !own.mail.is_abandoned(ticket));
    }

    /// Returns the deferred requests.
    pub(super) fn into_waiting(self) -> impl Iterator<Item = Mail> {
        self.awaiting_current_read.into_iter().chain(self.awaiting_next_read).map(|own| own.mail)
    }

    /// Returns whether a round would apply a page, or start the read that follows a wake-up.
    pub(super) fn has_work(&self) -> bool {
        self.page.is_some() || self.wanted && self.may_read()
    }

    /// Returns whether a read can start. It waits while commits in flight consume many commands, which it
    /// would only read again.
    fn may_read(&self) -> bool {
        let taken_max = if self.awaits_commits { 0 } else { PAGE_COMMANDS };
        self.taken.len() <= taken_max && self.reading.is_none() && self.page.is_none() && !self.applying
    }

    /// Records what a page says about the intake, and returns the commands that no commit has consumed.
    fn accept(&mut self, page: ExternalPage) -> Vec<External> {
        self.taken.retain(|_, commit| *commit > page.snapshot);
        self.last = !page.more;
        self.is_shared = page.is_shared;
        self.wanted |= page.more;
        if !page.is_shared {
            self.awaiting_current_read.append(&mut self.awaiting_next_read);
        }
        page.commands.into_iter().filter(|external| !self.taken.contains_key(&external.id)).collect()
    }

    /// Replaces the page that was being applied with its first `count` commands in call order, and then the others.
    pub(super) fn split(&mut self, mut page: Vec<External>, count: usize) {
        page.sort_by_key(|external| external.id);
        self.later_parts.push(page.split_off(count));
        self.page = Some(page);
        self.applying = false;
    }

    /// Stops tracking commands whose consumption is durable, since no future read returns them.
    pub(super) fn forget_taken(&mut self, durable: CommitSequence) {
        if self.reading.is_none() && self.page.is_none() {
            self.taken.retain(|_, commit| *commit > durable);
        }
    }

    /// Returns whether no external command is known to be pending.
    pub(super) fn is_quiet(&self) -> bool {
        !self.wanted && self.reading.is_none() && self.page.is_none() && !self.applying
    }
}

impl Environment {
    /// Signals that external commands may be pending.
    pub fn wake_external(&mut self) {
        self.intake.wanted = true;
    }

    /// Queues a command for the next round, or until the intake has been read if it must follow SQL commands.
    pub(super) fn enqueue(&mut self, mail: Mail) {
        let needed = if self.intake.is_shared { awaits(&self.core, &mail.command) } else { Awaits::Nothing };
        if needed == Awaits::Nothing {
            return self.mailbox.push_back(mail);
        }
        if self.intake.awaiting_next_read.is_empty() {
            self.intake.read_after = self.last_commit();
        }
        if self.mailbox.back().is_some_and(|last| is_ack_before_lease(last, &mail))
            && let Some(ack) = self.mailbox.pop_back()
        {
            self.intake.set_aside(ack, Awaits::Page);
        }
        self.intake.set_aside(mail, needed);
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
        let fresh = self.intake.accept(page);
        let intake = &self.intake;
        let only_releases = fresh.is_empty() && intake.last && intake.leases_wait_until.is_none();
        if only_releases && !intake.awaiting_current_read.is_empty() {
            // Forcing a round would commit the released requests however few they are.
            self.external_applied(&[]);
        } else {
            self.intake.page = Some(fresh);
        }
    }

    /// Returns whether deferred requests justify a read now: they would fill a round, or the commits that were in
    /// flight when they arrived are durable.
    pub(super) fn is_intake_read_due(&self) -> bool {
        let waiting = self.intake.unread_requests();
        waiting > 0
            && self.intake.may_read()
            && (waiting >= self.shortfall() || self.intake.read_after <= self.durable)
    }

    /// Starts a read of the intake, if one is needed.
    pub(super) fn read_external(&mut self, now: Timestamp, actions: &mut Vec<Action>) {
        let is_woken = self.intake.wanted && self.intake.may_read();
        if !is_woken && !self.is_intake_read_due() {
            return;
        }
        // Cleared before the read, which may miss the commands of any later wake-up.
        self.intake.wanted = false;
        let arrived = std::mem::take(&mut self.intake.awaiting_next_read).into_iter();
        self.intake.awaiting_current_read.extend(arrived.map(|own| Deferred { since: Some(now), ..own }));
        let id = self.begin_read(OpenRead::external());
        self.intake.reading = Some(id);
        actions.push(Action::External(id, PAGE_COMMANDS + self.intake.taken.len()));
    }

    /// Applies the page that was read. Runs before any expiry.
    pub(super) fn take_external(
        &mut self,
        stamp: &Stamp,
        responses: &mut Vec<Wanted>,
        actions: &mut Vec<Action>,
    ) {
        if self.intake.leases_wait_until.is_some_and(|until| until <= stamp.now) {
            self.let_leases_end();
        }
        let Some(fresh) = self.intake.page.take() else { return };
        self.intake.forget_taken(self.durable);
        self.intake.applying = true;
        if fresh.is_empty() {
            return self.external_applied(&fresh);
        }
        let command = Command::TakeExternal(fresh);
        self.apply(Mail::new(None, command), stamp, responses, actions);
    }

    /// Records that a page was applied as part of the next commit.
    pub(super) fn external_applied(&mut self, page: &[External]) {
        let commit = self.core.next_commit();
        self.intake.taken.extend(page.iter().map(|external| (external.id, commit)));
        // If the store's byte budget ended a page before its first new command, another read would do the same.
        let is_stalled = page.is_empty() && !self.intake.last;
        self.intake.awaits_commits = is_stalled || payload_bytes(page) > OVERLAP_BYTES_MAX;
        self.intake.applying = false;
        self.intake.page = self.intake.later_parts.pop();
        self.core.set_intake_partial(self.intake.page.is_some());
        if self.intake.page.is_some() {
            return;
        }
        self.release_deferred();
        if self.intake.last {
            self.let_leases_end();
        }
    }

    /// Moves the requests that have waited enough into the mailbox. They stay behind those that were released earlier,
    /// which keeps a client's sends in order, and ahead of their own cancellations.
    fn release_deferred(&mut self) {
        let (now, last) = (self.stamp(), self.intake.last);
        let earlier = self.mailbox.iter().take_while(|mail| mail.has_seen_intake).count();
        let mut later = self.mailbox.split_off(earlier);
        let released = self.intake.awaiting_current_read.extract_if(.., |own| last || !own.awaits_more(now));
        self.mailbox.extend(released.map(|own| Mail { has_seen_intake: true, ..own.mail }));
        self.mailbox.append(&mut later);
    }

    fn let_leases_end(&mut self) {
        if self.intake.leases_wait_until.take().is_some() {
            self.core.set_defer_leases(false);
            for mail in std::mem::take(&mut self.held_back).into_iter().rev() {
                self.mailbox.push_front(mail);
            }
        }
    }

    /// Returns whether a command must wait for the intake. A lease request first ends expired leases; without
    /// that step it would wrongly be empty or rejected.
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

/// Returns whether two commands look like the halves of one request, which belong in one commit.
fn is_ack_before_lease(first: &Mail, second: &Mail) -> bool {
    matches!((&*first.command, &*second.command), (Command::Settle(_), Command::Lease(_)))
        && !first.has_seen_intake
        && first.ticket.is_some_and(|ticket| second.ticket == Some(ticket + 1))
}
