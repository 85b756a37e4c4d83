//! A job's attempts under orders of events that few seeds reach.

use millpond_rules::job::limits::OUTAGE_GRACES_MAX;
use millpond_rules::job::{
    Fetch, Find, JobAction, JobId, JobQueueChange, JobState, JobStep, JobTarget, JobValue, NewJob, Policy,
    Span,
};
use millpond_rules::record::Record;
use millpond_rules::{Command, JobCommand};

use crate::server::{Server, for_each_read_order};

const HEARTBEAT: Span = Span::seconds(10);

fn start_job(server: &mut Server) -> JobTarget {
    let mut change = JobQueueChange::default();
    change.options.heartbeat = Some(Some(HEARTBEAT));
    server.call(Command::Job(JobCommand::CreateQueue {
        queue: "q".into(),
        policy: Policy::Standard,
        settings: change.into(),
    }));
    server.call(Command::Job(JobCommand::Send("q".into(), vec![NewJob::default()])));
    let mut target = JobTarget::default();
    target.id = server.call(Command::Job(JobCommand::Fetch("q".into(), Fetch::default()))).jobs()[0].row.id;
    target
}

#[test]
fn a_job_that_one_command_fails_and_deletes_leaves_no_history() {
    for (actions, kept) in [(&[JobAction::Fail][..], 1), (&[JobAction::Fail, JobAction::Delete], 0)] {
        for_each_read_order(|server| {
            let target = start_job(server);
            let steps = actions.iter().map(|action| JobStep::Settle("q".into(), *action, target.clone()));
            server.submit(Command::Job(JobCommand::Commit(steps.collect())));
            server.apply();
            let histories = server.commits().flat_map(|commit| &commit.records_put).filter(
                |record| matches!(record, Record::Job(entry) if matches!(entry.value, JobValue::History(_))),
            );
            assert_eq!(histories.count(), kept);
        });
    }
}

#[test]
fn a_job_that_one_command_sends_and_deletes_is_counted_in_its_commit() {
    for_each_read_order(|server| {
        let (mut target, mut job) = (start_job(server), NewJob::default());
        (target.id, job.id) = (JobId(1), Some(JobId(1)));
        let send = JobStep::Send("q".into(), job.into());
        let delete = JobStep::Settle("q".into(), JobAction::Delete, target);
        server.submit(Command::Job(JobCommand::Commit(vec![send, delete])));
        server.apply();
        let stored = server.commits().flat_map(|commit| &commit.counters).last();
        assert_eq!(stored.map(|counters| counters.total_sent), Some(2));
    });
}

#[test]
fn one_long_stall_does_not_use_up_the_grace_periods() {
    for_each_read_order(|server| {
        start_job(server);
        (0..=OUTAGE_GRACES_MAX).for_each(|_| server.stall(2 * HEARTBEAT.duration()));
        assert_eq!(server.commits().count(), usize::from(OUTAGE_GRACES_MAX), "one per extension");
        server.run_until_idle();
        let found = server.call(Command::Job(JobCommand::Find("q".into(), Find::default())));
        assert_eq!(found.jobs()[0].state(), JobState::Active);
    });
}
