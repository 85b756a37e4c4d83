//! Chunked payloads, derived from their message's token so that a reader can verify them.

use std::sync::Arc;

use millpond_rules::CoreSettings;
use millpond_rules::command::Idempotency;
use millpond_rules::queue::{BeginUpload, Data, DataKind, MessageContent, NewMessage, Send};

use crate::auditor::{Token, attributes_of, token_of};

fn chunk_bytes(settings: &CoreSettings) -> u64 {
    u64::try_from(settings.chunk_bytes).unwrap_or(u64::MAX)
}

/// Returns the size of a token's payload: two to five chunks. Failures would interrupt most larger uploads.
#[must_use]
pub fn bytes_of(token: Token, settings: &CoreSettings) -> u64 {
    let chunk = chunk_bytes(settings);
    let most = if token.is_multiple_of(4) { 4 * chunk } else { chunk };
    chunk + 1 + millpond_rules::mix(token) % most
}

/// Returns one chunk of a token's payload. It is empty past the end.
#[must_use]
pub fn data_of(token: Token, number: u32, settings: &CoreSettings) -> Vec<u8> {
    let chunk = chunk_bytes(settings);
    let begin = u64::from(number) * chunk;
    let end = (begin + chunk).min(bytes_of(token, settings));
    (begin..end).map(|at| millpond_rules::mix(token ^ (at << 32)).to_le_bytes()[0]).collect()
}

/// Returns the content of a message with a chunked payload of `bytes` bytes.
pub(super) fn content(token: Token, bytes: u64) -> Arc<MessageContent> {
    let data = Data::Chunked { bytes };
    Arc::new(MessageContent { attributes: attributes_of(token), data_kind: DataKind::Binary, data })
}

/// Returns the send that finishes an upload of `bytes` bytes.
pub(super) fn send(begin: &BeginUpload, bytes: u64) -> Send {
    let token = token_of(&begin.message.content);
    let message = NewMessage { content: content(token, bytes), ..begin.message.clone() };
    let digest = u128::from(token % 2);
    let idempotency = begin.key.clone().map(|key| Idempotency { key, digest });
    Send { queue: begin.queue.clone(), messages: vec![message], idempotency }
}
