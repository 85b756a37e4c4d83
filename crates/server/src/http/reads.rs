//! The memory budget for peeks, lists and lookups of plain messages, which also load histories and can gather several
//! pages. A request reserves the most that it can load before it loads anything, and waits if the budget is used up.

use std::time::Duration;

use crate::error::ApiError;
use crate::http::extract::Environment;
use crate::http::pool::{Pool, Share};

const SERVER_KIB: usize = 64 << 10;
const ENVIRONMENT_KIB: usize = 16 << 10;
const WAIT_MAX: Duration = Duration::from_secs(10);
const _: () = assert!(Read::Page as usize <= ENVIRONMENT_KIB && ENVIRONMENT_KIB < SERVER_KIB);

/// What a request loads. The value is its share of the budget, in KiB.
#[derive(Clone, Copy)]
pub(crate) enum Read {
    Message = 1 << 10,
    Page = 8 << 10,
}

pub(crate) struct Reads(Pool);

impl Default for Reads {
    fn default() -> Self {
        Self(Pool::new(SERVER_KIB, ENVIRONMENT_KIB, WAIT_MAX))
    }
}

impl Reads {
    /// Waits for a share, which the caller holds until it has rendered its response.
    pub(crate) async fn reserve(&self, environment: &Environment, read: Read) -> Result<Share, ApiError> {
        self.0.reserve(&environment.text, read as usize).await.map_err(|limit| {
            ApiError::overloaded("too many bytes are reserved for peeks and lists".to_owned(), limit)
        })
    }
}
