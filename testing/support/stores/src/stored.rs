//! The stored rows of an environment.

use millpond_rules::id::Sequence;
use millpond_rules::queue::{DeliveryRow, UploadRow};

/// The rows of one environment, each list in key order. This is not a consistent snapshot if commits run
/// concurrently.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Stored {
    /// Deliveries of queues.
    pub deliveries: Vec<DeliveryRow>,
    /// Keys of chunks.
    pub chunks: Vec<(Sequence, u32)>,
    /// Uploads.
    pub uploads: Vec<UploadRow>,
}
