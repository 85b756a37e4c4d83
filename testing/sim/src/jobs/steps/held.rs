//! A worker's view of a job, and the steps that it writes.

use millpond_rules::id::LeaseGeneration;
use millpond_rules::job::{AfterFailure, JobId, NewStep, Span, StepAction, StepKind, StepState, StepView};

use super::NAMES;
use crate::random::Random;

/// A lease that a worker believes it holds.
pub(super) struct Held {
    pub(super) id: JobId,
    pub(super) generation: LeaseGeneration,
    /// The steps that it has seen under this lease.
    pub(super) seen: Vec<StepView>,
}

impl Held {
    pub(super) fn pending(&self) -> Vec<u32> {
        self.seen.iter().filter(|step| step.row.state == StepState::Pending).map(|step| step.number).collect()
    }

    /// Draws the steps whose outcomes the handler passes on.
    pub(super) fn failed(&self, random: &mut Random) -> Vec<u32> {
        let ended = self.seen.iter().filter(|step| step.row.state != StepState::Pending);
        let failed = ended
            .filter(|step| step.row.is_failure() || step.row.kind == StepKind::Wait && random.chance(300));
        failed.map(|step| step.number).collect()
    }

    pub(super) fn step(&self, random: &mut Random) -> NewStep {
        let width = random.one_of(&[1, 200]);
        let base = NewStep {
            id: self.id,
            generation: self.generation,
            order: Some(random.count(1, 99)),
            replay: Some(format!("{:width$}", random.below(1_000)).into()),
            ..NewStep::default()
        };
        if let Some(seen) = random.pick(&self.seen).filter(|_| random.chance(300)) {
            let actions =
                [StepAction::Cancel, StepAction::Read, StepAction::Receive].map(|action| action(seen.number));
            return NewStep { action: random.one_of(&actions), name: seen.row.name.clone(), ..base };
        }
        let (name, replay) =
            (random.one_of(&NAMES).into(), base.replay.clone().filter(|_| random.chance(500)));
        let named = NewStep { name, occurrence: random.count(1, 3), replay, ..base };
        let span = Span(random.one_of(&[0, 500, 20_000]));
        let (duration, order) = (random.chance(500).then_some(span), random.chance(800).then_some(0));
        // A result names its lease, and all have one length, so that only the text shows a replaced one.
        let result = Some(format!("[{},{}]", self.generation.0, random.between(1_000, 9_999)).into());
        match random.below(16) {
            0 => NewStep { action: StepAction::Input, replay: result, ..named },
            1..3 => NewStep { kind: StepKind::Sleep, duration: Some(span), order, ..named },
            3..8 => NewStep { kind: StepKind::Wait, duration, order, ..named },
            8..12 => NewStep { result, duration, ..named },
            _ => {
                let then = random.one_of(&[
                    AfterFailure::Final,
                    AfterFailure::Replay,
                    AfterFailure::Retry(duration),
                ]);
                NewStep { action: StepAction::Fail { tries: random.count(1, 3), then }, result, ..named }
            }
        }
    }
}
