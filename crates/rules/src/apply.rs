//! Dispatches each command to the module of its subject.
//!
//! A command either applies in full, or changes nothing and reports the rows it needs. Validation comes
//! first, in the order that each module documents; the changes that follow cannot fail. Due work on the
//! source queue may be processed before validation, since it would have happened without the command.

pub(crate) mod idempotency;
mod pause;
mod space;
pub(crate) mod take_external;
mod tasks;
mod tick;

use crate::apply::idempotency::call_key;
use crate::change::RowKey;
use crate::command::{Command, WaiterId};
use crate::outcome::{Outcome, Rejection};
use crate::queue::Send;
use crate::reach::Reach;
use crate::stamp::Stamp;
use crate::state::Core;
use crate::topic::event::EventCommand;

/// The uncached rows that a command needs. Nothing was changed. It can be applied again after [`Core::absorb_rows`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Needs(pub Vec<RowKey>);

/// The reason a command or task has not finished.
#[derive(Debug)]
pub(crate) enum Stop {
    /// It needs a share of memory of this size.
    Memory(u64),
    /// It needs these rows.
    Needs(Vec<RowKey>),
    Rejected(Rejection),
    /// It waits for other work.
    Watch,
    /// It has reached its work limit for this batch.
    Yield,
}

/// The result of a rule, which changes nothing if it stops.
pub(crate) type RuleResult<T> = Result<T, Stop>;

impl From<Rejection> for Stop {
    fn from(rejection: Rejection) -> Self {
        Self::Rejected(rejection)
    }
}

impl Core {
    /// Applies one command at the time of `stamp`, if its rows are cached. [`Core::submit`] also waits for them, and is
    /// the only way to run a command that [is a task](Command::is_task).
    ///
    /// # Errors
    /// [`Needs`], with nothing changed, if required rows are not cached.
    pub fn apply(&mut self, command: &Command, stamp: &Stamp) -> Result<Outcome, Needs> {
        self.set_stamp(stamp);
        let done = self.run_command(WaiterId(0), command, stamp);
        // Even a rejected command may have processed due work.
        self.serve_changed_queues(stamp);
        match done {
            Ok(outcome) => Ok(outcome),
            Err(Stop::Rejected(rejection)) => Ok(Outcome::Rejected(rejection)),
            Err(Stop::Needs(keys)) => Err(Needs(keys)),
            Err(Stop::Memory(_) | Stop::Watch | Stop::Yield) => Ok(Outcome::Waiting),
        }
    }

    fn run_command(&mut self, id: WaiterId, command: &Command, stamp: &Stamp) -> RuleResult<Outcome> {
        let key = if let Command::Event(event) = command { event.idempotency() } else { None };
        match key {
            Some(key) => self.once(key, command, stamp),
            None => self.dispatch(id, command, stamp),
        }
    }

    fn dispatch(&mut self, id: WaiterId, command: &Command, stamp: &Stamp) -> RuleResult<Outcome> {
        if command.is_task() && !self.keeps_records {
            return Err(Rejection::Unsupported.into());
        }
        match command {
            Command::Alert(command) => self.dispatch_alert(command, stamp).map(Outcome::Alert),
            Command::App(command) => {
                Ok(self.dispatch_app(id, command, stamp)?.map_or(Outcome::Waiting, Outcome::App))
            }
            Command::Event(command) => self.dispatch_event(command, stamp),
            Command::Evidence(command) => self.dispatch_evidence(id, command, stamp).map(Outcome::Evidence),
            Command::Job(command) => {
                Ok(self.dispatch_job(id, command, stamp)?.map_or(Outcome::Waiting, Outcome::Job))
            }
            Command::Worker(command) => {
                Ok(self.dispatch_worker(id, command, stamp)?.map_or(Outcome::Waiting, Outcome::Worker))
            }
            Command::AppendUpload(append) => self.append_upload(append, stamp),
            Command::BeginUpload(begin) => self.begin_upload(begin, stamp),
            Command::Browse(browse) => self.browse(browse, stamp),
            Command::CancelUpload(upload) => Ok(self.cancel_upload(*upload, stamp)),
            Command::CancelWait(waiter) => Ok(self.cancel_wait(*waiter, stamp)),
            Command::CloseData(pin) => Ok(self.close_data(*pin)),
            Command::CreateQueue(create) => self.create_queue(create, stamp),
            Command::DeleteMessage(wanted) => self.delete_message(wanted, stamp),
            Command::DeleteQueue(delete) => self.delete_queue(delete),
            Command::DeleteTriggers(of) => self.delete_triggers(of),
            Command::FinishUpload(finish) => self.finish_upload(finish, stamp),
            Command::GetMessage(wanted) => self.get_message(wanted, stamp),
            Command::GetQueue { queue } => self.get_queue(queue, stamp),
            Command::Lease(lease) => self.lease(lease, stamp),
            Command::LeaseMessage(lease) => self.lease_message(lease, stamp),
            Command::LeaseState { queue, lease } => self.lease_state(queue, lease, stamp),
            Command::ListTriggers => Ok(self.list_triggers()),
            Command::ListQueues { listed, after, descending, limit } => {
                self.list_queues(listed, after.as_deref(), *descending, *limit, stamp)
            }
            Command::MoveMessages(moves) => self.move_messages(moves, stamp),
            Command::Once(once) => self.once(&once.idempotency, &once.command, stamp),
            Command::OpenData(open) => self.open_data(open, stamp),
            Command::PauseQueue { queue } => self.pause_queue(queue, stamp),
            Command::PurgeQueue { queue, target } => self.purge_queue(queue, *target, stamp),
            Command::PutTriggers(put) => self.put_triggers(put, stamp),
            Command::RepeatLease(repeat) => self.repeat_lease(repeat, stamp),
            Command::ReportTrigger { id, uid, trouble } => {
                Ok(self.report_trigger(id, *uid, trouble.as_ref()))
            }
            Command::ResumeQueue { queue } => self.resume_queue(queue, stamp),
            Command::Revive(revive) => self.revive(revive, stamp),
            Command::Send(send) => self.send(send, stamp),
            Command::SetSecret(set) => self.set_secret(set, stamp),
            Command::SetSpace { low } => {
                self.space_low = *low;
                Ok(Outcome::Done)
            }
            Command::Settle(settle) => self.settle(settle, stamp),
            Command::TakeExternal(page) => self.take_external(page, stamp),
            Command::Tick => Ok(self.tick(stamp)),
            Command::Undo(leases) => self.undo(leases, stamp),
            Command::UpdateQueue(update) => self.update_queue(update, stamp),
            Command::Within(reach, command) => self.dispatch_within(reach, id, command, stamp),
        }
    }

    fn dispatch_within(
        &mut self,
        reach: &Reach,
        id: WaiterId,
        command: &Command,
        stamp: &Stamp,
    ) -> RuleResult<Outcome> {
        let outer = std::mem::replace(&mut self.reach, reach.clone());
        let outcome = self.dispatch(id, command, stamp);
        self.reach = outer;
        outcome
    }

    fn dispatch_event(&mut self, command: &EventCommand, stamp: &Stamp) -> RuleResult<Outcome> {
        Ok(Outcome::Event(match command {
            EventCommand::DeleteSubscription(delete) => return self.delete_subscription(delete),
            EventCommand::GetSubscription(id) => self.get_subscription(id)?,
            EventCommand::ListSubscriptions => self.list_subscriptions(),
            EventCommand::Locate(message) => self.locate(*message, stamp)?,
            EventCommand::Publish(publish) => self.publish(publish, stamp)?,
            EventCommand::PutSubscription(put) => self.put_subscription(put, stamp)?,
        }))
    }

    /// Returns the rows that the command is known to need, cached or not.
    fn needed(&self, command: &Command) -> Vec<RowKey> {
        let key_of = |send: &Send| self.dedup_key(send).map(RowKey::Dedup);
        match command {
            Command::BeginUpload(begin) => {
                let key = begin.key.as_ref().and_then(|key| self.dedup_key_of(&begin.queue, key));
                key.map(RowKey::Dedup).into_iter().collect()
            }
            Command::DeleteMessage(wanted) | Command::GetMessage(wanted) => {
                self.rows_of(std::iter::once(&wanted.message)).collect()
            }
            Command::Event(EventCommand::Locate(message)) => self.rows_of(std::iter::once(message)).collect(),
            Command::Event(EventCommand::Publish(publish)) => self.rows_of_publish(publish),
            Command::Event(event) => {
                event.idempotency().map(call_key).map(RowKey::Dedup).into_iter().collect()
            }
            Command::LeaseMessage(lease) => self.rows_of(std::iter::once(&lease.message)).collect(),
            Command::LeaseState { lease, .. } => self.rows_of_leases(std::iter::once(lease)).collect(),
            Command::FinishUpload(finish) => key_of(&finish.send).into_iter().collect(),
            Command::MoveMessages(moves) => self.rows_of(moves.messages.iter()).collect(),
            Command::Once(once) => {
                let key = RowKey::Dedup(call_key(&once.idempotency));
                std::iter::once(key).chain(self.needed(&once.command)).collect()
            }
            Command::OpenData(open) => self.rows_of(std::iter::once(&open.message)).collect(),
            Command::RepeatLease(repeat) => vec![RowKey::Dedup(call_key(&repeat.idempotency))],
            Command::Revive(revive) => self.rows_of(revive.messages.iter()).collect(),
            Command::Send(send) => key_of(send).into_iter().collect(),
            Command::Settle(settle) => {
                let keys = settle.sends.iter().filter_map(|send| self.dedup_key(send)).map(RowKey::Dedup);
                let leases = settle.settlements.iter().map(|settlement| &settlement.lease);
                self.rows_of_leases(leases).chain(keys).collect()
            }
            Command::TakeExternal(page) => self.rows_of_external(page).collect(),
            Command::Undo(leases) => self.rows_of_leases(leases.iter()).collect(),
            _ => Vec::new(),
        }
    }
}
