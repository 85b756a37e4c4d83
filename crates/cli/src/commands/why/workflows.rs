//! Advice on the jobs of workflows: departures, refused signals and failed steps.

use millpond_client::diagnosis::{MessageDiagnosis, MessageReason};

/// Returns the advice for a job, or `None` if the usual one applies. Only the server's sentence tells some cases apart.
pub(super) fn on_job(queue: &str, id: &str, found: &MessageDiagnosis) -> Option<String> {
    let steps = format!("`millpond job steps {queue} {id}`");
    let says = |clause: &str| found.sentence.contains(clause);
    match found.reason {
        MessageReason::Departed => Some(format!(
            "compare the handler with {steps}, then deploy a release that repeats those steps and guards its change with the job's version"
        )),
        MessageReason::WaitingForSignal if says("; the workflow's schema has refused ") => Some(format!(
            "see the refused data with {steps}, then send a valid signal, or deploy a release whose schema accepts it"
        )),
        MessageReason::Dead if says("or if the retry names it") => Some(format!(
            "fix the cause, then run `millpond job retry {queue} {id}`, with --step NAME for each failed step after which another started"
        )),
        _ => None,
    }
}
