//! Draws searches, and checks that a page has only matching jobs and lacks none that matched throughout.

use std::ops::Range;

use millpond_rules::job::{BatchPlace, JobId, JobOrder, JobRow, JobState, Search, Searched, StateFilter};
use millpond_rules::queue::{DeliveryRow, DeliveryState};
use millpond_rules::time::Timestamp;

use super::commands::DEDUP_KEYS;
use super::stored::{Job, Stored};
use super::workload::Workload;
use crate::auditor::{Verdict, demand};

impl Workload {
    pub(super) fn search(&mut self, stored: &Stored, queue: Box<str>, ids: Vec<JobId>) -> Search {
        let rows: Vec<_> = stored.jobs.values().map(|job| &job.delivery).collect();
        let period = |own: &mut Self, time: fn(&DeliveryRow) -> Timestamp| {
            let mut draw = || own.maybe(600, |own| own.random.pick(&rows).map(|row| time(row))).flatten();
            draw().unwrap_or(Timestamp::ZERO)..draw().unwrap_or(Timestamp::NEVER)
        };
        let waits = [StateFilter::Blocked, StateFilter::Deferred, StateFilter::Ready];
        let states = JobState::ALL.map(StateFilter::Is).into_iter().chain(waits);
        let order = self.one_of(&[JobOrder::Oldest, JobOrder::Newest, JobOrder::LastFinished]);
        let flows: Vec<_> = stored.jobs.values().filter_map(|job| Some(job.row.flow.as_ref()?.id)).collect();
        Search {
            waiting_for: Vec::new(),
            queue: self.maybe(300, |_| queue),
            ids: self.maybe(150, |_| ids).unwrap_or_default(),
            key: self.maybe(150, Self::key),
            group: self.maybe(150, |own| own.group().id),
            flow: self.maybe(150, |own| own.random.pick(&flows).copied()).flatten(),
            batch: None,
            dedup_key: self.maybe(150, |own| own.one_of(&DEDUP_KEYS).into()),
            task: None,
            excludes_children: false,
            states: self
                .maybe(600, |own| states.filter(|_| own.random.chance(300)).collect())
                .unwrap_or_default(),
            created: self.maybe(300, |own| period(own, |row| row.sent_at)),
            finished: self.maybe(150, |own| period(own, |row| row.due_at)),
            order,
            after: self.maybe(300, |own| own.random.pick(&rows).map(|row| order.position(row))).flatten(),
            limit: self.one_of(&[1, 3, 1_000]),
            examined_max: self.one_of(&[1, 5, 1_000]),
            counts: self.random.chance(300),
            contents: self.random.chance(800),
        }
    }
}

fn matches(search: &Search, queue: &str, row: &JobRow, delivery: &DeliveryRow) -> bool {
    let (state, order) = (row.state(delivery), search.order);
    let has_state = |filter: &StateFilter| match filter {
        StateFilter::Blocked => state.is_queued() && row.pending_parents > 0,
        StateFilter::Deferred => delivery.state == DeliveryState::Delayed && row.pending_parents == 0,
        StateFilter::Is(wanted) => state == *wanted,
        StateFilter::Ready => delivery.state == DeliveryState::Ready,
    };
    let is_within =
        |period: &Option<Range<Timestamp>>, at| period.as_ref().is_none_or(|own| own.contains(&at));
    search.queue.as_deref().is_none_or(|own| own == queue)
        && (search.ids.is_empty() || search.ids.contains(&row.id))
        && (search.key.is_none() || search.key == row.key)
        && (search.dedup_key.is_none() || search.dedup_key.as_ref() == row.dedup.as_ref().map(|own| &own.key))
        && (search.group.is_none() || search.group.as_ref() == row.group.as_ref().map(|group| &group.id))
        && (search.flow.is_none() || search.flow == row.flow.as_ref().map(|flow| flow.id))
        && (search.batch.is_none() || search.batch.map(BatchPlace::Member) == row.batch_place())
        && (search.states.is_empty() || search.states.iter().any(has_state))
        && (state > JobState::Active || !search.is_of_finished())
        && is_within(&search.created, delivery.sent_at)
        && is_within(&search.finished, delivery.due_at)
        && search.after.is_none_or(|after| order.rank(after) < order.rank(order.position(delivery)))
}

/// `unchanged` are the jobs that no commit has changed since before the search.
pub(super) fn check(search: &Search, page: &Searched, unchanged: &[Job]) -> Verdict {
    let rank = |row| search.order.rank(search.order.position(row));
    let is_covered = |row| page.next.is_none_or(|next| rank(row) <= search.order.rank(next));
    let ranks: Vec<_> = page.jobs.iter().map(|job| rank(&job.delivery)).collect();
    demand!(ranks.is_sorted_by(|a, b| a < b) && ranks.len() <= search.limit, "{search:?} returned {ranks:?}");
    for job in &page.jobs {
        let queue = page.queues.get(&job.delivery.queue);
        let is_wanted = queue.is_some_and(|queue| matches(search, queue, &job.row, &job.delivery));
        demand!(is_wanted && is_covered(&job.delivery), "{search:?} returned {job:?}");
    }
    for Job { queue, row, delivery, .. } in unchanged {
        // A message that was moved into the queue is older than its place in creation order.
        let is_excused = search.created.is_some() && delivery.entered != delivery.sequence
            // A dead letter only keeps a place in its flow for a redrive.
            || search.flow.is_some() && row.source.is_some();
        let is_owed =
            matches(search, queue, row, delivery) && is_covered(delivery) && delivery.expires_at > page.at;
        demand!(
            !is_owed || is_excused || ranks.contains(&rank(delivery)),
            "{search:?} missed {delivery:?}: {page:?}"
        );
    }
    Ok(())
}
