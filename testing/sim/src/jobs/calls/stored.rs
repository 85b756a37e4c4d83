//! Reads the stored calls, and checks that each step follows its outcomes and that no entry is left behind.

use std::collections::BTreeSet;
use std::sync::Arc;

use millpond_rules::id::{QueueNumber, Sequence};
use millpond_rules::job::{CallProgress, ChildRow, ChildState, JobState, JobValue, StepState, StepView};
use millpond_rules::time::Timestamp;

use super::Commit;
use crate::auditor::{Verdict, demand};
use crate::jobs::steps::journals;
use crate::jobs::stored::{Job, Stored};

impl Stored {
    /// Iterates over the jobs that are not dead letters or notifications.
    pub(super) fn originals(&self) -> impl Iterator<Item = &Job> {
        self.jobs.values().filter(|job| job.row.source.is_none())
    }

    pub(super) fn text_of(&self, job: &Job, kind: &str) -> Option<Box<str>> {
        let entry =
            self.entries.get(&*format!("{:08x}/{kind}/{:012x}", job.delivery.queue.0, job.order().0))?;
        if let JobValue::Text(text) = entry { Some(Box::from(&**text)) } else { None }
    }

    pub(super) fn calls_of(&self, job: &Job) -> impl Iterator<Item = (StepView, CallProgress)> + use<> {
        journals::steps(self, job)
            .into_iter()
            .filter_map(|step| step.row.call.clone().map(|call| (step, *call)))
    }

    pub(super) fn calls_in_use(&self) -> BTreeSet<Sequence> {
        self.jobs.values().flat_map(|job| self.calls_of(job)).map(|(_, call)| call.id).collect()
    }

    /// Iterates over the entries with a prefix that are outside any queue.
    fn shared(&self, prefix: &str) -> impl Iterator<Item = &JobValue> + use<'_> {
        let prefix: Arc<str> = format!("{:08x}/{prefix}", QueueNumber::NONE.0).into();
        let entries = self.entries.range(Arc::clone(&prefix)..);
        entries.take_while(move |(key, _)| key.starts_with(&*prefix)).map(|(_, value)| value)
    }

    pub(super) fn outcomes(&self, call: Sequence) -> Vec<&ChildRow> {
        let entries = self.shared(&format!("outcome/{:012x}/", call.0));
        entries
            .filter_map(|value| if let JobValue::Child(child) = value { Some(&**child) } else { None })
            .collect()
    }

    pub(super) fn has_due_chore(&self) -> bool {
        self.shared(&format!("chore/{:016x}/", 0)).next().is_some()
    }
}

pub(super) fn check_steps(commit: &Commit<'_>) -> Verdict {
    let Commit { before, after, .. } = commit;
    for job in after.originals().filter(|job| job.row.redriven_as().is_none()) {
        let had_failed = before.jobs.get(&job.order()).is_some_and(|was| was.state() == JobState::Failed);
        let mut bytes = 0;
        for (step, call) in after.calls_of(job) {
            let outcomes = after.outcomes(call.id);
            bytes += outcomes
                .iter()
                .map(|outcome| 128 + outcome.output.as_deref().map_or(0, str::len) as u64)
                .sum::<u64>();
            check_progress(&step, &call, &outcomes)?;
            let row = &step.row;
            let is_right = match row.state {
                StepState::Cancelled => row.superseded,
                StepState::Completed => true,
                StepState::Failed | StepState::TimedOut => {
                    row.superseded || row.order != Some(0) || !(had_failed && job.is_unfinished())
                }
                StepState::Pending => job.is_unfinished() || job.state() == JobState::Completed,
            };
            demand!(is_right, "{step:?} does not fit {job:?}");
            // A step can be seen to pass its deadline just before its job becomes ready.
            let is_open = row.state == StepState::Pending || row.ended_at == row.deadline;
            let is_awaited =
                job.row.suspension(&job.delivery).is_some_and(|awaited| awaited.name == row.name);
            demand!(is_open || !is_awaited, "a job stays suspended after {step:?}: {job:?}");
        }
        let counted = job.row.journal.as_ref().map_or(0, |journal| journal.outcome_bytes);
        demand!(counted == bytes, "outcomes of {bytes} bytes are miscounted in {job:?}");
    }
    Ok(())
}

fn check_progress(step: &StepView, call: &CallProgress, outcomes: &[&ChildRow]) -> Verdict {
    let count = |state| outcomes.iter().filter(|outcome| outcome.state == state).count() as u32;
    let completed = count(ChildState::Completed);
    let failed = outcomes.len() as u32 - completed - count(ChildState::Pending);
    demand!((call.completed, call.failed) == (completed, failed), "{step:?} miscounts {outcomes:?}");
    let state = match failed {
        _ if matches!(step.row.state, StepState::Cancelled | StepState::TimedOut) => return Ok(()),
        _ if call.started < call.total || completed + failed < call.total => StepState::Pending,
        0 => StepState::Completed,
        _ => StepState::Failed,
    };
    let only = outcomes.first().filter(|_| call.total == 1 && state != StepState::Pending);
    let result = only.and_then(|outcome| outcome.output.as_deref());
    demand!(
        (step.row.state, step.result.as_deref()) == (state, result),
        "{step:?} does not follow {outcomes:?}"
    );
    Ok(())
}

pub(super) fn check_idle(stored: &Stored, now: Timestamp) -> Verdict {
    let mut timers = BTreeSet::new();
    for (step, call) in
        stored.originals().filter(|job| job.is_unfinished()).flat_map(|job| stored.calls_of(job))
    {
        if let Some(deadline) = step.row.deadline.filter(|_| step.row.state == StepState::Pending) {
            demand!(deadline > now, "a call has not timed out: {step:?}");
            timers.insert(call.id);
        }
    }
    let calls = stored.calls_in_use();
    let lists = stored.jobs.values().filter(|job| job.is_unfinished()).flat_map(|job| &job.row.wait_lists);
    let lists: BTreeSet<_> = lists.copied().collect();
    for (key, value) in &stored.entries {
        let (owners, owner) = match key.split('/').collect::<Vec<_>>()[1..] {
            ["awaited" | "awaiting", list, ..] => (&lists, list),
            ["call" | "called" | "outcome", call, ..] => (&calls, call),
            ["chore", _, call] => (&timers, call),
            _ => continue,
        };
        let is_owned = u64::from_str_radix(owner, 16).is_ok_and(|owner| owners.contains(&Sequence(owner)));
        demand!(is_owned, "{key} is left behind: {value:?}");
    }
    Ok(())
}
