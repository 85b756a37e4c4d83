//! Writes a job together with its entries, and enforces the queue's policy.
//!
//! A job's entries are a function of its state, and [`Transaction::save`] writes the difference between two states.
//! Each policy is a set of unique entries, so no transition can break it.
//!
//! Due jobs that a fetch would skip for the same reason share a lane, and only the lane's head is in the ready index.
//! A fetch therefore steps over a busy key or saturated group once, however long its backlog is.

use std::sync::Arc;

use super::transaction::{Job, Transaction};
use crate::apply::Step;
use crate::id::QueueNumber;
use crate::job::{JobKey, JobRef, JobState, JobValue, Policy, Refusal, RefusalReason};
use crate::planted;
use crate::queue::{DeliveryRow, DeliveryState};

/// An index entry, with the reason for refusing a second job if it is unique.
type Entry = (JobKey, Option<RefusalReason>);

impl Job {
    pub(crate) fn key(&self) -> &str {
        self.row.key.as_deref().unwrap_or_default()
    }

    pub(super) fn is_fifo(&self) -> bool {
        self.queue.policy == Policy::KeyStrictFifo
    }

    pub(super) fn unique(&self, class: &str) -> JobKey {
        JobKey::unique(self.queue.queue, class, self.key())
    }

    pub(crate) fn is_blocked(&self) -> bool {
        self.state().is_queued() && self.row.pending_parents > 0
    }

    /// Returns whether it waits for a parent that will not complete unless someone steps in.
    pub(crate) fn is_stuck(&self) -> bool {
        self.is_blocked() && self.row.failed_parents > 0
    }

    fn is_due(&self) -> bool {
        self.delivery.state == DeliveryState::Ready
    }

    fn is_deferred(&self) -> bool {
        self.delivery.state == DeliveryState::Delayed && !self.is_blocked()
    }

    /// Returns the prefix of the job's lane, or `None` if no key or group can hold it back.
    pub(crate) fn lane(&self) -> Option<JobKey> {
        let (queue, separator) = (self.queue.queue, JobKey::SEPARATOR);
        if self.is_fifo() {
            return Some(JobKey::named(queue, "lane", self.key()));
        }
        let one_active = matches!(self.queue.policy, Policy::Singleton | Policy::Stately);
        let group = self.row.group.as_ref();
        let key = if one_active { self.key() } else { "" };
        let id = group.map_or("", |group| &group.id);
        let tier = group.and_then(|group| group.tier.as_deref()).unwrap_or_default();
        let lane = format_args!("{key}{separator}{id}{separator}{tier}{separator}{}", self.delivery.priority);
        (one_active || group.is_some()).then(|| JobKey::named(queue, "lane", lane))
    }

    /// Returns the classes in which the policy allows no other job with the same key.
    fn unique_classes(&self) -> &'static [&'static str] {
        use JobState::{Active, Created, Failed, Retry};
        match (self.queue.policy, self.state()) {
            (Policy::Short | Policy::Stately, Created) => &["created"],
            (Policy::Stately, Retry) => &["retry"],
            (Policy::Singleton, Active) if planted!(SingletonRunsTwice) => &[],
            (Policy::Singleton | Policy::Stately, Active) => &["active"],
            (Policy::KeyStrictFifo, Retry) if planted!(RetryFreesKey) => &[],
            (Policy::Exclusive, Created | Retry | Active) | (Policy::KeyStrictFifo, Retry | Active) => {
                &["holder"]
            }
            (Policy::KeyStrictFifo, Failed) if !self.row.replaced => &["holder", "failed"],
            _ => &[],
        }
    }

    /// Returns the entries that refer to it.
    fn entries(&self) -> Vec<Entry> {
        let (queue, order, state) = (self.queue.queue, self.delivery.entered, self.state());
        let mut entries = Vec::new();
        entries.extend(self.dedup_entry().map(|key| (key, Some(RefusalReason::DuplicateKey))));
        if let Some(window) = self.row.throttled_at.filter(|_| state != JobState::Cancelled) {
            entries.push((
                JobKey::unique(queue, window.as_millis(), self.key()),
                Some(RefusalReason::Throttled),
            ));
        }
        entries.extend(
            self.unique_classes().iter().map(|class| (self.unique(class), Some(RefusalReason::Policy))),
        );
        if self.row.key.is_some() || self.is_fifo() {
            let kind = if state.is_queued() { "queued" } else { "started" };
            entries.push((JobKey::named(queue, kind, self.key()).at(order), None));
        }
        // A dead letter only keeps the place for a redrive.
        if let Some(flow) = self.row.flow.as_ref().filter(|_| self.row.source.is_none()) {
            entries
                .extend([queue, QueueNumber::NONE].map(|own| (JobKey::flow(own, flow.id).at(order), None)));
        }
        if self.is_stuck() {
            entries.push((self.entry("stuck"), None));
        }
        if self.is_due() {
            entries.extend(self.lane().map(|lane| (lane.at(order), None)));
        }
        entries
    }

    /// Returns the count that includes this job.
    fn counted_in(&self) -> Option<JobKey> {
        if self.is_blocked() {
            return Some(JobKey::new(self.queue.queue, "blocked", ""));
        }
        if self.row.replaced {
            return Some(JobKey::new(self.queue.queue, "redriven", ""));
        }
        let group = self.row.group.as_ref().filter(|_| self.state() == JobState::Active)?;
        Some(JobKey::new(self.queue.queue, "active", &group.id))
    }
}

impl Transaction<'_> {
    /// Replaces `old` with `new`, either of which may be absent. If `new` conflicts with another job, changes
    /// nothing and returns the conflict.
    pub(super) fn save(&mut self, old: Option<&Job>, new: Option<&Job>) -> Step<Option<Refusal>> {
        let Some(job) = new.or(old) else { return Ok(None) };
        let (before, after) =
            (old.map(Job::entries).unwrap_or_default(), new.map(Job::entries).unwrap_or_default());
        let added = after.iter().filter(|entry| !before.contains(entry));
        // All three are attempted before any miss is returned, so that one read serves them.
        let conflicts = self.each(added, |own, entry| own.conflict(job, entry));
        let counts = self.each([old, new], |own, job| {
            job.and_then(Job::counted_in).map(|key| Ok((own.count(&key)?, key))).transpose()
        });
        let ready_before = self.ready_among(old, new, old);
        if let Some(conflict) = conflicts?.into_iter().flatten().next() {
            return Ok(Some(conflict));
        }
        let (counts, ready_before) = (counts?, ready_before?);
        if let [from, to] = &counts[..] {
            self.move_count(from.as_ref(), to.as_ref());
        }
        let moved = old.map(Job::reference) != new.map(Job::reference);
        let value = new.map(|job| JobValue::Ref(job.reference()));
        for (key, _) in before.iter().filter(|entry| !after.contains(entry)) {
            self.put(key.clone(), None);
        }
        for (key, _) in after.iter().filter(|entry| moved || !before.contains(entry)) {
            self.put(key.clone(), value.clone());
        }
        let ready_after = self.ready_among(old, new, new)?;
        let others = ready_before.iter().chain(&ready_after).filter(|own| own.order != job.delivery.entered);
        let others = others.filter(|own| ready_before.contains(own) != ready_after.contains(own));
        self.each(others, |own, head| own.set_listed(*head, ready_after.contains(head)))?;
        if let Some(old) =
            old.filter(|old| new.is_none_or(|new| new.delivery.sequence != old.delivery.sequence))
        {
            self.put_delivery(old.delivery.sequence, None);
        }
        if let Some(new) = new {
            let listed = ready_after.contains(&new.reference()) || new.is_deferred();
            let row = DeliveryRow { job: Some(Arc::clone(&new.row)), listed, ..new.delivery.clone() };
            self.put_delivery(row.sequence, Some(row));
        }
        Ok(None)
    }

    /// Requests the entries that saving a change would read.
    pub(super) fn prefetch_save(&mut self, old: &Job, new: &Job) {
        let unique = new.unique_classes().iter().map(|class| new.unique(class));
        unique.chain(new.counted_in()).for_each(|key| _ = self.get(&key));
        _ = self.head_of_lane(old);
    }

    /// Saves a change that adds no unique entry, so it cannot conflict.
    pub(crate) fn replace(&mut self, old: &Job, new: &Job) -> Step<()> {
        self.save(Some(old), Some(new)).map(drop)
    }

    /// Adds the new head of a lane to the ready index, or removes the old one.
    pub(super) fn set_listed(&mut self, head: JobRef, listed: bool) -> Step<()> {
        if let Some(row) = self.delivery(head.delivery)? {
            self.put_delivery(head.delivery, Some(DeliveryRow { listed, ..row }));
        }
        Ok(())
    }

    fn conflict(&mut self, job: &Job, (key, reason): &Entry) -> Step<Option<Refusal>> {
        let Some(reason) = *reason else { return Ok(None) };
        let other =
            if reason == RefusalReason::DuplicateKey { self.dedup_holder(job) } else { self.get_ref(key) };
        let Some(other) = other? else { return Ok(None) };
        Ok(self.row(other)?.map(|row| Refusal { reason, existing: row.id }))
    }

    fn move_count(&mut self, from: Option<&(u64, JobKey)>, to: Option<&(u64, JobKey)>) {
        if from == to {
            return;
        }
        if let Some((count, key)) = from {
            self.put(key.clone(), (*count > 1).then(|| JobValue::Count(count - 1)));
        }
        if let Some((count, key)) = to {
            self.put(key.clone(), Some(JobValue::Count(count + 1)));
        }
    }

    /// Returns the jobs in the ready index that a change can affect: the heads of the lanes that it touches, and `current`
    /// itself if it has no lane.
    fn ready_among(
        &mut self,
        old: Option<&Job>,
        new: Option<&Job>,
        current: Option<&Job>,
    ) -> Step<Vec<JobRef>> {
        let touching = [old, new].into_iter().flatten().filter(|job| job.is_due() || job.is_fifo());
        let heads = self.each(touching, |own, job| own.head_of_lane(job))?;
        let alone = current.filter(|job| job.is_due() && job.lane().is_none()).map(Job::reference);
        Ok(heads.into_iter().flatten().chain(alone).collect())
    }

    /// Returns the job that is next in this job's lane. In a FIFO queue, a job that has started keeps the lane
    /// until it completes.
    pub(super) fn head_of_lane(&mut self, job: &Job) -> Step<Option<JobRef>> {
        let Some(lane) = job.lane() else { return Ok(None) };
        let holder = if job.is_fifo() { self.get_ref(&job.unique("holder")) } else { Ok(None) };
        match holder {
            Ok(Some(holder)) => self.get_ref(&lane.at(holder.order)),
            Ok(None) => match self.is_parked(job) {
                Ok(true) => Ok(None),
                unparked => unparked.and(self.first_ref(&lane)),
            },
            Err(missed) => self.first_ref(&lane).and(Err(missed)),
        }
    }
}
