//! Ticks at an arbitrary time, which must have no client-visible effect.

use millpond_rules::{Command, Outcome};

use crate::auditor::{Answered, Verdict};

pub(super) fn generate() -> Command {
    Command::Tick
}

pub(super) fn predict(answered: &Answered<'_>) -> Verdict {
    match answered.outcome {
        Outcome::Done => Ok(()),
        _ => answered.out_of_place(),
    }
}
