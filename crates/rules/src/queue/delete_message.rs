//! Deletes one message of a queue, or one dead letter of a group.
//!
//! Validation order: queue, message, active lease.

use crate::apply::Stop;
use crate::id::QueueNumber;
use crate::outcome::{Outcome, Rejection};
use crate::queue::{DeliveryState, MessageRef};
use crate::stamp::Stamp;
use crate::state::Core;

impl Core {
    pub(crate) fn delete_message(&mut self, wanted: &MessageRef, stamp: &Stamp) -> Result<Outcome, Stop> {
        let (number, row) = self.find_message(wanted, stamp)?;
        if number != QueueNumber::NONE {
            self.refuse_job_queue(&wanted.queue)?;
        }
        let is_log = self.queues.get(&number).is_some_and(|queue| queue.row.role.is_log());
        if is_log || row.is_progress() && row.state != DeliveryState::Dead {
            // Groups may be reading it already.
            let kind = "a queue (only a dead letter can be deleted from a group)";
            return Err(Rejection::Unsuited { name: wanted.queue.clone(), wanted: kind }.into());
        }
        if row.state == DeliveryState::Leased {
            return Err(Rejection::MessageLeased { message: wanted.message, until: row.due_at }.into());
        }
        self.erase_row(row.sequence, true);
        if number != QueueNumber::NONE {
            self.batch.queues_to_serve.push(number);
        }
        Ok(Outcome::MessageDeleted)
    }
}
