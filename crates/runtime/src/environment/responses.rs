//! Holds responses until their commit is durable and their message contents are loaded.

use std::sync::Arc;

use millpond_rules::app::{AppOutcome, BatchMessage};
use millpond_rules::command::LeaseRef;
use millpond_rules::id::Sequence;
use millpond_rules::outcome::Rejection;
use millpond_rules::row::MessageContent;
use millpond_rules::{Command, JobOutcome, Outcome};

use crate::environment::reads::ContentRead;
use crate::environment::{Action, Environment, ReadId, Ticket};

/// The durable response to a command.
#[derive(Debug)]
pub struct EnvironmentAnswer {
    /// The command's outcome.
    pub outcome: Outcome,
    /// The contents of the messages in `outcome`, in the same order.
    pub contents: Vec<Arc<MessageContent>>,
}

/// An outcome that can carry message contents.
#[derive(Debug)]
pub(crate) enum Reply {
    Queue(Outcome),
    Job(JobOutcome),
}

/// A response before its contents are attached.
#[derive(Debug)]
pub(crate) struct Wanted {
    pub(crate) ticket: Ticket,
    pub(crate) reply: Reply,
}

/// A response that waits for its commit.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) ticket: Ticket,
    pub(crate) reply: Reply,
    contents: Vec<Option<Arc<MessageContent>>>,
    /// The read that supplies the missing `contents`.
    read: Option<ReadId>,
}

/// Returns the messages whose contents a response includes.
fn carried(reply: &Reply) -> Vec<Sequence> {
    let outcome = match reply {
        Reply::Queue(outcome) => outcome,
        Reply::Job(outcome) => {
            let batch = outcome.batch_messages().iter().map(|own| own.delivery.message);
            return outcome.jobs().iter().map(|job| job.delivery.message).chain(batch).collect();
        }
    };
    match outcome {
        Outcome::Browsed(page) if page.contents => page.deliveries.iter().map(|row| row.message).collect(),
        Outcome::Data(view) => vec![view.message.sequence],
        Outcome::Leased(grants) => grants.iter().map(|grant| grant.message.sequence).collect(),
        Outcome::Message(row) => vec![row.message],
        _ => Vec::new(),
    }
}

/// Removes messages that have since been deleted from a response.
fn remove_missing(outcome: &mut Outcome, contents: &[Option<Arc<MessageContent>>]) {
    let mut present = contents.iter().map(Option::is_some);
    let mut is_present = || present.next().unwrap_or(false);
    match outcome {
        Outcome::Browsed(page) => page.deliveries.retain(|_| is_present()),
        Outcome::Leased(grants) => grants.retain(|_| is_present()),
        Outcome::Message(row) if !is_present() => {
            *outcome = Outcome::Rejected(Rejection::MessageNotFound { message: row.message_id() });
        }
        _ => {}
    }
}

impl Environment {
    /// Attaches cached contents to responses, and starts one read per round for the rest.
    pub(super) fn attach_contents(&mut self, responses: Vec<Wanted>, actions: &mut Vec<Action>) -> Vec<Held> {
        let mut missing: Vec<Sequence> = Vec::new();
        let mut held = Vec::with_capacity(responses.len());
        let read = self.next_read;
        let mut users = 0;
        for Wanted { ticket, reply } in responses {
            let before = missing.len();
            let carried = carried(&reply);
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
            held.push(Held { ticket, reply, contents, read: lacks.then_some(read) });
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
        let Held { ticket, mut reply, mut contents, .. } = answer;
        let damaged = self.withhold_damaged(&mut reply, &mut contents);
        let mut outcome = match reply {
            Reply::Queue(outcome) => outcome,
            Reply::Job(outcome) => {
                return actions.push(Action::JobAnswer(ticket, self.fill_jobs(outcome, contents, &damaged)));
            }
        };
        if contents.iter().any(Option::is_none) {
            self.revoke_missing(&outcome, &contents, &damaged);
            remove_missing(&mut outcome, &contents);
        }
        let contents = contents.into_iter().flatten().collect();
        actions.push(Action::Answer(ticket, EnvironmentAnswer { outcome, contents }));
    }

    /// Adds contents to jobs and batches. A lease whose message was deleted before it could be read is revoked.
    fn fill_jobs(
        &mut self,
        mut outcome: JobOutcome,
        contents: Vec<Option<Arc<MessageContent>>>,
        damaged: &[LeaseRef],
    ) -> JobOutcome {
        let mut lost = Vec::new();
        if let JobOutcome::Fetched(jobs) | JobOutcome::Found(jobs, _) = &mut outcome {
            jobs.iter_mut().zip(contents).for_each(|(job, content)| job.content = content);
        } else if let JobOutcome::App(AppOutcome::Leased(_, leased)) = &mut outcome
            && let Some(batch) = leased
        {
            batch.messages.iter_mut().zip(contents).for_each(|(own, content)| own.content = content);
            if let Some(batch) =
                leased.take_if(|batch| batch.messages.iter().any(|own| own.content.is_none()))
            {
                lost.extend(batch.messages.iter().map(BatchMessage::lease));
            }
        }
        if let JobOutcome::Fetched(jobs) = &mut outcome {
            lost.extend(jobs.extract_if(.., |job| job.content.is_none()).map(|job| job.lease()));
        }
        self.revoke(lost, damaged);
        outcome
    }

    /// Revokes a group's leases on messages that were deleted from the topic before they could be read.
    fn revoke_missing(
        &mut self,
        outcome: &Outcome,
        contents: &[Option<Arc<MessageContent>>],
        damaged: &[LeaseRef],
    ) {
        let Outcome::Leased(grants) = outcome else { return };
        let gone = grants.iter().zip(contents).filter(|(_, content)| content.is_none());
        self.revoke(gone.map(|(grant, _)| grant.lease()).collect(), damaged);
    }

    /// Revokes undelivered leases, except those that the core is quarantining.
    fn revoke(&mut self, mut leases: Vec<LeaseRef>, damaged: &[LeaseRef]) {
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
    for (sequence, slot) in carried(&answer.reply).into_iter().zip(&mut answer.contents) {
        if slot.is_none() {
            *slot = result.get(&sequence).cloned().flatten();
        }
    }
}
