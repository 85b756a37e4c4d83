//! The findings of a diagnosis that other commands mention too.

use millpond_client::diagnosis::Diagnosis;
use millpond_client::{Client, Why as Reason};

use crate::commands::reader::Reader;

/// Returns whether messages wait in a queue that has received dead letters. Only a note says so.
pub(crate) fn is_dead_letter_queue(diagnosis: &Diagnosis) -> bool {
    diagnosis.notes.iter().any(|note| note.starts_with("It is a dead-letter queue"))
}

/// Returns whether a sentence quotes the server's report on a push that succeeded without an ack. No field says so.
pub(super) fn mentions_missing_ack(sentence: &str) -> bool {
    // A key without payloads does not see the report itself.
    [", whose handler did not ack the message", "because a 2xx response is not an ack"]
        .iter()
        .any(|text| sentence.contains(text))
}

/// Returns whether a push is waiting for its ack, or the latest attempt has failed for lack of one.
pub(super) fn lacks_acks(diagnosis: &Diagnosis) -> bool {
    let mut notes = diagnosis.notes.iter().filter(|note| !note.starts_with("An earlier attempt"));
    notes.any(|note| mentions_missing_ack(note))
}

/// Replaces the reason `empty` for display if messages were lost, so that the advice is not just to send one.
pub(crate) async fn mention_losses(client: &Client, reader: &Reader, why: &mut Reason) {
    if why.reason == "empty"
        && client.diagnose(reader.source()).await.is_ok_and(|found| !found.losses.is_empty())
    {
        why.reason.clear();
        why.detail += &format!("; some left without being processed: see `millpond why {}`", reader.words());
    }
}
