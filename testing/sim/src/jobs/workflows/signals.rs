//! Checks that no signal is lost or taken twice, however often workers refuse and accept it.

use millpond_rules::JobCommand;
use millpond_rules::job::{StepAction, StepKind, StepState, StepView};

use super::Change;
use crate::auditor::{Verdict, demand};
use crate::driver::Driver;
use crate::jobs::steps::journals;

fn in_state(steps: &[StepView], kind: StepKind, state: StepState) -> impl Iterator<Item = &StepView> {
    steps.iter().filter(move |step| step.row.kind == kind && step.row.state == state)
}

pub(super) fn check(change: &Change<'_>, driver: &mut Driver) -> Verdict {
    check_pairs(&change.steps)?;
    let is_discard = change.is_discard();
    let holders = change.old_steps.iter().filter(|step| match step.row.kind {
        StepKind::Signal => step.row.state == StepState::Pending,
        StepKind::Wait => step.row.state == StepState::Completed && !is_discard,
        _ => false,
    });
    for holder in holders {
        let copies = journals::copies(&change.steps, holder.result.as_deref());
        demand!(copies == 1, "the data of {holder:?} is stored {copies} times in {:?}", change.steps);
    }
    if is_discard { Ok(()) } else { check_refusals(change, driver) }
}

fn check_pairs(steps: &[StepView]) -> Verdict {
    let waits = in_state(steps, StepKind::Wait, StepState::Completed);
    let mut taken: Vec<_> = waits.filter_map(|wait| Some(wait.row.signal?.0)).collect();
    taken.sort_unstable();
    let signals = || in_state(steps, StepKind::Signal, StepState::Completed);
    demand!(signals().map(|signal| signal.number).eq(taken), "a signal is lost or doubled: {steps:?}");
    demand!(signals().all(|signal| !signal.row.is_refused), "a wait holds a refused signal: {steps:?}");
    let has_wait = in_state(steps, StepKind::Wait, StepState::Pending).next().is_some();
    let has_signal =
        in_state(steps, StepKind::Signal, StepState::Pending).any(|signal| !signal.row.is_refused);
    demand!(!(has_wait && has_signal), "a wait has missed its signal: {steps:?}");
    Ok(())
}

/// Checks that only a worker refuses or accepts a signal, and that a wait which was received keeps its own.
fn check_refusals(change: &Change<'_>, driver: &mut Driver) -> Verdict {
    let action = match change.request {
        Some(JobCommand::StoreSteps(_, steps)) => Some(steps[0].action),
        _ => None,
    };
    for (old, new) in change.kept_steps() {
        let is_received = old.row.order > Some(0);
        demand!(!is_received || old.row.signal == new.row.signal, "{old:?} has another signal in {new:?}");
        if old.row.is_refused == new.row.is_refused {
            continue;
        }
        let (event, number) = match action {
            Some(StepAction::AcceptSignal { signal, .. }) if old.row.is_refused => {
                ("accepted signals", Some(signal))
            }
            Some(StepAction::RefuseSignal { signal, .. }) if new.row.is_refused => {
                ("refused signals", Some(signal))
            }
            _ => ("", None),
        };
        demand!(number == Some(new.number), "{old:?} has become {new:?} without its worker");
        driver.note(event);
    }
    Ok(())
}
