//! A period in which the server is paused. However long consumers poll, it must deliver nothing, send no alert, change no
//! message and become idle. The checks that follow it show that a restart resumes the work.

use std::time::Duration;

use millpond_rules::queue::DeliveryRow;
use millpond_rules::{Command, Outcome, Rejection};
use millpond_runtime::environment::Action;

use super::Simulation;
use crate::auditor::{Breach, Verdict, demand};

/// Longer than any poll waits.
const ROUND: Duration = Duration::from_secs(40);
const BEYOND_RETENTION: Duration = Duration::from_secs(30 * 24 * 3600);

/// Restarts the server paused, submits `polls` a few times, and restarts it as usual.
pub(crate) fn pause_server(world: &mut impl Simulation, polls: &[Command]) -> Verdict {
    world.stop_faults()?;
    world.run_until_idle()?;
    world.crash()?;
    let driver = world.driver();
    let (before, now) = (driver.dump()?, driver.now());
    driver.note("paused servers");
    driver.open.environment.pause(now);
    // Rarely long, since the later checks need work that has not expired.
    let last_round = if driver.streams.faults.chance(200) { BEYOND_RETENTION } else { ROUND };
    for round in [ROUND, last_round] {
        let driver = world.driver();
        driver.paused_polls = Some(polls.len());
        for poll in polls {
            driver.submit(poll.clone());
        }
        world.run_until_idle()?;
        world.driver().clock.pass(round);
        world.run_until_idle()?;
        let left = world.driver().paused_polls.take();
        demand!(left == Some(0), "a paused server does not respond to {left:?} polls");
    }
    // The window of a rate limit still slides, which returns its group's jobs to the ready index.
    let unlisted = |row| DeliveryRow { listed: false, turn: None, ..row };
    let [old, new] = [before, world.driver().dump()?]
        .map(|dump| dump.deliveries.into_iter().map(unlisted).collect::<Vec<_>>());
    demand!(old == new, "a paused server changed {old:?} to {new:?}");
    world.crash()
}

/// Checks what a paused server emits, and counts its responses.
pub(super) fn receive(action: &Action, polls: &mut usize) -> Verdict {
    let Action::Answer(_, answer) = action else {
        return Err(Breach(format!("a paused server emits {action:?}")));
    };
    let is_quiet = match &answer.outcome {
        Outcome::Rejected(rejection) => {
            matches!(rejection, Rejection::QueueNotFound { .. } | Rejection::WaiterLimit { .. })
        }
        outcome => outcome.leases().is_empty(),
    };
    demand!(is_quiet, "a paused server returns {:?}", answer.outcome);
    *polls -= 1;
    Ok(())
}
