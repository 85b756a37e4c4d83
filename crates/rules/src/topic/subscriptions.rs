//! Creates, replaces, reads and deletes subscriptions.
//!
//! Validation order: ID, annotations, filter, existence, etag, topic, queue, count limit.

use std::sync::Arc;

use crate::apply::Stop;
use crate::limits::{ANNOTATIONS_BYTES_MAX, FILTER_ENTRIES_MAX, FILTER_ENTRY_BYTES_MAX, SUBSCRIPTIONS_MAX};
use crate::outcome::{Outcome, Rejection};
use crate::queue::create::{check_range, check_topic_id, draw_uid};
use crate::record::{RecordKey, SubscriptionRow};
use crate::stamp::Stamp;
use crate::state::Core;
use crate::topic::event::{
    DeleteSubscription, EventOutcome, PutSubscription, SubscriptionSpec, SubscriptionView,
};

impl Core {
    pub(crate) fn put_subscription(
        &mut self,
        put: &PutSubscription,
        stamp: &Stamp,
    ) -> Result<EventOutcome, Stop> {
        if !self.keeps_records {
            return Err(Rejection::Unsupported.into());
        }
        check_topic_id("subscription_id", &put.id)?;
        check_range("annotations", put.annotations.len(), 0, ANNOTATIONS_BYTES_MAX)?;
        check_filter(&put.spec)?;
        let current = self.subscriptions.get(&put.id).cloned();
        let mut row = match (&current, &put.replaces) {
            (None, Some(_)) => return Err(Rejection::SubscriptionNotFound(put.id.clone()).into()),
            (Some(_), None) => return Err(Rejection::SubscriptionAlreadyExists(put.id.clone()).into()),
            (Some(current), Some(etag)) => {
                check_etag(current, etag)?;
                if current.spec == put.spec && current.annotations == put.annotations {
                    return Ok(EventOutcome::Subscription(self.subscription_view(current)));
                }
                let mut row = SubscriptionRow::clone(current);
                row.generation += u64::from(row.spec != put.spec);
                row.revision += 1;
                row.updated_at = stamp.now;
                row.spec = put.spec.clone();
                row
            }
            (None, None) => {
                // Complemented, so that the salt differs from that of any queue created in this batch.
                let uid = draw_uid(stamp, !self.environment.next_sequence.0);
                SubscriptionRow::new(put.id.clone(), uid, stamp.now, put.spec.clone())
            }
        };
        row.annotations = put.annotations.clone();
        self.check_endpoints(&put.spec, current.as_deref())?;
        if current.is_none() && self.subscriptions.len() >= SUBSCRIPTIONS_MAX {
            return Err(Rejection::SubscriptionLimit(SUBSCRIPTIONS_MAX).into());
        }
        let row = Arc::new(row);
        if !put.validate_only {
            self.allocate_sequence();
            self.batch.records.insert(RecordKey::Subscription(put.id.clone()));
            self.subscriptions.put(Arc::clone(&row));
        }
        Ok(EventOutcome::Subscription(self.subscription_view(&row)))
    }

    /// Checks the topic and queue. A subscription may keep naming a deleted queue, so that its other fields
    /// can be changed.
    fn check_endpoints(
        &self,
        spec: &SubscriptionSpec,
        current: Option<&SubscriptionRow>,
    ) -> Result<(), Rejection> {
        if !self.topics.contains_key(&spec.topic) {
            return Err(Rejection::QueueNotFound { name: format!("topics/{}", spec.topic).into() });
        }
        if !self.names.contains_key(&spec.queue) && current.is_none_or(|row| row.spec.queue != spec.queue) {
            return Err(Rejection::QueueNotFound { name: spec.queue.clone() });
        }
        Ok(())
    }

    pub(crate) fn delete_subscription(&mut self, delete: &DeleteSubscription) -> Result<Outcome, Stop> {
        let Some(row) = self.subscriptions.get(&delete.id) else {
            let missing = || Rejection::SubscriptionNotFound(delete.id.clone()).into();
            return if delete.allow_missing { Ok(Outcome::Done) } else { Err(missing()) };
        };
        if let Some(etag) = &delete.etag {
            check_etag(row, etag)?;
        }
        if !delete.validate_only {
            self.forget_subscription(delete.id.clone());
        }
        Ok(Outcome::Done)
    }

    pub(crate) fn forget_subscription(&mut self, id: Box<str>) {
        self.subscriptions.remove(&id);
        self.batch.records.insert(RecordKey::Subscription(id));
    }

    pub(crate) fn get_subscription(&self, id: &str) -> Result<EventOutcome, Stop> {
        let row = self.subscriptions.get(id).ok_or_else(|| Rejection::SubscriptionNotFound(id.into()))?;
        Ok(EventOutcome::Subscription(self.subscription_view(row)))
    }

    pub(crate) fn list_subscriptions(&self) -> EventOutcome {
        EventOutcome::Subscriptions(
            self.subscriptions.iter().map(|row| self.subscription_view(row)).collect(),
        )
    }

    fn subscription_view(&self, row: &Arc<SubscriptionRow>) -> SubscriptionView {
        let queue = self.names.get(&row.spec.queue);
        let pending = queue.map_or(0, |queue| self.fan_outs.pending_for(*queue));
        SubscriptionView { row: Arc::clone(row), queue_missing: queue.is_none(), pending }
    }
}

fn check_etag(row: &SubscriptionRow, etag: &str) -> Result<(), Rejection> {
    let current = row.etag();
    if current == etag { Ok(()) } else { Err(Rejection::EtagMismatch { current }) }
}

/// Refuses a `*` that would be taken literally although its author meant a wildcard.
fn check_filter(spec: &SubscriptionSpec) -> Result<(), Rejection> {
    for (field, entries) in [("types", &spec.types), ("sources", &spec.sources)] {
        if entries.len() > FILTER_ENTRIES_MAX {
            let limit = format!("at most {FILTER_ENTRIES_MAX} entries");
            return Err(Rejection::out_of_range(field, format!("{} entries", entries.len()), limit));
        }
        if let Some(entry) = entries.iter().find(|entry| !(1..=FILTER_ENTRY_BYTES_MAX).contains(&entry.len()))
        {
            let limit = format!("entries of 1 to {FILTER_ENTRY_BYTES_MAX} bytes");
            return Err(Rejection::out_of_range(field, format!("an entry of {} bytes", entry.len()), limit));
        }
    }
    if let Some(kind) = spec.types.iter().find(|kind| kind.strip_suffix('*').unwrap_or(kind).contains('*')) {
        return Err(Rejection::out_of_range("types", kind, "a type, or a prefix followed by one *"));
    }
    match spec.sources.iter().find(|source| source.contains('*')) {
        Some(source) => Err(Rejection::out_of_range("sources", source, "an exact source, without *")),
        None => Ok(()),
    }
}
