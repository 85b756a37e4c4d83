//! Holds responses until their commit is durable and their message contents are loaded.
//!
//! A large response can be released without its contents. Its caller reserves memory, and then asks for them.

use std::sync::Arc;

use millpond_rules::app::AppOutcome;
use millpond_rules::command::WaiterId;
use millpond_rules::id::Sequence;
use millpond_rules::job::JobView;
use millpond_rules::outcome::Rejection;
use millpond_rules::queue::{DeliveryRow, LeaseRef, MessageContent};
use millpond_rules::{Command, JobOutcome, MemoryLimits, Outcome};

use crate::budget::UNRESERVED_BYTES_MAX;
use crate::environment::reads::ContentRead;
use crate::environment::{Action, Environment, ReadId, Ticket};

/// The durable response to a command.
#[derive(Debug)]
pub struct EnvironmentAnswer {
    /// The command's outcome.
    pub outcome: Outcome,
    /// The contents of the messages in `outcome`, in the same order.
    pub contents: Vec<Arc<MessageContent>>,
    /// The size of its payloads and outputs, if its contents are left for a later load.
    pub unloaded_bytes: Option<u64>,
}

impl EnvironmentAnswer {
    /// Creates a response that includes no messages.
    pub(crate) fn bare(outcome: Outcome) -> Self {
        Self { outcome, contents: Vec::new(), unloaded_bytes: None }
    }
}

/// A response before its contents are attached.
#[derive(Debug)]
pub(crate) struct Wanted {
    pub(crate) ticket: Ticket,
    pub(crate) outcome: Outcome,
    /// See [`EnvironmentAnswer::unloaded_bytes`].
    pub(crate) unloaded_bytes: Option<u64>,
}

/// A response that waits for its commit.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) ticket: Ticket,
    pub(crate) outcome: Outcome,
    contents: Vec<Option<Arc<MessageContent>>>,
    /// The read that supplies the missing `contents`.
    read: Option<ReadId>,
    unloaded_bytes: Option<u64>,
}

/// Returns the messages whose contents a response includes.
fn carried(outcome: &Outcome) -> Vec<Sequence> {
    match outcome {
        Outcome::App(_) => outcome.batch_messages().iter().map(|own| own.delivery.message).collect(),
        Outcome::Job(_) => outcome.jobs().iter().map(|job| job.delivery.message).collect(),
        Outcome::Browsed(page) if page.contents => page.deliveries.iter().map(|row| row.message).collect(),
        Outcome::Data(view) => vec![view.message.sequence],
        Outcome::Leased(grants) => grants.iter().map(|grant| grant.message.sequence).collect(),
        Outcome::Message(row) => vec![row.message],
        Outcome::Repeated(first) => carried(first),
        _ => Vec::new(),
    }
}

/// Returns the memory that a message's content takes. A payload of several chunks is streamed instead.
fn content_bytes(row: &DeliveryRow) -> u64 {
    if row.chunks > 1 { 0 } else { row.size_bytes }
}

fn job_bytes(job: &JobView) -> u64 {
    content_bytes(&job.delivery) + job.outputs_bytes()
}

/// Gives jobs and batches their contents, and returns those of other messages. A message that has since been deleted is
/// removed from the outcome, except from a page of jobs, which the caller reads again.
fn attach(outcome: &mut Outcome, contents: Vec<Option<Arc<MessageContent>>>) -> Vec<Arc<MessageContent>> {
    if let Outcome::Repeated(first) = outcome {
        return attach(first, contents);
    }
    let mut rest = contents.iter();
    let mut next = || rest.next().and_then(Option::as_ref);
    match outcome {
        Outcome::App(AppOutcome::Leased(_, leased)) => {
            leased
                .iter_mut()
                .flat_map(|batch| &mut batch.messages)
                .for_each(|own| own.content = next().cloned());
            leased.take_if(|batch| batch.messages.iter().any(|own| own.content.is_none()));
            return Vec::new();
        }
        Outcome::Job(JobOutcome::Searched(page)) => {
            page.jobs.iter_mut().for_each(|job| job.content = next().cloned());
            return Vec::new();
        }
        Outcome::Job(outcome) => {
            if let JobOutcome::Fetched(jobs) | JobOutcome::Found(jobs, _) = outcome {
                jobs.iter_mut().for_each(|job| job.content = next().cloned());
            }
            if let JobOutcome::Fetched(jobs) = outcome {
                jobs.retain(|job| job.content.is_some());
            }
            return Vec::new();
        }
        Outcome::Browsed(page) if page.contents => page.deliveries.retain(|_| next().is_some()),
        Outcome::Leased(grants) => grants.retain(|_| next().is_some()),
        Outcome::Message(row) if next().is_none() => {
            *outcome = Outcome::Rejected(Rejection::MessageNotFound { message: row.message_id() });
        }
        _ => {}
    }
    contents.into_iter().flatten().collect()
}

impl Environment {
    /// Leaves the contents of large responses for [`Self::load`].
    pub(crate) fn postpone_large_contents(&mut self) {
        self.postpones_contents = true;
        self.limit_memory(MemoryLimits { unreserved_bytes: UNRESERVED_BYTES_MAX, ..MemoryLimits::default() });
    }

    /// Submits a command whose caller has reserved memory for the response.
    pub(crate) fn submit_reserved(&mut self, ticket: Ticket, command: Arc<Command>, bytes: u64) {
        if bytes > 0 {
            self.core.note_reservation(WaiterId(ticket), bytes);
        }
        self.submit(ticket, command);
    }

    /// Replaces the limits on the memory of tasks. Call it before the first command.
    pub fn limit_memory(&mut self, limits: MemoryLimits) {
        self.core.limit_memory(limits);
    }

    /// Returns the size of a response whose contents are postponed. Call it before the round is sealed.
    pub(super) fn unloaded_bytes(&self, outcome: &Outcome) -> Option<u64> {
        let bytes = self.postpones_contents.then(|| self.carried_bytes(outcome));
        bytes.filter(|bytes| *bytes > UNRESERVED_BYTES_MAX)
    }

    /// Returns the size of the contents that [`carried`] names, and of their jobs' rows and outputs.
    fn carried_bytes(&self, outcome: &Outcome) -> u64 {
        // Only a group's peek can name a row that is not in memory.
        let unknown = self.settings.core.inline_bytes as u64;
        let of = |delivery: Sequence| self.core.cached_row(delivery).map_or(unknown, content_bytes);
        match outcome {
            Outcome::App(_) => outcome.batch_messages().iter().map(|own| content_bytes(&own.delivery)).sum(),
            Outcome::Job(JobOutcome::Fetched(jobs)) => {
                jobs.iter().map(|job| job_bytes(job) + job.row.held_bytes()).sum()
            }
            // A postponed page is read again if one of its jobs is deleted meanwhile, so rows alone postpone none.
            Outcome::Job(_) => outcome.jobs().iter().map(job_bytes).sum(),
            Outcome::Browsed(page) if page.contents => page.deliveries.iter().map(content_bytes).sum(),
            Outcome::Data(view) if view.pin.is_none() => of(view.message.sequence),
            Outcome::Leased(grants) => grants.iter().map(|grant| of(grant.delivery)).sum(),
            Outcome::Message(row) => content_bytes(row),
            Outcome::Repeated(first) => self.carried_bytes(first),
            _ => 0,
        }
    }

    /// Responds again with a durable outcome, this time with its contents.
    pub(crate) fn load(&mut self, ticket: Ticket, outcome: Outcome, actions: &mut Vec<Action>) {
        let held = self.attach_contents(vec![Wanted { ticket, outcome, unloaded_bytes: None }], actions);
        self.release(held, actions);
    }

    /// Attaches cached contents to responses, and starts one read per round for the rest.
    pub(super) fn attach_contents(&mut self, responses: Vec<Wanted>, actions: &mut Vec<Action>) -> Vec<Held> {
        let mut missing: Vec<Sequence> = Vec::new();
        let mut held = Vec::with_capacity(responses.len());
        let read = self.next_read;
        let mut users = 0;
        for Wanted { ticket, outcome, unloaded_bytes } in responses {
            let before = missing.len();
            let carried = if unloaded_bytes.is_some() { Vec::new() } else { carried(&outcome) };
            let mut contents = Vec::with_capacity(carried.len());
            for sequence in carried {
                let known = self.content_of(sequence).cloned();
                if known.is_none() {
                    missing.push(sequence);
                }
                contents.push(known);
            }
            let lacks = missing.len() > before;
            users += usize::from(lacks);
            held.push(Held { ticket, outcome, contents, read: lacks.then_some(read), unloaded_bytes });
        }
        if users > 0 {
            self.next_read += 1;
            let content_read = ContentRead::new(missing, users, &self.contents);
            actions.push(Action::Contents(read, content_read.asked.clone()));
            self.content_reads.insert(read, content_read);
        }
        held
    }

    /// Releases the responses of a durable commit, except those that still wait for contents.
    pub(super) fn release(&mut self, responses: Vec<Held>, actions: &mut Vec<Action>) {
        for answer in responses {
            let waits = answer.read.and_then(|read| self.content_reads.get_mut(&read));
            match waits {
                Some(read) if read.result.is_none() => read.held.push(answer),
                _ => self.emit(answer, actions),
            }
        }
    }

    fn emit(&mut self, mut answer: Held, actions: &mut Vec<Action>) {
        if let Some(id) = answer.read
            && let Some(read) = self.content_reads.get_mut(&id)
        {
            fill(&mut answer, read);
            read.users -= 1;
            if read.users == 0 {
                self.content_reads.remove(&id);
            }
        }
        let Held { ticket, mut outcome, mut contents, unloaded_bytes, .. } = answer;
        if unloaded_bytes.is_some() {
            let answer = EnvironmentAnswer { outcome, contents: Vec::new(), unloaded_bytes };
            return actions.push(Action::Answer(ticket, answer));
        }
        let damaged = self.withhold_damaged(&mut outcome, &mut contents);
        if contents.iter().any(Option::is_none) {
            // A batch is delivered whole or not at all.
            let is_batch = matches!(outcome, Outcome::App(_));
            let lost =
                outcome.leases().into_iter().zip(&contents).filter(|(_, own)| is_batch || own.is_none());
            self.revoke(lost.map(|(lease, _)| lease).collect(), &damaged);
        }
        let contents = attach(&mut outcome, contents);
        actions.push(Action::Answer(ticket, EnvironmentAnswer { outcome, contents, unloaded_bytes }));
    }

    /// Revokes undelivered leases, except those that the core is quarantining.
    pub(super) fn revoke(&mut self, mut leases: Vec<LeaseRef>, damaged: &[LeaseRef]) {
        leases.retain(|lease| !damaged.contains(lease));
        if !leases.is_empty() {
            self.notify(Command::Undo(leases));
        }
    }

    /// Supplies the result of an [`Action::Contents`] read.
    pub fn contents_read(
        &mut self,
        id: ReadId,
        result: Vec<Option<Arc<MessageContent>>>,
        actions: &mut Vec<Action>,
    ) {
        let Some(read) = self.content_reads.get_mut(&id) else { return };
        read.finish(result);
        for answer in std::mem::take(&mut read.held) {
            self.emit(answer, actions);
        }
    }
}

fn fill(answer: &mut Held, read: &ContentRead) {
    let Some(result) = &read.result else { return };
    for (sequence, slot) in carried(&answer.outcome).into_iter().zip(&mut answer.contents) {
        if slot.is_none() {
            *slot = result.get(&sequence).cloned().flatten();
        }
    }
}
