//! Work whose reads depend on the time finishes, although the clock advances during every read.

use std::time::Duration;

use millpond_rules::job::limits::SAMPLE_INTERVAL;
use millpond_rules::job::{JobOutcome, NewJob, Policy};
use millpond_rules::time::Timestamp;
use millpond_rules::{Command, JobCommand, Outcome};

use crate::server::Server;

#[test]
fn a_queue_is_sampled_when_its_earlier_samples_are_not_cached() {
    let mut server = Server::uncached(Duration::from_millis(5));
    server.call(Command::Job(JobCommand::CreateQueue {
        queue: "q".into(),
        policy: Policy::Standard,
        settings: Default::default(),
    }));
    for _ in 0..5 {
        server.call(Command::Job(JobCommand::Send("q".into(), vec![NewJob::default()])));
        server.stall(SAMPLE_INTERVAL);
        server.run_until_idle();
    }
    let outcome = server.call(Command::Job(JobCommand::Samples {
        queue: "q".into(),
        from: Timestamp::ZERO,
        to: Timestamp::NEVER,
        limit: 5,
    }));
    let Outcome::Job(JobOutcome::Samples(samples)) = outcome else { panic!("{outcome:?}") };
    assert_eq!(samples.iter().map(|sample| sample.gauges.queued).collect::<Vec<_>>(), [5, 4, 3, 2, 1]);
}
