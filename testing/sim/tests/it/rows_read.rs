//! Calls that read few rows however much is stored, on a server without a cache.

use std::time::Duration;

use millpond_rules::job::{
    Fetch, JobAction, JobGroup, JobId, JobQueueChange, JobTarget, NewJob, NewSignal, NewStep, Policy,
    RateLimit, SentJob, SettleJobs, Signalled, Span, StepKind, StepStored,
};
use millpond_rules::{Command, JobCommand, JobOutcome, Outcome};

use crate::server::Server;

/// The most entries that a step or a signal may read.
const STEP_ENTRIES_MAX: usize = 20;
const SIGNALS: u32 = 120;

fn server() -> Server {
    let mut server = Server::uncached(Duration::ZERO);
    server.call(Command::Job(JobCommand::CreateQueue {
        queue: "q".into(),
        policy: Policy::Standard,
        settings: Default::default(),
    }));
    server
}

fn call(server: &mut Server, command: JobCommand, entries_max: usize) -> JobOutcome {
    server.entries_read = 0;
    let outcome = server.call(Command::Job(command));
    assert!(server.entries_read <= entries_max, "{} entries were read for {outcome:?}", server.entries_read);
    let Outcome::Job(outcome) = outcome else { panic!("{outcome:?}") };
    outcome
}

/// Returns the result of the last job.
fn send(server: &mut Server, jobs: Vec<NewJob>) -> SentJob {
    match call(server, JobCommand::Send("q".into(), jobs), 100) {
        JobOutcome::Sent(mut sent) => sent.pop().expect("a result"),
        other => panic!("{other:?}"),
    }
}

/// Returns whether the signal is new.
fn signal(server: &mut Server, id: JobId, number: u32) -> bool {
    let text = number.to_string();
    let new = NewSignal {
        id,
        name: "s".into(),
        data: Some(text.as_str().into()),
        idempotency_key: Some(text.into()),
    };
    match call(server, JobCommand::Signal("q".into(), new.into()), STEP_ENTRIES_MAX) {
        JobOutcome::Signalled(Signalled::Sent { created, .. }) => created,
        other => panic!("{other:?}"),
    }
}

#[test]
fn signals_and_waits_are_paired_in_order_without_reading_the_others() {
    let server = &mut server();
    let id = send(server, vec![NewJob::default()]).id;
    let generation =
        server.call(Command::Job(JobCommand::Fetch("q".into(), Fetch::default()))).leases()[0].generation;
    let wait = |server: &mut Server, occurrence| {
        let step = NewStep {
            id,
            generation,
            kind: StepKind::Wait,
            name: "s".into(),
            occurrence,
            ..NewStep::default()
        };
        match call(server, JobCommand::StoreSteps("q".into(), vec![step]), STEP_ENTRIES_MAX) {
            JobOutcome::StepsStored(mut stored) => stored.remove(0),
            other => panic!("{other:?}"),
        }
    };
    // Half of the signals come before their waits, and half after.
    assert!((1..=SIGNALS / 2).all(|number| signal(server, id, number)));
    assert!((1..=SIGNALS).all(|number| matches!(wait(server, number), StepStored::Stored(..))));
    for number in 1..=SIGNALS {
        assert_eq!(signal(server, id, number), number > SIGNALS / 2);
        let StepStored::Found(step, _) = wait(server, number) else { panic!("wait {number} is lost") };
        assert_eq!(step.result, Some(number.to_string().into()));
    }
}

#[test]
fn a_debounce_holds_behind_any_backlog_of_its_key() {
    let server = &mut server();
    let mut plain = NewJob::default();
    plain.key = Some("k".into());
    let mut debounced = plain.clone();
    debounced.debounce_delay = Some(Span::seconds(60));
    for more in [1, 2, 30].into_iter().chain([1_000; 10]) {
        send(server, vec![plain.clone(); more]);
        let first = send(server, vec![debounced.clone()]);
        assert_eq!(first.refusal, None);
        let second = send(server, vec![debounced.clone()]);
        assert_eq!(second.refusal.map(|refusal| refusal.existing), Some(first.id));
    }
}

#[test]
fn a_rate_limited_fetch_steps_over_the_resumed_jobs_of_a_group_at_once() {
    const JOBS: usize = 1_000;
    let server = &mut Server::uncached(Duration::ZERO);
    let mut change = JobQueueChange::default();
    change.rate_limit = Some(Some(RateLimit { max: JOBS as u32, per: Span::seconds(3_600) }));
    change.rate_skips_resumes = true;
    server.call(Command::Job(JobCommand::CreateQueue {
        queue: "q".into(),
        policy: Policy::Standard,
        settings: change.into(),
    }));
    let mut group = JobGroup::default();
    group.id = "g".into();
    let mut job = NewJob::default();
    job.group = Some(group);
    send(server, vec![job; JOBS]);
    let mut fetch = Fetch::default();
    fetch.max_jobs = JOBS;
    let JobOutcome::Fetched(jobs) = call(server, JobCommand::Fetch("q".into(), fetch.clone()), usize::MAX)
    else {
        panic!("the fetch has failed")
    };
    assert_eq!(jobs.len(), JOBS);
    let mut steps = Vec::new();
    let mut release = SettleJobs::default();
    release.action = JobAction::Release;
    for job in jobs {
        let generation = job.delivery.lease_generation;
        steps.push(NewStep { id: job.row.id, generation, name: "a".into(), ..NewStep::default() });
        let mut target = JobTarget::default();
        target.id = job.row.id;
        release.jobs.push(target);
    }
    call(server, JobCommand::StoreSteps("q".into(), steps), usize::MAX);
    call(server, JobCommand::Settle("q".into(), release), usize::MAX);
    fetch.max_jobs = 1;
    fetch.ignore_groups.extend([Box::from("g")]);
    assert_eq!(call(server, JobCommand::Fetch("q".into(), fetch), JOBS / 2), JobOutcome::Fetched(Vec::new()));
}
