//! Fetches the visibility timeout and backlog of a worker's queue or group.

use std::time::Duration;

use crate::client::Client;
use crate::error::{Error, ErrorCode};
use crate::request::NewGroup;
use crate::source::{GroupReader, Source};
use crate::topic::Group;

/// The properties of a queue or group that a worker needs.
pub(super) struct SourceStatus {
    pub(super) visibility_timeout: Option<Duration>,
    /// The number of ready, delayed and leased messages.
    pub(super) unfinished_count: u64,
    pub(super) paused: bool,
}

impl SourceStatus {
    pub(super) async fn of(client: &Client, source: &Source) -> Result<Self, Error> {
        match source {
            Source::Queue(queue) => {
                let queue = client.get_queue(queue).await?;
                Ok(Self {
                    visibility_timeout: queue.spec.visibility_timeout,
                    unfinished_count: queue.status.unfinished_count(),
                    paused: queue.status.paused,
                })
            }
            Source::Group(reader) => {
                let group = group_of(client, reader).await?;
                Ok(Self {
                    visibility_timeout: group.spec.visibility_timeout,
                    unfinished_count: group.status.unfinished_count(),
                    paused: group.status.paused,
                })
            }
        }
    }
}

/// Returns the group, creating it if necessary, so that its timeout is known before the first lease.
async fn group_of(client: &Client, reader: &GroupReader) -> Result<Group, Error> {
    let GroupReader { topic, group, start, .. } = reader;
    match client.get_group(topic, group).await {
        Err(error) if error.code() == Some(&ErrorCode::GroupNotFound) => {}
        answer => return answer,
    }
    match client.create_group(topic, &NewGroup::named(group), *start).await {
        Err(error) if error.code() == Some(&ErrorCode::GroupAlreadyExists) => {
            client.get_group(topic, group).await
        }
        answer => answer,
    }
}
