//! The size of a command, as counted against `mailbox_bytes` and `batch_bytes`.

use millpond_rules::app::AppCommand;
use millpond_rules::job::{AddMembers, JobStep, JobTarget, NewJob, NewReport};
use millpond_rules::queue::{Send, Settlement};
use millpond_rules::{Command, EventCommand, JobCommand};

/// The nominal size of a job without its payload, which bounds the number of jobs per round.
const JOB_BYTES: usize = 512;
/// The nominal size of a moved or replayed message, which limits a round to a few pages of them.
const MOVED_BYTES: usize = 1_024;

pub(crate) fn command_bytes(command: &Command) -> usize {
    let sent = |send: &Send| send.messages.iter().map(|message| message.content.held_bytes()).sum::<usize>();
    let error = |settlement: &Settlement| settlement.holder.error.as_deref().map_or(0, str::len);
    match command {
        Command::App(AppCommand::Deploy(deploy)) => deploy.bundle.len(),
        Command::AppendUpload(append) => append.data.len(),
        Command::Event(EventCommand::Publish(publish)) => {
            publish.events.iter().map(|event| event.content.held_bytes()).sum()
        }
        Command::Job(command) => job_command_bytes(command),
        Command::MoveMessages(moves) => moves.messages.len() * MOVED_BYTES,
        Command::Revive(revive) => revive.messages.len() * MOVED_BYTES,
        Command::Once(once) => command_bytes(&once.command),
        Command::Within(_, command) => command_bytes(command),
        Command::Send(send) => sent(send),
        Command::Settle(settle) => {
            settle.sends.iter().map(sent).chain(settle.settlements.iter().map(error)).sum()
        }
        _ => 0,
    }
}

fn job_command_bytes(command: &JobCommand) -> usize {
    let text = |text: &Option<Box<str>>| text.as_deref().map_or(0, str::len);
    let trace = |job: &NewJob| job.trace_context.values().map(String::len).sum::<usize>();
    let job = |job: &NewJob| JOB_BYTES + text(&job.data) + text(&job.key) + trace(job);
    let report = |new: &NewReport| {
        let chunks = new.chunks.iter().map(|chunk| size_of_val(chunk) + text(&chunk.data));
        text(&new.progress)
            + new.lines.iter().chain(&new.warnings).map(|line| line.len()).chain(chunks).sum::<usize>()
    };
    let target = |own: &JobTarget| {
        let steps: usize = own.steps.iter().map(|name| name.len()).sum();
        JOB_BYTES + text(&own.output) + own.report.as_deref().map_or(0, report) + steps
    };
    let members = |add: &AddMembers| add.jobs.iter().map(|member| job(&member.job)).sum::<usize>();
    match command {
        JobCommand::AddToBatch(_, add) => members(add),
        JobCommand::Call(_, call) => {
            let children: usize = call.jobs.iter().map(|(_, new)| JOB_BYTES + job(new)).sum();
            children + call.replay.as_deref().map_or(0, str::len)
        }
        JobCommand::Commit(steps) => steps
            .iter()
            .map(|step| match step {
                JobStep::Send(_, new) => job(new),
                JobStep::Settle(_, _, own) => target(own),
                _ => JOB_BYTES,
            })
            .sum(),
        JobCommand::CreateBatch(new, add) => job(&new.job) + members(add),
        JobCommand::Declare(declare) => declare
            .queues
            .iter()
            .map(|queue| (1 + queue.tasks.len() + queue.workflows.len()) * JOB_BYTES)
            .sum(),
        JobCommand::Flow(jobs) => jobs.iter().map(|flow| job(&flow.job)).sum(),
        JobCommand::Follow { jobs, .. } => {
            jobs.iter().map(|job| size_of_val(job) + job.queue.len() + text(&job.after)).sum()
        }
        JobCommand::Publish { job: new, .. } => job(new),
        JobCommand::Repair(_, repair) => {
            repair.data.as_ref().map_or(0, text) + repair.discard.iter().map(|name| name.len()).sum::<usize>()
        }
        JobCommand::Report(_, new) => report(new),
        JobCommand::Send(_, jobs) | JobCommand::SendAfter { jobs, .. } => jobs.iter().map(job).sum(),
        JobCommand::Settle(_, settle) => text(&settle.output) + settle.jobs.iter().map(target).sum::<usize>(),
        JobCommand::Signal(_, signal) => JOB_BYTES + signal.data.as_deref().map_or(0, str::len),
        JobCommand::StoreSteps(_, steps) => {
            let texts = steps.iter().flat_map(|step| [&step.result, &step.replay]).flatten();
            steps.len() * JOB_BYTES + texts.map(|text| text.len()).sum::<usize>()
        }
        JobCommand::Update(_, update) => update.data.as_ref().map_or(0, text),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use millpond_rules::job::{FollowedJob, Span};

    use super::*;

    #[test]
    fn a_poll_counts_its_jobs_and_their_cursors() {
        let job = FollowedJob { after: Some("0".repeat(60).into()), ..FollowedJob::default() };
        assert!(job_command_bytes(&JobCommand::Follow { jobs: vec![job; 10], wait: Span::ZERO }) > 600);
    }
}
