//! Calls that need no read once the environment is warm.

use std::sync::Arc;

use millpond_rules::command::Idempotency;
use millpond_rules::job::{Fetch, JobId, NewJob, Policy};
use millpond_rules::queue::{DataKind, MessageContent, NewMessage, Send};
use millpond_rules::{Command, JobCommand, Outcome};

use crate::server::Server;

fn server() -> Server {
    let mut server = Server::new(0);
    server.call(Command::Job(JobCommand::CreateQueue {
        queue: "q".into(),
        policy: Policy::Standard,
        settings: Default::default(),
    }));
    server
}

#[test]
fn a_new_retry_key_needs_no_read_and_a_used_one_is_found_however_old() {
    let mut server = server();
    let send = |server: &mut Server, number: u32| {
        let content =
            MessageContent { attributes: "{}".into(), data_kind: DataKind::None, data: Vec::new().into() };
        let message = NewMessage { content: Arc::new(content), delay: None, priority: 0, time_to_live: None };
        let idempotency = Some(Idempotency { key: format!("millpond-retry-{number:04}").into(), digest: 1 });
        match server.call(Command::Send(Send { queue: "q".into(), messages: vec![message], idempotency })) {
            Outcome::Sent(sent) => sent.ids,
            other => panic!("{other:?}"),
        }
    };
    let first = send(&mut server, 0);
    server.row_reads = 0;
    // Neighbours arrive swapped, as those of two clients can.
    let ids: Vec<_> = (2..3_000).map(|number| send(&mut server, number ^ 1)).collect();
    assert_eq!(server.row_reads, 0);
    assert_eq!(send(&mut server, 0), first);
    for (number, ids) in (2..).zip(ids) {
        assert_eq!(send(&mut server, number ^ 1), ids);
    }
}

/// Sends pages of 1,000 jobs, fetches `max_jobs` 250 times, and returns the number of reads after the first send.
fn reads_of(pages: u128, max_jobs: usize) -> usize {
    let mut server = server();
    let job = |id| {
        let mut job = NewJob::default();
        job.id = Some(JobId(id));
        job
    };
    server.call(Command::Job(JobCommand::Send("q".into(), vec![job(0)])));
    server.row_reads = 0;
    for page in 1..=pages {
        server.call(Command::Job(JobCommand::Send(
            "q".into(),
            (page * 1_000..).take(1_000).map(job).collect(),
        )));
    }
    let mut fetch = Fetch::default();
    fetch.max_jobs = max_jobs;
    for _ in 0..250 {
        assert_eq!(
            server.call(Command::Job(JobCommand::Fetch("q".into(), fetch.clone()))).jobs().len(),
            max_jobs
        );
    }
    server.row_reads
}

#[test]
fn jobs_that_were_just_sent_are_fetched_without_a_read_even_beyond_the_ready_window() {
    assert_eq!(reads_of(25, 100), 0);
}

#[test]
fn a_backlog_that_just_overflows_the_cache_is_read_ahead() {
    let reads = reads_of(34, 4);
    assert!((1..=10).contains(&reads), "{reads} reads for 1,000 jobs");
}
