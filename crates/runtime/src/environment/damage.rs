//! Keeps messages whose stored content is damaged from being delivered.
//!
//! A leased one is removed from its response and quarantined by the core. Reads that only show a message show the
//! store's placeholder. A payload of several chunks is verified as it is downloaded: that download fails, and the
//! message is quarantined at once if it is leased, or else by its next lease.

use std::sync::Arc;

use millpond_rules::id::MessageId;
use millpond_rules::job::JobValue;
use millpond_rules::outcome::Rejection;
use millpond_rules::queue::{LeaseRef, MessageContent};
use millpond_rules::{Command, Outcome, Rows};
use millpond_store::checksum::is_damaged;

use super::Environment;
use crate::LOG_TARGET;

impl Environment {
    /// Records that a download found a damaged chunk.
    pub fn chunk_damaged(&mut self, message: MessageId) {
        report(message);
        self.contents.mark_damaged(message.sequence);
        self.core.quarantine(self.core.lease_on(message));
        self.has_new_damage = true;
    }

    /// Quarantines the damaged messages that an outcome leases, and sets their contents to `None`. Returns their leases.
    pub(super) fn withhold_damaged(
        &mut self,
        outcome: &mut Outcome,
        contents: &mut [Option<Arc<MessageContent>>],
    ) -> Vec<LeaseRef> {
        if !contents.iter().flatten().any(is_damaged) {
            return Vec::new();
        }
        if let Outcome::Repeated(first) = outcome {
            return self.withhold_damaged(first, contents);
        }
        if let Outcome::Data(view) = outcome {
            if let Some(pin) = view.pin {
                self.notify(Command::CloseData(pin));
            }
            let (name, wanted) =
                (view.message.to_string().into(), "a message whose stored payload is not damaged");
            *outcome = Outcome::Rejected(Rejection::Unsuited { name, wanted });
        }
        let mut withheld = Vec::new();
        for (lease, content) in outcome.leases().into_iter().zip(contents) {
            if content.take_if(|content| is_damaged(content)).is_some() {
                report(lease.message);
                withheld.push(lease);
            }
        }
        self.core.quarantine(withheld.iter().copied());
        withheld
    }
}

/// Logs the damaged job entries of a read. The core decides what becomes of their jobs.
pub(super) fn report_entries(rows: &Rows) {
    let entries = rows.jobs.iter().flat_map(|(_, found)| found);
    for entry in entries.filter(|entry| matches!(entry.value, JobValue::Damaged)) {
        tracing::error!(target: LOG_TARGET, entry = &*entry.key.0, "stored data of a job is damaged; run `millpond check`");
    }
}

fn report(message: MessageId) {
    tracing::error!(target: LOG_TARGET, message_id = %message, "a stored payload is damaged and was not delivered; run `millpond check`");
}
