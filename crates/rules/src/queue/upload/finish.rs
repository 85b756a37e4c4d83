//! Turns a completed upload into a message.
//!
//! The message keeps the sequence of its chunks. That was allocated when the upload started and does not
//! reflect arrival order, so `entered` gets a new value, as it does for a move.
//!
//! Validation order: the checks in `send.rs`, the upload and its length, quotas.

use std::sync::Arc;

use crate::apply::Stop;
use crate::id::{QueueNumber, UploadId};
use crate::outcome::{Outcome, Rejection};
use crate::queue::send::{Form, SendPlan, new_row};
use crate::queue::{FinishUpload, Send, Sent};
use crate::stamp::Stamp;
use crate::state::{Core, Totals};

impl Core {
    pub(crate) fn finish_upload(&mut self, finish: &FinishUpload, stamp: &Stamp) -> Result<Outcome, Stop> {
        let plan = self.plan_send(&finish.send, Form::Uploaded, stamp)?;
        let sent = match plan {
            SendPlan::Repeated(sent) => {
                if let Some(upload) = finish.upload {
                    self.drop_upload(upload);
                }
                sent
            }
            SendPlan::Fresh { queue, send } => {
                let bytes: u64 = send.messages.iter().map(|message| message.content.data.size_bytes()).sum();
                let whole = |id: &UploadId| self.uploads.open(id).is_some_and(|upload| upload.bytes == bytes);
                let Some(upload) = finish.upload.filter(whole) else {
                    return Err(Rejection::UploadLost.into());
                };
                self.check_quotas(&[SendPlan::Fresh { queue, send }], Totals::default())?;
                self.make_message(upload, queue, send, stamp)
            }
        };
        self.start_waiting_uploads(stamp);
        Ok(Outcome::Sent(sent))
    }

    fn make_message(&mut self, id: UploadId, number: QueueNumber, send: &Send, stamp: &Stamp) -> Sent {
        let none = Sent { ids: Vec::new(), repeated: false };
        let chunks = self.uploads.chunks_of(&id);
        let Some(&upload) = self.uploads.open(&id) else { return none };
        let entered = self.allocate_sequence();
        let (Some(queue), Some(message)) = (self.queues.get_mut(&number), send.messages.first()) else {
            return none;
        };
        let mut row = new_row(message, queue, id.sequence, id.nonce, stamp.now, self.jump);
        row.entered = entered;
        row.chunks = chunks;
        queue.note_sent(stamp.now);
        let message_id = row.message_id();
        self.batch.messages.push((id.sequence, Arc::clone(&message.content), chunks));
        self.take_upload(id.sequence);
        self.write_row(row);
        self.route(id.sequence, &message.content);
        self.remember_send(number, send, id.sequence, upload.nonce_seed, stamp.now);
        Sent { ids: vec![message_id], repeated: false }
    }
}
