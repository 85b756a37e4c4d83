//! Group commit: a round applies pending commands, seals them into one commit and attaches their responses to
//! it.

use std::sync::Arc;

use millpond_rules::command::WaiterId;
use millpond_rules::{ChangeSet, Command, DeliveryChange, Effect, Outcome, RowKey, Stamp, planted};

use super::reads::OpenRead;
use super::responses::{Reply, Wanted};
use super::{
    Action, BUSY_AFTER_MAIL, Environment, InFlight, Mail, PushNotice, READ_ROUNDS_MAX, Request, event_answer,
};

impl Environment {
    /// Runs one round at the time in `stamp`. Does nothing while the pipeline is full.
    pub fn step(&mut self, stamp: &Stamp, actions: &mut Vec<Action>) {
        if self.pipeline_is_full() {
            return;
        }
        self.rounds += 1;
        let mut responses = Vec::new();
        if !self.mailbox.is_empty() {
            self.mail_seen_at = stamp.now;
        }
        self.busy = stamp.now.since(self.mail_seen_at) < BUSY_AFTER_MAIL;
        self.core.set_busy(self.busy);
        // Before the worker's nack, which could drop the message.
        if std::mem::take(&mut self.has_new_damage) {
            self.run_jobs(stamp, &mut responses, actions);
        }
        self.absorb_pages(stamp);
        // Respond to completed browses before any command that is applied after them.
        self.carry_out_effects(&mut responses);
        self.take_external(stamp, &mut responses, actions);
        if self.core.next_due().is_some_and(|due| due <= stamp.now) {
            self.apply(Mail::new(None, Command::Tick), stamp, &mut responses, actions);
        }
        let commands = self.apply_mail(stamp, &mut responses, actions);
        self.run_jobs(stamp, &mut responses, actions);
        self.carry_out_effects(&mut responses);
        let changes = self.core.seal();
        self.start_scans(actions);
        self.read_external(actions);
        self.emit_round(changes, commands, responses, actions);
        self.claim_due_leases();
        self.begin_claim_reads(actions);
        let held = self.settings.contents_bytes;
        self.contents.shrink(held, self.durable);
    }

    /// Returns how many commands were applied.
    fn apply_mail(&mut self, stamp: &Stamp, responses: &mut Vec<Wanted>, actions: &mut Vec<Action>) -> usize {
        let mut bytes = 0;
        let mut batch = Vec::new();
        while let Some(mail) = self.mailbox.pop_front() {
            bytes += mail.request.bytes();
            if let Some(Command::CancelWait(waiter)) = mail.request.command() {
                self.held_back.retain(|held| !held.is_abandoned(waiter.0));
                self.intake.forget_waiting(waiter.0);
            }
            if mail.request.command().is_some_and(|command| self.has_to_wait(command)) {
                self.held_back.push(mail);
                continue;
            }
            let Some(mail) = self.intake.defer_if_dependent(mail, stamp.now) else { continue };
            batch.push(mail);
            if batch.len() >= self.settings.batch_commands || bytes >= self.settings.batch_bytes {
                break;
            }
        }
        let mut batch = self.park_for_rows(batch, actions);
        batch.extend(self.take_chunks());
        let commands = batch.len();
        for mail in batch {
            self.apply(mail, stamp, responses, actions);
        }
        commands
    }

    /// Takes as many upload chunks as fit in one round.
    fn take_chunks(&mut self) -> Vec<Mail> {
        let mut bytes = 0;
        let mut taken = Vec::new();
        while (taken.is_empty() || bytes < self.settings.upload_batch_bytes)
            && let Some(mail) = self.chunks.pop_front()
        {
            bytes += mail.request.bytes();
            taken.push(mail);
        }
        taken
    }

    /// Defers the commands that need uncached rows, and requests all those rows in one read.
    fn park_for_rows(&mut self, batch: Vec<Mail>, actions: &mut Vec<Action>) -> Vec<Mail> {
        let mut missing = Vec::new();
        let mut parked = Vec::new();
        let mut rest = Vec::with_capacity(batch.len());
        for mail in batch {
            let lacks = mail.request.missing(&self.core);
            if lacks.is_empty() || mail.rounds >= READ_ROUNDS_MAX {
                rest.push(mail);
            } else {
                missing.extend(lacks);
                parked.push(mail);
            }
        }
        if !parked.is_empty() {
            self.read_rows(missing, parked, actions);
        }
        rest
    }

    fn read_rows(&mut self, mut keys: Vec<RowKey>, mut mails: Vec<Mail>, actions: &mut Vec<Action>) {
        // A retried command rereads all its rows, since one may have been evicted while it waited for another.
        for mail in mails.iter().filter(|mail| mail.rounds > 0) {
            keys.extend(mail.request.needed(&self.core));
        }
        keys.sort_unstable();
        keys.dedup();
        for mail in &mut mails {
            mail.rounds = mail.rounds.saturating_add(1);
        }
        let read = self.begin_read(OpenRead::rows(self.durable));
        self.parked.insert(read, mails);
        if keys.iter().any(|key| matches!(key, RowKey::Claim(_))) {
            self.claim_reads.push((self.core.next_commit(), read, keys));
        } else {
            actions.push(Action::Rows(read, keys));
        }
    }

    pub(super) fn apply(
        &mut self,
        mail: Mail,
        stamp: &Stamp,
        responses: &mut Vec<Wanted>,
        actions: &mut Vec<Action>,
    ) {
        let mut mail = mail;
        let (command, errors) = match &mut mail.request {
            Request::Queue(command) => (command, Vec::new()),
            Request::Reporting(command, errors) => (&mut **command, errors.clone()),
            Request::Job(command) => {
                let command = Arc::clone(command);
                return self.apply_job(mail, command, stamp);
            }
            Request::Event(command) => {
                return match self.core.apply_event(command, stamp) {
                    Ok(outcome) => self.event_answers.extend(mail.ticket.map(|ticket| (ticket, outcome))),
                    Err(needs) => self.read_rows(needs.0, vec![mail], actions),
                };
            }
        };
        if let Some(ticket) = mail.ticket {
            match command {
                Command::BeginUpload(begin) => begin.waiter = WaiterId(ticket),
                Command::Browse(browse) => browse.waiter = WaiterId(ticket),
                Command::Lease(lease) => lease.waiter = WaiterId(ticket),
                _ => {}
            }
        }
        match self.core.apply_reporting(command, errors, stamp) {
            Ok(Outcome::Waiting) => {
                if let Some(ticket) = mail.ticket {
                    self.waiters.insert(WaiterId(ticket), mail);
                }
            }
            Ok(outcome) => {
                match &*command {
                    Command::CancelWait(waiter) => {
                        self.waiters.remove(waiter);
                        if self.job_calls.get(&waiter.0).is_some_and(|mail| mail.is_abandoned(waiter.0)) {
                            self.job_calls.remove(&waiter.0);
                        }
                    }
                    Command::TakeExternal(page) => self.external_applied(page),
                    _ => {}
                }
                self.answer(mail, outcome, responses);
            }
            Err(needs) => self.read_rows(needs.0, vec![mail], actions),
        }
    }

    /// Queues a response, or defers the request if an earlier SQL command could change its outcome.
    fn answer(&mut self, mail: Mail, outcome: Outcome, responses: &mut Vec<Wanted>) {
        let Some(ticket) = mail.ticket else { return };
        if let Some(outcome) = self.intake.defer_if_stale(mail, outcome, self.core.environment().stamp) {
            responses.push(Wanted { ticket, reply: Reply::Queue(outcome) });
        }
    }

    fn carry_out_effects(&mut self, responses: &mut Vec<Wanted>) {
        for effect in self.core.take_effects() {
            let (waiter, outcome) = match effect {
                Effect::Answered { waiter, outcome } => (waiter, outcome),
                Effect::TriggersChanged => {
                    self.notices.push(Action::Push(PushNotice::Triggers));
                    continue;
                }
                Effect::TopicMade { topic } => {
                    self.notices.push(Action::Push(PushNotice::Topic(topic)));
                    continue;
                }
            };
            match self.waiters.remove(&waiter) {
                Some(mail) => self.answer(mail, outcome, responses),
                // The caller left during this round, so revoke its leases.
                None => self.undo(&outcome),
            }
        }
    }

    /// Revokes what an outcome granted.
    fn undo(&mut self, outcome: &Outcome) {
        match outcome {
            Outcome::Leased(grants) if !grants.is_empty() => {
                let leases = grants.iter().map(millpond_rules::outcome::Grant::lease).collect();
                self.notify(Command::Undo(leases));
            }
            Outcome::UploadBegun(Some(upload)) => self.notify(Command::CancelUpload(*upload)),
            _ => {}
        }
    }

    /// Emits the round's commit and attaches its responses.
    fn emit_round(
        &mut self,
        changes: Option<ChangeSet>,
        commands: usize,
        responses: Vec<Wanted>,
        actions: &mut Vec<Action>,
    ) {
        if let Some(changes) = &changes {
            self.keep_contents(changes);
        }
        let responses = self.attach_contents(responses, actions);
        let notices = std::mem::take(&mut self.notices);
        let event_answers = std::mem::take(&mut self.event_answers);
        match changes {
            Some(changes) if planted!(AnswerBeforeCommit) => {
                let commit = changes.commit;
                self.commits.push_back(InFlight {
                    commit,
                    sealed_at: self.stamp(),
                    commands,
                    responses: Vec::new(),
                    event_answers,
                    notices,
                });
                actions.push(Action::Commit(Box::new(changes)));
                self.release(responses, actions);
            }
            Some(changes) => {
                self.commits.push_back(InFlight {
                    commit: changes.commit,
                    sealed_at: self.stamp(),
                    commands,
                    responses,
                    event_answers,
                    notices,
                });
                actions.push(Action::Commit(Box::new(changes)));
            }
            // Nothing changed, so the responses only wait for earlier commits.
            None => match self.commits.back_mut() {
                Some(last) => {
                    last.responses.extend(responses);
                    last.event_answers.extend(event_answers);
                    last.notices.extend(notices);
                }
                None => {
                    self.release(responses, actions);
                    actions.extend(event_answers.into_iter().map(event_answer));
                    actions.extend(notices);
                }
            },
        }
    }

    fn keep_contents(&mut self, changes: &ChangeSet) {
        for message in &changes.messages {
            self.contents.insert(changes.commit, message.sequence, Arc::clone(&message.content));
        }
        for copy in &changes.copies {
            self.contents.insert_copy(changes.commit, *copy);
        }
        for change in &changes.deliveries {
            if let DeliveryChange::Remove(sequence) = change {
                self.contents.remove(*sequence);
            }
        }
    }
}
