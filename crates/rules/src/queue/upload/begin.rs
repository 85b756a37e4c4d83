//! Starts a chunked upload. Uploads that exceed the byte limit wait in strict FIFO order.
//!
//! Validation order: queue, free space, message, wait, idempotency key, key reuse, key count, quotas,
//! concurrent uploads.

use std::time::Duration;

use crate::apply::Stop;
use crate::apply::idempotency::check_key;
use crate::command::WaiterId;
use crate::limits;
use crate::outcome::{Effect, Outcome, Rejection};
use crate::queue::BeginUpload;
use crate::queue::create::check_duration;
use crate::queue::send::{Form, check_message};
use crate::queue::upload::state::WaitingUpload;
use crate::stamp::Stamp;
use crate::state::{Core, Totals};

impl Core {
    pub(crate) fn begin_upload(&mut self, begin: &BeginUpload, stamp: &Stamp) -> Result<Outcome, Stop> {
        let queue = self.destination(&begin.queue)?;
        if self.space_low {
            return Err(Rejection::StorageFull.into());
        }
        check_message(&begin.message, &queue.row, &self.settings, Form::Announced)?;
        check_duration("wait", begin.wait, Duration::ZERO, limits::WAIT_MAX)?;
        if self.is_remembered(begin, stamp)? {
            return Ok(Outcome::UploadBegun(None));
        }
        // Count the bytes that other uploads have reserved, so that one over quota is rejected before its
        // first byte.
        let mut held = self.totals;
        held.bytes += self.uploads.reserved_bytes();
        self.check_room(held, Totals::of_content(&begin.message.content))?;
        let limit = u64::try_from(self.settings.uploads).unwrap_or(u64::MAX);
        if self.uploads.open_len() + self.uploads.line.len() >= self.settings.uploads {
            return Err(Rejection::UploadLimit { what: "uploads", limit }.into());
        }
        let bytes = begin.message.content.data.size_bytes();
        if self.uploads.line.is_empty() && self.fits(bytes) {
            return Ok(Outcome::UploadBegun(Some(self.open_upload(bytes, stamp))));
        }
        if begin.wait.is_zero() {
            return Err(self.too_many_bytes().into());
        }
        let deadline = stamp.now.plus(begin.wait);
        self.uploads.line.push_back(WaitingUpload { waiter: begin.waiter, deadline, bytes });
        self.deadlines.insert((deadline, begin.waiter));
        Ok(Outcome::Waiting)
    }

    fn is_remembered(&self, begin: &BeginUpload, stamp: &Stamp) -> Result<bool, Stop> {
        let Some(key) = &begin.key else { return Ok(false) };
        check_key(key)?;
        let Some(key) = self.dedup_key_of(&begin.queue, key) else { return Ok(false) };
        Ok(self.remembered_under(&key, stamp)?.is_some())
    }

    fn fits(&self, bytes: u64) -> bool {
        self.uploads.has_room(bytes, self.uploads.open_len() > 0, self.settings.upload_bytes)
    }

    pub(crate) fn too_many_bytes(&self) -> Rejection {
        Rejection::UploadLimit { what: "bytes", limit: self.settings.upload_bytes }
    }

    /// Starts waiting uploads in order, for as long as they fit the byte limit.
    pub(super) fn start_waiting_uploads(&mut self, stamp: &Stamp) {
        while let Some(&WaitingUpload { waiter, deadline, bytes }) = self.uploads.line.front()
            && self.fits(bytes)
        {
            self.uploads.line.pop_front();
            self.deadlines.remove(&(deadline, waiter));
            let outcome = Outcome::UploadBegun(Some(self.open_upload(bytes, stamp)));
            self.batch.effects.push(Effect::Answered { waiter, outcome });
        }
    }

    /// Removes an upload request from the wait queue. Returns whether it was waiting.
    pub(crate) fn remove_waiting_upload(&mut self, id: WaiterId, stamp: &Stamp) -> bool {
        let Some(place) = self.uploads.line.iter().position(|one| one.waiter == id) else { return false };
        if let Some(gone) = self.uploads.line.remove(place) {
            self.deadlines.remove(&(gone.deadline, id));
        }
        // It may have been blocking the requests behind it.
        self.start_waiting_uploads(stamp);
        true
    }
}
