//! Push handlers that extend their lease, return, and settle later from the background. Others fetch a reserved
//! message by its ID.
//!
//! Independent draws would rarely take all of these steps on one lease before it runs out.

use std::collections::VecDeque;

use millpond_rules::Command;
use millpond_rules::queue::{Holder, LeaseRef, Require, Settle, SettleAction, Settlement};
use millpond_rules::time::Timestamp;
use millpond_rules::topic::{LeaseMessage, Reading};

use super::is_poisoned;
use crate::auditor::Auditor;
use crate::names::{Kind, kind_of};
use crate::random::Random;

/// The requests that such a handler has yet to send.
#[derive(Clone, Debug, Default)]
pub struct Background(VecDeque<Command>);

impl Background {
    /// Sometimes gives a group's new lease to a handler, if none is at work.
    pub fn offer(&mut self, queue: &str, lease: LeaseRef, auditor: &Auditor, random: &mut Random) {
        if kind_of(queue) != Kind::Group || !self.0.is_empty() || !random.chance(150) {
            return;
        }
        if random.chance(300) {
            self.settle(queue, lease, SettleAction::Reserve, None);
            let (message, reading) = (lease.message, Reading::default());
            let fetch = LeaseMessage { queue: queue.into(), message, visibility_timeout: None, reading };
            self.0.push_back(Command::LeaseMessage(fetch));
            return;
        }
        let mut extend = || SettleAction::Extend(Some(random.millis(1_000, 20_000)));
        let mut actions = vec![extend(), SettleAction::EndCall, extend()];
        match random.below(4) {
            0 | 1 if !is_poisoned(auditor, &lease.message) => actions.push(SettleAction::Ack),
            2 => actions.push(SettleAction::Nack(Some(random.millis(0, 5_000)))),
            _ => {}
        }
        for action in actions {
            let asked_at = random.chance(500).then(|| Timestamp::ZERO.plus(random.millis(0, 6)));
            self.settle(queue, lease, action, asked_at);
        }
    }

    /// Returns the handler's next request.
    pub fn next_request(&mut self) -> Option<Command> {
        self.0.pop_front()
    }

    fn settle(&mut self, queue: &str, lease: LeaseRef, action: SettleAction, asked_at: Option<Timestamp>) {
        let holder = Holder { asked_at, ..Holder::default() };
        let settlements = vec![Settlement { queue: queue.into(), lease, action, holder }];
        self.0.push_back(Command::Settle(Settle { settlements, sends: Vec::new(), require: Require::Fresh }));
    }
}
