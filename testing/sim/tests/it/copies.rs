//! Leases of copies that are not committed yet and whose content is not cached.
//!
//! The store creates a copy's content in its commit, and the engine's read of that content runs concurrently. Each
//! test runs with the read before, between and after the commits in flight.

use std::sync::Arc;
use std::time::Duration;

use millpond_rules::command::WaiterId;
use millpond_rules::job::{Fetch, JobAction, JobId, JobTarget, NewJob, Policy, Redrive, SettleJobs, Span};
use millpond_rules::queue::spec::QueueSpec;
use millpond_rules::queue::{
    AppendUpload, BeginUpload, CreateQueue, Data, DataKind, FinishUpload, Holder, Lease, MessageContent,
    NewMessage, Require, Send, Settle, SettleAction, Settlement,
};
use millpond_rules::topic::event::{PutSubscription, SubscriptionSpec};
use millpond_rules::topic::{NewTrigger, PutTriggers, Reading, Start, TriggerSpec};
use millpond_rules::{Command, DeliveryChange, EventCommand, JobCommand, JobOutcome, Outcome};
use millpond_runtime::environment::Ticket;

use crate::server::{CHUNK_BYTES, Server, for_each_read_order};

const TOPIC: &str = "topics/t";
const GROUP: &str = "topics/t/groups/g";
const DEAD: &str = "dead";
const JOB_DATA: &str = "[1]";
const WAIT: Duration = Duration::from_secs(20);

fn create(server: &mut Server, name: &str, spec: QueueSpec) {
    let (name, start, annotations) = (name.into(), Start::Earliest, "{}".into());
    server.call(Command::CreateQueue(CreateQueue { name, start, spec, annotations, validate_only: false }));
}

fn message(data: Data) -> NewMessage {
    let content = MessageContent { attributes: r#"{"type":"a"}"#.into(), data_kind: DataKind::Binary, data };
    NewMessage { content: Arc::new(content), delay: None, priority: 0, time_to_live: None }
}

fn send_to_topic(message: &NewMessage) -> Send {
    Send { queue: TOPIC.into(), messages: vec![message.clone()], idempotency: None }
}

fn long_poll(queue: &str) -> Command {
    Command::Lease(Lease {
        queue: queue.into(),
        max_messages: 1,
        min_messages: 1,
        visibility_timeout: None,
        wait: WAIT,
        max_wait: None,
        waiter: WaiterId(0),
        reading: Reading::default(),
    })
}

/// Asserts that a long poll returned the message, and that its content came from the store.
fn assert_delivered(server: &mut Server, poll: Ticket, message: &NewMessage) {
    let answer = server.response(poll);
    let Outcome::Leased(grants) = &answer.outcome else { panic!("{answer:?}") };
    assert_eq!(answer.contents, [Arc::clone(&message.content)], "{answer:?}");
    assert!(server.has_read(grants[0].message.sequence), "the content was cached");
}

/// Creates a group that moves a message to [`DEAD`] after one delivery.
fn create_group(server: &mut Server) {
    create(server, DEAD, QueueSpec::default());
    create(server, TOPIC, QueueSpec::topic());
    create(server, GROUP, QueueSpec::topic());
    let spec =
        TriggerSpec { max_deliveries: Some(1), dead_letter_queue: Some(DEAD.into()), ..Default::default() };
    let target = "http://localhost/".into();
    let triggers = vec![NewTrigger { id: "x".into(), topic: "t".into(), group: "g".into(), target, spec }];
    server.call(Command::PutTriggers(PutTriggers { deployment: None, triggers, validate_only: false }));
}

/// Fails the group's message while a long poll waits on [`DEAD`]. Returns the ticket of that poll.
fn dead_letter(server: &mut Server) -> Ticket {
    let Outcome::Leased(grants) = server.call(long_poll(GROUP)) else { panic!("the lease was rejected") };
    let poll = server.submit(long_poll(DEAD));
    server.run_until_idle();
    let (lease, action) = (grants[0].lease(), SettleAction::Nack(None));
    let settlements = vec![Settlement { queue: GROUP.into(), lease, action, holder: Holder::default() }];
    server.call(Command::Settle(Settle { settlements, sends: Vec::new(), require: Require::Fresh }));
    poll
}

#[test]
fn a_long_poll_returns_a_dead_letter_of_a_group() {
    for_each_read_order(|server| {
        create_group(server);
        let message = message(b"abc".as_slice().into());
        server.call(Command::Send(send_to_topic(&message)));
        let poll = dead_letter(server);
        assert_delivered(server, poll, &message);
    });
}

#[test]
fn a_long_poll_returns_a_chunked_dead_letter_of_a_group() {
    for_each_read_order(|server| {
        create_group(server);
        let begin = BeginUpload {
            queue: TOPIC.into(),
            message: message(Data::Chunked { bytes: 0 }),
            key: None,
            wait: Duration::ZERO,
            waiter: WaiterId(0),
        };
        let Outcome::UploadBegun(Some(upload)) = server.call(Command::BeginUpload(begin)) else {
            panic!("the upload did not begin")
        };
        for number in 0..2 {
            let data = vec![7; CHUNK_BYTES].into();
            server.call(Command::AppendUpload(AppendUpload { upload, number, data }));
        }
        let message = message(Data::Chunked { bytes: 2 * CHUNK_BYTES as u64 });
        server.call(Command::FinishUpload(FinishUpload {
            upload: Some(upload),
            send: send_to_topic(&message),
        }));
        let poll = dead_letter(server);
        assert_delivered(server, poll, &message);
    });
}

#[test]
fn a_long_poll_returns_a_message_of_a_subscription() {
    for_each_read_order(|server| {
        create(server, TOPIC, QueueSpec::topic());
        // A commit makes one copy, so the source has left the cache before the last copy is made.
        for queue in ["a", "b", "c"] {
            create(server, queue, QueueSpec::default());
            let put = PutSubscription::new(queue, SubscriptionSpec::new("t", queue));
            server.call(Command::Event(EventCommand::PutSubscription(put)));
        }
        let poll = server.submit(long_poll("c"));
        let message = message(b"abc".as_slice().into());
        server.call(Command::Send(send_to_topic(&message)));
        assert_delivered(server, poll, &message);
    });
}

/// Creates three job queues and leases a job in `work`. Returns the command that moves the job to [`DEAD`].
fn start_job(server: &mut Server) -> JobCommand {
    for queue in [DEAD, "work", "again"] {
        server.call(Command::Job(JobCommand::CreateQueue {
            queue: queue.into(),
            policy: Policy::Standard,
            settings: Box::default(),
        }));
    }
    let mut job = NewJob::default();
    (job.data, job.options.dead_letter) = (Some(JOB_DATA.into()), Some(Some(DEAD.into())));
    server.call(Command::Job(JobCommand::Send("work".into(), vec![job])));
    let fetched = server.call(Command::Job(JobCommand::Fetch("work".into(), Fetch::default())));
    let mut target = JobTarget::default();
    target.id = fetched.jobs()[0].row.id;
    let mut settle = SettleJobs::default();
    (settle.action, settle.jobs) = (JobAction::FailTerminal, vec![target]);
    JobCommand::Settle("work".into(), settle)
}

fn start_fetch(server: &mut Server, queue: &str) -> Ticket {
    let mut fetch = Fetch::default();
    fetch.wait = Span::from(WAIT);
    let ticket = server.submit(Command::Job(JobCommand::Fetch(queue.into(), fetch)));
    server.run_until_idle();
    ticket
}

/// Asserts that a fetch returned the job, and that its content came from the store.
fn assert_fetched(server: &mut Server, fetch: Ticket) {
    let outcome = server.response(fetch).outcome;
    let Outcome::Job(JobOutcome::Fetched(jobs)) = &outcome else { panic!("{outcome:?}") };
    let payloads: Vec<_> = jobs.iter().flat_map(|job| &job.content).map(|own| own.data.held()).collect();
    assert_eq!(payloads, [JOB_DATA.as_bytes()], "{outcome:?}");
    assert!(server.has_read(jobs[0].delivery.message), "the content was cached");
}

#[test]
fn a_fetch_returns_a_dead_letter_of_a_job() {
    for_each_read_order(|server| {
        let fail = start_job(server);
        let fetch = start_fetch(server, DEAD);
        server.call(Command::Job(fail));
        assert_fetched(server, fetch);
    });
}

/// Returns the ID of the dead letter that a commit in flight creates.
fn uncommitted_dead_letter(server: &Server) -> JobId {
    let id = server.commits().flat_map(|changes| &changes.deliveries).find_map(|change| match change {
        DeliveryChange::Insert(row) => row.job.as_ref().filter(|job| job.source.is_some()).map(|job| job.id),
        _ => None,
    });
    id.expect("a commit in flight creates a dead letter")
}

#[test]
fn a_fetch_returns_a_redriven_job_whose_dead_letter_is_not_committed_either() {
    for_each_read_order(|server| {
        let fail = start_job(server);
        let fetch = start_fetch(server, "again");
        server.submit(Command::Job(fail));
        server.apply();
        let mut redrive = Redrive::default();
        (redrive.ids, redrive.destination) = (vec![uncommitted_dead_letter(server)], Some("again".into()));
        server.submit(Command::Job(JobCommand::Redrive(DEAD.into(), redrive)));
        server.apply();
        let copies: Vec<_> = server.commits().flat_map(|changes| &changes.copies).collect();
        assert!(matches!(copies[..], [first, second] if first.to == second.from), "{copies:?}");
        server.run_until_idle();
        assert_fetched(server, fetch);
    });
}
