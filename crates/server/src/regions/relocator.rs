//! Empties the holding queue of one region, as an ordinary worker of that queue. It has no state of its own.
//!
//! A send that its region stores is acked, and one that it refuses is nacked. After any other result the lease is left to
//! expire, which spends no attempt and puts the send behind the others.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::Method;
use futures_util::future::join_all;
use millpond_rules::command::WaiterId;
use millpond_rules::limits::WAIT_MAX;
use millpond_rules::queue::{
    Data, Grant, Holder, Lease, MessageContent, OpenData, Require, Settle, SettleAction, Settlement,
};
use millpond_rules::requests::{self, Request};
use millpond_rules::topic::Reading;
use millpond_runtime::{Answer, Engine};
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::deferred;
use super::link::{Link, Unsuccessful};
use crate::config::HOLDING_ENVIRONMENT;
use crate::error::ApiError;
use crate::http::stream::DataStream;

/// The sends that are leased and relocated together.
const ROUND_MESSAGES: u32 = 100;
/// The chunked payloads that are in flight at once.
const UPLOADS_MAX: usize = 2;
const LEASE: Duration = Duration::from_secs(10);
const EXTEND_EVERY: Duration = Duration::from_secs(3);
/// The pause after a round without progress.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// A request may take this long, plus a second for every [`BYTES_PER_SECOND_MIN`] bytes.
const REQUEST_MAX: Duration = Duration::from_secs(60);
const BYTES_PER_SECOND_MIN: u64 = 64 << 10;
/// The errors that concern one send, and that a retry would meet again.
const REFUSALS: [&str; 4] = ["environment_not_found", "invalid_field", "missing_field", "payload_too_large"];

type Leased<'g> = (&'g Grant, &'g MessageContent);

enum Fate {
    Stored,
    Refused(String),
    Waiting(String),
}

struct Relocator<'a> {
    link: &'a Link,
    engine: &'a Engine,
    uploads: Semaphore,
}

/// Relocates sends until this is dropped.
pub(super) async fn run(link: &Link, engine: &Engine) {
    Relocator { link, engine, uploads: Semaphore::new(UPLOADS_MAX) }.work().await;
}

/// Groups the sends that share an idempotency key, of which the region must see the first one first.
fn by_key<'g>(grants: &'g [Grant], contents: &'g [Arc<MessageContent>]) -> Vec<Vec<Leased<'g>>> {
    let (mut groups, mut places) = (Vec::<Vec<_>>::new(), HashMap::new());
    for (grant, content) in grants.iter().zip(contents) {
        let key = deferred::key_hash(&content.attributes);
        let place = key.map_or(groups.len(), |key| *places.entry(key).or_insert(groups.len()));
        match groups.get_mut(place) {
            Some(group) => group.push((grant, &**content)),
            None => groups.push(vec![(grant, &**content)]),
        }
    }
    groups
}

impl Relocator<'_> {
    async fn work(&self) {
        loop {
            self.link.up().await;
            // An error means that no send has created the queue yet, or is an outage of the store, which the engine logs.
            if !self.engine.owns(HOLDING_ENVIRONMENT) || !self.round().await.unwrap_or(false) {
                sleep(RETRY_AFTER).await;
            }
        }
    }

    /// Returns whether it settled any send.
    async fn round(&self) -> Result<bool, ApiError> {
        let lease = requests::lease(Lease {
            queue: self.queue(),
            max_messages: ROUND_MESSAGES,
            min_messages: 1,
            visibility_timeout: Some(LEASE),
            wait: WAIT_MAX,
            max_wait: None,
            // The engine assigns the ID.
            waiter: WaiterId(0),
            reading: Reading::default(),
        });
        let Answer { outcome: grants, contents, receipt, .. } = self.submit(lease).await?;
        let relocated =
            join_all(by_key(&grants, &contents).into_iter().map(|sends| self.relocate_in_order(sends)));
        // Dropping the receipt returns the sends to the queue at once.
        let fates = tokio::select! {
            fates = relocated => fates,
            error = self.keep_leased(&grants) => return Err(error),
            () = self.link.down_for(LEASE) => return Ok(false),
        };
        let (mut settlements, mut waiting) = (Vec::new(), None);
        for (grant, fate) in fates.into_iter().flatten() {
            match fate {
                Fate::Stored => settlements.push(self.settlement(grant, SettleAction::Ack, None)),
                Fate::Refused(error) => {
                    settlements.push(self.settlement(grant, SettleAction::Nack(None), Some(error)))
                }
                Fate::Waiting(error) => waiting = Some(error),
            }
        }
        let has_progressed = !settlements.is_empty();
        if has_progressed {
            self.settle(settlements).await?;
        }
        if !self.link.has_outage() {
            self.link.note_relocation(waiting);
            receipt.into_iter().for_each(millpond_runtime::Receipt::delivered);
        }
        Ok(has_progressed)
    }

    async fn keep_leased(&self, grants: &[Grant]) -> ApiError {
        loop {
            sleep(EXTEND_EVERY).await;
            let extend = |grant| self.settlement(grant, SettleAction::Extend(Some(LEASE)), None);
            if let Err(error) = self.settle(grants.iter().map(extend).collect()).await {
                return error;
            }
        }
    }

    async fn relocate_in_order<'g>(&self, sends: Vec<Leased<'g>>) -> Vec<(&'g Grant, Fate)> {
        let mut fates = Vec::new();
        for (grant, content) in sends {
            if !matches!(fates.last(), Some((_, Fate::Waiting(_)))) {
                fates.push((grant, self.relocate(grant, content).await));
            }
        }
        fates
    }

    async fn relocate(&self, grant: &Grant, content: &MessageContent) -> Fate {
        let Some((path, headers)) = deferred::relocation(&content.attributes) else {
            return Fate::Refused("the message is not a deferred send".to_owned());
        };
        let (_upload, body) = match &content.data {
            Data::Whole(data) => (None, Ok(Body::from(data.to_vec()))),
            Data::Chunked { bytes } => (self.uploads.acquire().await.ok(), self.open(grant, *bytes).await),
        };
        let call = match body {
            Ok(body) => self.link.call((Method::POST, &path), headers, body),
            Err(error) => return Fate::Waiting(error.problem("").detail),
        };
        let most = REQUEST_MAX + Duration::from_secs(content.data.size_bytes() / BYTES_PER_SECOND_MIN);
        match tokio::time::timeout(most, call).await {
            Ok(Ok(reply)) if reply["message_ids"].is_array() => Fate::Stored,
            Ok(Ok(_)) => Fate::Waiting("its response is not Millpond's".to_owned()),
            Ok(Err(Unsuccessful { code: Some(code), detail })) if REFUSALS.contains(&&*code) => {
                Fate::Refused(format!("region {} refused it: {detail}", self.link.peer.name))
            }
            Ok(Err(failure)) => Fate::Waiting(failure.detail),
            Err(_) => Fate::Waiting(format!("it did not respond within {most:?}")),
        }
    }

    async fn open(&self, grant: &Grant, bytes: u64) -> Result<Body, ApiError> {
        let open =
            OpenData { queue: self.queue(), message: grant.message, generation: Some(grant.generation) };
        let Answer { outcome, pin, .. } = self.submit(requests::open_data(open)).await?;
        let pin = pin.ok_or_else(|| ApiError::internal("data in chunks without a pin"))?;
        Ok(Body::new(DataStream::new(pin, outcome.chunk_bytes, 0, bytes)))
    }

    fn settlement(&self, grant: &Grant, action: SettleAction, error: Option<String>) -> Settlement {
        let holder = Holder { error: error.map(Into::into), ..Holder::default() };
        Settlement { queue: self.queue(), lease: grant.lease(), action, holder }
    }

    async fn settle(&self, settlements: Vec<Settlement>) -> Result<(), ApiError> {
        let settle = Settle { settlements, sends: Vec::new(), require: Require::Fresh };
        self.submit(requests::settle(settle)).await.map(drop)
    }

    async fn submit<T>(&self, request: Request<T>) -> Result<Answer<T>, ApiError> {
        Ok(self.engine.submit(HOLDING_ENVIRONMENT, request.command).await?.read(request.reader)??)
    }

    fn queue(&self) -> Box<str> {
        self.link.peer.name.as_str().into()
    }
}
