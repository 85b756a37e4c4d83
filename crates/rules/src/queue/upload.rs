//! Uploads: messages whose payload arrives in chunks.

use std::sync::Arc;
use std::time::Duration;

use crate::command::WaiterId;
use crate::id::{Sequence, UploadId};
use crate::queue::{NewMessage, Send};

pub(crate) mod append;
pub(crate) mod begin;
pub(crate) mod cancel;
pub(crate) mod finish;
pub(crate) mod state;

/// Arguments of [`Command::BeginUpload`]. Nothing is stored until the first chunk arrives.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct BeginUpload {
    /// The name of the queue, topic or partition.
    pub queue: Box<str>,
    /// The message. Its [`Data::Chunked`](crate::queue::Data) holds the declared length, or 0 if that is
    /// unknown.
    pub message: NewMessage,
    /// The idempotency key that the final send will use.
    pub key: Option<Box<str>>,
    /// How long to wait for upload capacity. Range: 0 to 20 s.
    pub wait: Duration,
    /// Identifies the request while it waits.
    pub waiter: WaiterId,
}

/// Arguments of [`Command::AppendUpload`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AppendUpload {
    /// The upload to append to.
    pub upload: UploadId,
    /// The chunk's index, starting at 0. Chunks must arrive in order.
    pub number: u32,
    /// One full chunk. The last may be shorter, but not empty.
    pub data: Arc<[u8]>,
}

/// Arguments of [`Command::FinishUpload`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct FinishUpload {
    /// The value returned in [`Outcome::UploadBegun`](crate::Outcome).
    pub upload: Option<UploadId>,
    /// A send of one message whose [`Data::Chunked`](crate::queue::Data) holds the uploaded length.
    pub send: Send,
}

/// A record of chunks that belong to no message: those of an unfinished upload or a deleted message. Any that
/// exist when the environment opens are garbage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UploadRow {
    /// Key: the sequence of the chunks.
    pub sequence: Sequence,
    /// The number of these chunks that are stored, numbered from 0.
    pub chunks: u32,
}
