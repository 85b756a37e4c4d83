//! Cancels abandoned and stalled uploads.

use crate::id::UploadId;
use crate::outcome::Outcome;
use crate::stamp::Stamp;
use crate::state::Core;

impl Core {
    pub(crate) fn cancel_upload(&mut self, upload: UploadId, stamp: &Stamp) -> Outcome {
        self.drop_upload(upload);
        self.start_waiting_uploads(stamp);
        Outcome::Done
    }

    /// Cancels the uploads that have timed out waiting for their next chunk.
    pub(crate) fn drop_stalled_uploads(&mut self, stamp: &Stamp) {
        while let Some(upload) = self.uploads.first_stalled(stamp.now) {
            self.drop_upload(upload);
        }
        self.start_waiting_uploads(stamp);
    }
}
