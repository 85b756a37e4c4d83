//! Checks what one commit does to a job's steps, their keys and its payload.

use millpond_rules::JobCommand;
use millpond_rules::job::{FromStep, JobState, NewRepair, StepKind, StepRow, StepState, StepView};

use super::World;
use crate::auditor::{Verdict, demand};
use crate::jobs::steps::journals;
use crate::jobs::stored::{Job, Stored};

fn has_completed(row: &StepRow, kind: StepKind) -> bool {
    row.kind == kind && row.state == StepState::Completed
}

fn has_had_effect(row: &StepRow) -> bool {
    has_completed(row, StepKind::Run)
        || has_completed(row, StepKind::Wait) && row.order > Some(0)
        || row.call.as_ref().is_some_and(|call| call.stored > 0)
}

fn is_first(repair: &NewRepair, step: &StepView, steps: &[StepView]) -> bool {
    let is_named = |other: &&StepView| {
        repair.from == Some(FromStep::Name(other.row.name.clone()))
            && other.row.kind != StepKind::Signal
            && !other.row.is_discarded
    };
    repair.from == Some(FromStep::Number(step.number)) || steps.iter().rfind(is_named) == Some(step)
}

/// Returns the data of the signals that the handler has yet to receive.
fn unreceived_signals(steps: &[StepView]) -> Vec<&str> {
    let has_one =
        |row: &StepRow| row.kind == StepKind::Signal || row.kind == StepKind::Wait && row.order == Some(0);
    let mut data: Vec<_> =
        steps.iter().filter(|step| has_one(&step.row)).filter_map(|step| step.result.as_deref()).collect();
    data.sort_unstable();
    data
}

impl World {
    pub(super) fn check_change(&mut self, was: &Job, job: &Job, after: &Stored) -> Verdict {
        let old = journals::steps(&self.stored, was);
        let new = journals::steps(after, job);
        let is_revived = was.state() > JobState::Active && job.state().is_queued();
        match self.command.clone() {
            Some(JobCommand::Repair(_, repair)) if is_revived => {
                demand!(repair.id == job.row.id && !repair.validate_only, "{repair:?} has changed {job:?}");
                check_job(&repair, was, job)?;
                let first = old.iter().find(|step| is_first(&repair, step, &old));
                let mut expected = unreceived_signals(&old);
                expected.retain(|data| first.is_none_or(|first| first.result.as_deref() != Some(data)));
                demand!(
                    unreceived_signals(&new) == expected,
                    "{repair:?} should have left the signals {expected:?}"
                );
                self.check_discards(&repair, &old, &new)
            }
            _ => {
                demand!(
                    was.data() == job.data() && was.row.repairs == job.row.repairs,
                    "{job:?} was {was:?}"
                );
                self.check_reuse(&old, &new)
            }
        }
    }

    fn check_discards(&mut self, repair: &NewRepair, old: &[StepView], new: &[StepView]) -> Verdict {
        let first = old.iter().find(|step| is_first(repair, step, old));
        // An earlier wait with its name has had no part in the handler's path.
        let received = first.filter(|first| first.row.order > Some(0)).map(|first| &first.row.name);
        for (was, step) in old.iter().zip(new).filter(|(was, _)| was.row.kind != StepKind::Signal) {
            let row = &was.row;
            let is_replaced = old.iter().any(|later| {
                later.number > was.number && later.row.name == row.name && later.row.kind == row.kind
            });
            if row.is_discarded || is_replaced {
                continue;
            }
            let seen = &self.seen_at_start[&(repair.id, row.name.clone())];
            let follows = received.is_some_and(|name| seen.contains(name));
            let is_later =
                first.is_some_and(|first| first.row.order > Some(0) && row.order > first.row.order);
            let was_open =
                row.order == Some(0) || is_later && (row.superseded || !has_completed(row, StepKind::Wait));
            let is_rival =
                first.is_some() && was_open && matches!(row.kind, StepKind::Sleep | StepKind::Wait);
            let is_due = Some(was) == first || follows || is_rival;
            if !step.row.is_discarded {
                demand!(!is_due, "{repair:?} has kept {was:?}, which started after {seen:?}");
                self.check_kept(repair, was, step, first)?;
                continue;
            }
            let runs_again = row.superseded || row.state != StepState::Completed;
            demand!(is_due || repair.data.is_some() && runs_again, "{repair:?} has discarded {was:?}");
            let is_allowed = Some(was) == first || !has_had_effect(row) || repair.discard.contains(&row.name);
            demand!(is_allowed, "{repair:?} has discarded {was:?}, which it does not list");
            let generation = row.key_generation + u32::from(has_completed(row, StepKind::Run));
            demand!(
                step.row.key_generation == generation,
                "{was:?} should have generation {generation}: {step:?}"
            );
            demand!(step.result.is_none() && step.row.call.is_none(), "{step:?} has kept its outcome");
            self.driver.note(match row.kind {
                StepKind::Call => "discarded calls",
                StepKind::Wait => "discarded waits",
                _ => "discarded steps",
            });
        }
        Ok(())
    }

    fn check_kept(
        &mut self,
        repair: &NewRepair,
        was: &StepView,
        step: &StepView,
        first: Option<&StepView>,
    ) -> Verdict {
        if was.row.state == StepState::Completed {
            let is_same =
                (&was.result, was.row.order) == (&step.result, step.row.order) && !step.row.superseded;
            demand!(is_same, "{repair:?} has changed {was:?} to {step:?}");
        }
        if first.is_some_and(|first| first.row.order > Some(0) && was.row.order > first.row.order) {
            self.driver.note("kept siblings");
        }
        if repair.data.is_some() {
            let is_detached = step.row.call.as_ref().is_some_and(|call| call.detached);
            let is_repeated =
                step.row.superseded && (step.row.kind == StepKind::Run || step.row.call.is_some());
            demand!(!is_repeated || is_detached, "{step:?} runs again as it did for the old payload");
            demand!(step.row.has_old_input == step.row.call.is_some(), "{step:?} would be compared");
            self.driver.note("steps kept with a new payload");
        }
        Ok(())
    }

    /// Checks that only a repair discards a step or changes its key, and that a step which runs again takes its old place.
    fn check_reuse(&mut self, old: &[StepView], new: &[StepView]) -> Verdict {
        for (was, step) in old.iter().zip(new) {
            demand!(
                was.row.key_generation == step.row.key_generation,
                "{step:?} has another key than {was:?}"
            );
            demand!(was.row.is_discarded || !step.row.is_discarded, "{was:?} was discarded without a repair");
            if was.row.is_discarded && !step.row.is_discarded {
                self.driver.note("repeated steps");
            }
        }
        for step in new.iter().skip(old.len()).filter(|step| step.row.kind != StepKind::Signal) {
            let is_free = |other: &&StepView| {
                other.row.is_discarded && (&other.row.name, other.row.occurrence) == (&step.row.name, 1)
            };
            demand!(!new.iter().any(|other| is_free(&other)), "{step:?} has not taken its place in {new:?}");
        }
        Ok(())
    }
}

fn check_job(repair: &NewRepair, was: &Job, job: &Job) -> Verdict {
    let data = repair.data.as_ref().map(|data| data.as_deref().unwrap_or_default().as_bytes());
    demand!(job.data() == data.unwrap_or(was.data()), "{repair:?} has left {job:?}");
    demand!(job.is_ready(), "{job:?} still waits after {repair:?}");
    let has_new_scope = journals::resets(job) != journals::resets(was);
    demand!(has_new_scope == data.is_some(), "the keys of {job:?} should change only with its payload");
    demand!((job.key(), job.row.workflow()) == (was.key(), was.row.workflow()), "{job:?} was {was:?}");
    let recorded = job.row.repairs.as_deref().and_then(<[_]>::last);
    let shape = recorded.map(|recorded| (recorded.from_step.is_some(), recorded.has_new_input));
    demand!(shape == Some((repair.from.is_some(), data.is_some())), "{job:?} has not recorded {repair:?}");
    Ok(())
}
