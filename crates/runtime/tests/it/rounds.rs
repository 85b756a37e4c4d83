//! When a round starts, and which commands it commits.

use std::sync::Arc;
use std::time::Duration;

use millpond_rules::command::{Idempotency, WaiterId};
use millpond_rules::id::{CommitSequence, UploadId};
use millpond_rules::limits::CHUNK_BYTES;
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::queue::{
    AppendUpload, BeginUpload, CreateQueue, Data, DataKind, MessageContent, NewMessage, Require, Settle,
};
use millpond_rules::time::Timestamp;
use millpond_rules::{ChangeSet, Command, Outcome, RowKey, Rows, Stamp};
use millpond_runtime::environment::{Action, Environment, EnvironmentSettings, ReadId};
use millpond_store::{ExternalPage, MemoryDisk, StoreFactory};

use crate::support::{ENVIRONMENT, lease, send};

const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);

struct Machine {
    environment: Environment,
    tickets: u64,
    /// The read of the intake that is in flight.
    intake_read: Option<ReadId>,
}

impl Machine {
    /// Creates an idle environment with one queue.
    fn with_queue() -> Self {
        let (_store, opened) = MemoryDisk::new().open(ENVIRONMENT).expect("open");
        let environment = Environment::new(EnvironmentSettings::default(), opened, NOW);
        let mut machine = Self { environment, tickets: 0, intake_read: None };
        let create = CreateQueue {
            name: "mail".into(),
            start: Default::default(),
            spec: QueueSpec::default(),
            annotations: "{}".into(),
            validate_only: false,
        };
        machine.submit(Command::CreateQueue(create));
        let (commit, _) = machine.step();
        assert_eq!(machine.committed(commit), 1);
        machine
    }

    fn submit(&mut self, command: Command) {
        self.tickets += 1;
        self.environment.submit(self.tickets, command);
    }

    fn sends(&mut self, count: usize) {
        (0..count).for_each(|_| self.submit(send("mail", "hello")));
    }

    /// Runs one round, and returns its commit and the number of messages stored.
    fn step(&mut self) -> (CommitSequence, usize) {
        let changes = self.changes();
        (changes.commit, changes.messages.len())
    }

    fn changes(&mut self) -> Box<ChangeSet> {
        let mut commits = self.actions().into_iter().filter_map(|action| match action {
            Action::Commit(changes) => Some(changes),
            _ => None,
        });
        commits.next_back().expect("a commit")
    }

    fn actions(&mut self) -> Vec<Action> {
        let mut actions = Vec::new();
        self.environment.step(&Stamp { now: NOW, entropy: 7 }, &mut actions);
        for action in &actions {
            if let Action::External(read, _) = action {
                self.intake_read = Some(*read);
            }
        }
        actions
    }

    /// Creates an idle environment with one queue, which knows whether applications can write to its intake.
    fn with_intake(is_shared: bool) -> Self {
        let mut machine = Self::with_queue();
        machine.finish_intake_read(is_shared);
        machine.actions();
        machine
    }

    fn finish_intake_read(&mut self, is_shared: bool) {
        let read = self.intake_read.take().expect("a read is in flight");
        self.environment.external_read(read, ExternalPage { is_shared, ..ExternalPage::default() });
    }

    fn leases(&mut self, count: usize) {
        (0..count).for_each(|_| self.submit(lease("mail", Duration::ZERO)));
    }

    /// Begins an upload without storing any chunk.
    fn begin_upload(&mut self) -> UploadId {
        let data = Data::Chunked { bytes: 0 };
        let content = MessageContent { attributes: "{}".into(), data_kind: DataKind::Binary, data };
        let message = NewMessage { content: Arc::new(content), delay: None, priority: 0, time_to_live: None };
        let (wait, waiter) = (Duration::ZERO, WaiterId(0));
        let begin = BeginUpload { queue: "mail".into(), message, key: None, wait, waiter };
        self.submit(Command::BeginUpload(begin));
        let upload = self.actions().into_iter().find_map(|action| match action {
            Action::Answer(_, answer) => match answer.outcome {
                Outcome::UploadBegun(upload) => upload,
                _ => None,
            },
            _ => None,
        });
        upload.expect("it begins")
    }

    /// Completes a commit, and returns the number of responses released.
    fn committed(&mut self, commit: CommitSequence) -> usize {
        let mut actions = Vec::new();
        self.environment.committed(commit, &mut actions);
        let answered = |action: &&Action| matches!(action, Action::Answer(_, answer) if !matches!(answer.outcome, Outcome::Rejected(_)));
        actions.iter().filter(answered).count()
    }
}

#[test]
fn a_round_waits_until_it_is_as_large_as_the_commit_in_flight() {
    let mut machine = Machine::with_queue();
    machine.sends(4);
    let (first, stored) = machine.step();
    assert_eq!(stored, 4);
    machine.sends(3);
    assert!(!machine.environment.has_work(NOW));
    assert_eq!(machine.environment.wants_mail(), 1);
    machine.sends(1);
    assert!(machine.environment.has_work(NOW));
    let (second, stored) = machine.step();
    assert_eq!(stored, 4);
    machine.sends(100);
    assert!(!machine.environment.has_work(NOW), "two commits are under way");
    assert_eq!(machine.committed(first), 4);
    assert_eq!(machine.committed(second), 4);
}

#[test]
fn the_end_of_a_commit_starts_a_round_of_the_pending_commands() {
    let mut machine = Machine::with_queue();
    machine.sends(50);
    let (first, _) = machine.step();
    machine.sends(1);
    assert!(!machine.environment.has_work(NOW));
    assert_eq!(machine.committed(first), 50);
    assert!(machine.environment.has_work(NOW));
    let (second, stored) = machine.step();
    assert_eq!(stored, 1);
    assert_eq!(machine.committed(second), 1);
    assert!(!machine.environment.has_work(NOW));
    assert_eq!(machine.environment.wants_mail(), 1, "one command is worth a round when nothing is under way");
}

#[test]
fn sends_whose_reads_finish_together_keep_to_the_batch_limit() {
    let mut machine = Machine::with_queue();
    let limit = EnvironmentSettings::default().batch_commands;
    for number in 0..limit + 5 {
        let Command::Send(mut keyed) = send("mail", "hello") else { panic!("a send") };
        keyed.idempotency = Some(Idempotency { key: number.to_string().into(), digest: 1 });
        machine.submit(Command::Send(keyed));
    }
    for action in [machine.actions(), machine.actions()].into_iter().flatten() {
        let Action::Rows(read, keys) = action else { panic!("only reads are expected") };
        let absent = |key| match key {
            RowKey::Dedup(key) => (key, None),
            other => panic!("unexpected read of {other:?}"),
        };
        let dedup = keys.into_iter().map(absent).collect();
        machine.environment.rows_read(read, Rows { snapshot: CommitSequence(1), dedup, ..Rows::default() });
    }
    let (first, stored) = machine.step();
    assert_eq!(stored, limit);
    assert_eq!(machine.committed(first), limit);
    assert!(machine.environment.has_work(NOW));
    assert_eq!(machine.step().1, 5);
}

/// Chunks are queued separately and a round takes 1 MiB of them, so a send that follows many chunks is still
/// in the next commit.
#[test]
fn a_send_overtakes_earlier_upload_chunks() {
    let mut machine = Machine::with_queue();
    let upload = machine.begin_upload();
    for number in 0..10 {
        let data = vec![7; CHUNK_BYTES].into();
        machine.submit(Command::AppendUpload(AppendUpload { upload, number, data }));
    }
    machine.sends(1);
    let mut chunks = Vec::new();
    for round in 0..3 {
        let changes = machine.changes();
        assert_eq!(changes.messages.len(), usize::from(round == 0));
        chunks.push(changes.chunks.len());
        machine.committed(changes.commit);
    }
    assert_eq!(chunks, [4, 4, 2]);
    assert!(!machine.environment.has_work(NOW));
}

#[test]
fn requests_share_an_intake_read_that_overlaps_the_commit_in_flight() {
    let mut machine = Machine::with_intake(true);
    machine.sends(2);
    let (first, _) = machine.step();
    machine.leases(1);
    assert!(!machine.environment.has_work(NOW), "one request is not worth a read yet");
    machine.leases(1);
    assert!(machine.environment.has_work(NOW));
    assert!(matches!(machine.actions()[..], [Action::External(..)]));

    machine.leases(1);
    machine.finish_intake_read(true);
    let (second, _) = machine.step();
    assert_eq!(machine.committed(first), 2);
    assert_eq!(machine.committed(second), 2, "the third lease arrived after the read had started");
    assert!(matches!(machine.actions()[..], [Action::External(..)]));
}

#[test]
fn acks_wait_for_the_intake_only_with_the_lease_that_follows_them() {
    let acks =
        || Command::Settle(Settle { settlements: Vec::new(), sends: Vec::new(), require: Require::Fresh });
    let mut machine = Machine::with_intake(true);
    machine.submit(acks());
    assert!(matches!(machine.actions()[..], [Action::Answer(..)]));
    machine.submit(acks());
    machine.leases(1);
    assert!(matches!(machine.actions()[..], [Action::External(..)]));
}

#[test]
fn no_request_reads_an_intake_that_applications_cannot_write_to() {
    let mut machine = Machine::with_intake(false);
    machine.sends(1);
    machine.leases(2);
    let (commit, _) = machine.step();
    assert_eq!((machine.committed(commit), machine.intake_read), (3, None));
}
