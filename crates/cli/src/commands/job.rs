//! `millpond job`: sends, inspects and processes jobs.

mod batch;
pub(super) mod bulk;
mod calls;
mod change;
pub(super) mod failure;
pub(super) mod fetch;
mod flow;
mod follow;
pub(super) mod id;
pub(super) mod input;
mod list;
pub(super) mod options;
mod repair;
mod report;
pub(super) mod send;
mod show;
pub(super) mod state;
mod steps;
pub(super) mod survivor;
mod update;
mod wait;
pub(super) mod work;

use clap::Subcommand;

use crate::exit::Outcome;

#[derive(Debug, Subcommand)]
pub(crate) enum JobCommand {
    /// Run any number of jobs, and a final job after them
    #[command(subcommand)]
    Batch(batch::BatchCommand),
    /// List the jobs that a job has called, with their outcomes
    Calls(calls::Calls),
    /// Cancel queued or active jobs
    Cancel(change::Targets),
    /// Complete active jobs
    Complete(change::Complete),
    /// Delete jobs in any state
    Delete(change::Delete),
    /// Fail jobs, which are retried if they have retries left
    Fail(change::Fail),
    /// Fetch jobs, which makes them active
    Fetch(fetch::Fetch),
    /// Atomically send jobs that depend on each other
    Flow(flow::Flow),
    /// Print a job's stream, state and progress live, until it ends
    Follow(follow::Follow),
    /// List the jobs of a queue, a flow or all queues without fetching them
    List(list::List),
    /// List the parents of a job in a flow, with their outputs
    Parents(flow::Parents),
    /// Send a job to every queue that is subscribed to an event
    Publish(send::Publish),
    /// Delete all jobs in some states
    Purge(bulk::Purge),
    /// Move the jobs of a dead-letter queue back to their source queues
    Redrive(bulk::Redrive),
    /// Return active jobs to the queue without using an attempt
    Release(change::Release),
    /// Store the progress or log lines of an active job
    Report(report::Report),
    /// Queue cancelled jobs again
    Resume(change::Requeue),
    /// Queue failed jobs again, or one from a step or with a corrected payload
    Retry(change::Retry),
    /// Send jobs to a job queue
    Send(send::Send),
    /// Show a job's state, options, payload, output, progress, logs and failed attempts
    Show(show::Show),
    /// Send a signal to a job, which keeps it until it waits for that name
    Signal(steps::Signal),
    /// List a job's steps, sleeps, waits, calls and signals
    Steps(steps::Steps),
    /// Change queued jobs, or send one if none matches
    Update(update::Update),
    /// Run a command for each job
    Work(work::Work),
}

impl JobCommand {
    pub(crate) fn run(self) -> Outcome {
        use super::{run, run_to_end};
        match self {
            JobCommand::Batch(command) => run(command.run()),
            JobCommand::Calls(command) => run(command.run()),
            JobCommand::Cancel(targets) => run(targets.cancel()),
            JobCommand::Complete(command) => run(command.run()),
            JobCommand::Delete(command) => run(command.run()),
            JobCommand::Fail(command) => run(command.run()),
            JobCommand::Fetch(command) => run(command.run()),
            JobCommand::Flow(command) => run(command.run()),
            JobCommand::Follow(command) => run(command.run()),
            JobCommand::List(command) => run(command.run()),
            JobCommand::Parents(command) => run(command.run()),
            JobCommand::Publish(command) => run(command.run()),
            JobCommand::Purge(command) => run(command.run()),
            JobCommand::Redrive(command) => run(command.run()),
            JobCommand::Release(command) => run(command.run()),
            JobCommand::Report(command) => run(command.run()),
            JobCommand::Resume(targets) => run(targets.resume()),
            JobCommand::Retry(command) => run(command.run()),
            JobCommand::Send(command) => run(command.run()),
            JobCommand::Show(command) => run(command.run()),
            JobCommand::Signal(command) => run(command.run()),
            JobCommand::Steps(command) => run(command.run()),
            JobCommand::Update(command) => run(command.run()),
            JobCommand::Work(command) => run_to_end(command.run()),
        }
    }
}
