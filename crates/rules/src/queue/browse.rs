//! Reads a page of a queue's, topic's or group's messages in one state (`queue/browsing.rs`).
//!
//! Validation order: queue, page size, time range, cursor.

use crate::apply::Stop;
use crate::limits;
use crate::outcome::{Outcome, Rejection};
use crate::queue::{Browse, Cursor, DeliveryState};
use crate::stamp::Stamp;
use crate::state::Core;

impl Core {
    pub(crate) fn browse(&mut self, browse: &Browse, stamp: &Stamp) -> Result<Outcome, Stop> {
        let number = self.existing(&browse.queue)?;
        check_browse(browse)?;
        Ok(self.begin_browse(number, browse, stamp).unwrap_or(Outcome::Waiting))
    }
}

fn check_browse(browse: &Browse) -> Result<(), Rejection> {
    if browse.limit == 0 || browse.limit > limits::BROWSE_MESSAGES_MAX {
        let limit = format!("1 to {}", limits::BROWSE_MESSAGES_MAX);
        return Err(Rejection::out_of_range("max_messages", browse.limit, limit));
    }
    let is_ready = browse.state == DeliveryState::Ready;
    for (field, time) in [("start_time", browse.from), ("end_time", browse.until)] {
        if let Some(time) = time.filter(|_| is_ready) {
            let limit = "none: ready messages are not ordered by time";
            return Err(Rejection::out_of_range(field, time.as_millis(), limit));
        }
    }
    if let (Some(from), Some(until)) = (browse.from, browse.until)
        && from >= until
    {
        return Err(Rejection::out_of_range("start_time", from.as_millis(), "before end_time"));
    }
    let fits = match browse.after {
        None => true,
        Some(Cursor::Ready(_)) => is_ready,
        Some(Cursor::Due(_)) => !is_ready,
    };
    if fits {
        return Ok(());
    }
    let limit = format!("a cursor for messages in state {:?}", browse.state).to_lowercase();
    Err(Rejection::out_of_range("page_token", "a cursor for another state", limit))
}
