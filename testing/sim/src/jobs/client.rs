//! A client that has one request in flight, and repeats it until it gets a response.

use millpond_rules::{Command, Outcome};
use millpond_runtime::environment::{Action, Ticket};

use crate::auditor::{Breach, Verdict};
use crate::driver::Simulation;

/// The number of steps within which a request must get its response.
pub(super) const STEPS_MAX: usize = 5_000;

#[derive(Default)]
pub(super) enum Request {
    #[default]
    Unsent,
    Sent(Ticket),
    Answered(Box<Outcome>),
}

impl Request {
    pub(super) fn receive(&mut self, action: Action) -> Verdict {
        let Action::Answer(_, answer) = action else { return Err(Breach(format!("unexpected {action:?}"))) };
        *self = Self::Answered(Box::new(answer.outcome));
        Ok(())
    }
}

pub(super) trait SerialClient: Simulation {
    fn in_flight(&mut self) -> &mut Request;

    fn request(&mut self, command: &Command) -> Result<Outcome, Breach> {
        for _ in 0..STEPS_MAX {
            *self.in_flight() = match std::mem::take(self.in_flight()) {
                Request::Unsent => Request::Sent(self.driver().submit(command.clone())),
                Request::Answered(outcome) => return Ok(*outcome),
                sent @ Request::Sent(_) => sent,
            };
            self.step_with_faults()?;
        }
        Err(Breach(format!("{command:?} gets no response")))
    }

    fn repeat_if_lost(&mut self, is_lost: impl Fn(Ticket) -> bool) {
        if matches!(self.in_flight(), Request::Sent(ticket) if is_lost(*ticket)) {
            self.driver().note("repeated requests");
            *self.in_flight() = Request::Unsent;
        }
    }
}
