//! Judges whether queues and groups need attention, and ranks them for an overview.

use std::collections::BTreeMap;

use super::urgency::{Findings, JobFindings};
use crate::apply::RuleResult;
use crate::evidence::{
    Attention, Health, LOSS_REPORTED_FOR, LastFailure, LossKind, Overview, OverviewKind, OverviewQuery,
    RECENT, Rates,
};
use crate::id::QueueNumber;
use crate::job::JobId;
use crate::job::request::check::check_count;
use crate::outcome::Rejection;
use crate::queue::state::QueueState;
use crate::queue::{CountersRow, Role, Why};
use crate::stamp::Stamp;
use crate::state::Core;

/// The most queues and groups that an overview examines.
const EXAMINED_MAX: usize = 50_000;
/// The most work that an overview spends on counting groups, each of which visits all its topic's partitions. It
/// covers about 6,000 groups without partitions, or 160 with 500 each.
const GROUPS_COST_MAX: usize = 420_000;
/// The number of consecutive failures at which a queue counts as failing.
pub(super) const FAILING_FROM: u64 = 3;

impl Core {
    pub(crate) fn health(&mut self, reader: QueueNumber, stamp: &Stamp) -> RuleResult<Box<Health>> {
        let health = self.healths(&[reader], stamp)?.pop();
        Ok(Box::new(health.ok_or_else(|| Rejection::QueueNotFound { name: self.name_of(reader) })?))
    }

    /// `blocking` has the queues in which a failed job blocks a flow.
    pub(super) fn overview(
        &mut self,
        query: &OverviewQuery,
        blocking: &BTreeMap<QueueNumber, JobId>,
        stamp: &Stamp,
    ) -> RuleResult<Overview> {
        check_count("page_size", query.limit)?;
        let mut findings = self.transact(stamp, |transaction| transaction.findings())?;
        findings.urgent.extend(blocking.keys().map(|queue| (*queue, Attention::Stalled)));
        let (ranked, mut overview) = self.rank(query, &findings, stamp);
        let page: Vec<_> = ranked.into_iter().skip(query.offset).take(query.limit).collect();
        let is_queue =
            |number: &QueueNumber| self.queues.get(number).is_some_and(|own| own.group().is_none());
        let queues: Vec<_> = page.iter().copied().filter(is_queue).collect();
        self.await_ready_heads(&queues)?;
        let samples = self.transact(stamp, |transaction| {
            transaction.each(&page, |transaction, queue| transaction.recent_samples(*queue))
        })?;
        overview.throughput = super::throughput::by_minute(&samples, stamp.now);
        overview.items = self.healths(&page, stamp)?;
        for (item, samples) in overview.items.iter_mut().zip(samples) {
            let Some(queue) = self.queues.get(&item.view.queue.number) else { continue };
            item.trend = samples.iter().rev().map(|sample| sample.gauges.queued).collect();
            item.urgent =
                self.urgency(queue, &item.view.counters, &item.attention, &findings, stamp).collect();
            item.blocking_job = blocking.get(&queue.number()).copied();
            item.rates = self.rates(queue, &samples, stamp);
            item.ready_oldest = queue.group().is_none().then(|| self.ready_oldest(queue.number(), stamp));
        }
        Ok(overview)
    }

    /// Returns the matching queues and groups in the order of an overview, and the overview without its items.
    fn rank(
        &self,
        query: &OverviewQuery,
        findings: &Findings,
        stamp: &Stamp,
    ) -> (Vec<QueueNumber>, Overview) {
        let search = query.search.to_ascii_lowercase();
        let mut budget = GROUPS_COST_MAX;
        let mut overview = Overview::default();
        let mut ranked = Vec::new();
        let readers = || self.readers().filter(|queue| self.reach.contains(&queue.row.name));
        for queue in readers().take(EXAMINED_MAX) {
            let is_named = search.is_empty() || queue.row.name.to_ascii_lowercase().contains(&search);
            let matches = is_named && query.kind.is_none_or(|kind| kind == self.kind_of(queue));
            let Some(left) = budget.checked_sub(if matches { self.cost_of_counting(queue) } else { 0 })
            else {
                break;
            };
            budget = left;
            overview.examined += 1;
            if !matches {
                continue;
            }
            let counters = self.counters_of(queue);
            let totals = &mut overview.totals;
            let jobs = findings.jobs.get(&queue.number()).copied().unwrap_or_default();
            let attention: Vec<_> = self.attention(queue, &counters, jobs, stamp).collect();
            let urgent = self.urgency(queue, &counters, &attention, findings, stamp).next();
            if query.exclude_internal && urgent.is_none() && self.is_internal(&queue.row.name) {
                continue;
            }
            totals.queues += 1;
            totals.attention += u64::from(!attention.is_empty());
            totals.urgent += u64::from(urgent.is_some());
            totals.ready += counters.ready;
            totals.delayed += counters.delayed;
            totals.waiting += jobs.waiting;
            totals.leased += counters.leased;
            totals.dead += counters.dead;
            if (!attention.is_empty() || !query.attention_only) && (urgent.is_some() || !query.urgent_only) {
                let reason = if query.urgent_first { urgent } else { attention.first().copied() };
                // A queue that keeps up is often empty for a moment, and would jump up and down a live page.
                let is_idle = if query.urgent_first {
                    counters.total_sent + counters.total_delivered + counters.ready == 0
                } else {
                    counters.ready + counters.delayed + counters.leased == 0
                };
                ranked.push(((reason.is_none(), reason, is_idle), queue.number()));
            }
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        overview.matched = ranked.len();
        overview.complete = readers().nth(overview.examined).is_none();
        (ranked.into_iter().map(|(_, queue)| queue).collect(), overview)
    }

    fn cost_of_counting(&self, queue: &QueueState) -> usize {
        let Role::Group { topic } = queue.row.role else { return 0 };
        self.queues.get(&topic).and_then(QueueState::log).map_or(0, |topic| self.cost_of_group(topic))
    }

    fn kind_of(&self, queue: &QueueState) -> OverviewKind {
        match queue.group() {
            Some(_) => OverviewKind::Group,
            None if self.jobs.is_job_queue(queue.number()) => OverviewKind::JobQueue,
            None => OverviewKind::Queue,
        }
    }

    fn unacked(&self, reader: &QueueState) -> Option<(usize, Box<str>)> {
        let cursors = reader.group()?.cursors.values();
        let mut reports = cursors.filter_map(|number| Some(&self.queues.get(number)?.cursor()?.unacked));
        let count = reports.clone().map(BTreeMap::len).sum();
        Some((count, reports.find_map(|own| own.values().next_back())?.clone()))
    }

    fn healths(&mut self, readers: &[QueueNumber], stamp: &Stamp) -> RuleResult<Vec<Health>> {
        let rows = readers.iter().filter_map(|queue| self.jobs.queues.get(queue).cloned()).collect();
        let mut jobs = self.job_queue_views(rows, stamp)?.into_iter().peekable();
        let health = |number: &QueueNumber| {
            let queue = self.queues.get(number)?;
            let view = self.view_of(*number, stamp)?;
            let losses = self.evidence.get(number).into_iter().flat_map(|row| &row.losses);
            let jobs = jobs.next_if(|own| own.row.queue == *number);
            let found = jobs.as_ref().map(|own| JobFindings {
                waiting: own.counts.waiting,
                is_stuck: own.stuck.is_some(),
                redriven: own.counts.redriven,
            });
            Some(Health {
                jobs,
                attention: self.attention(queue, &view.counters, found.unwrap_or_default(), stamp).collect(),
                receives_dead_letters: self.receives_dead_letters(*number),
                losses: losses
                    .filter(|loss| stamp.now.since(loss.last_at) < LOSS_REPORTED_FOR)
                    .cloned()
                    .collect(),
                last_failure: self
                    .recent_failure(queue, stamp)
                    .map(|(last, in_a_row)| LastFailure { in_a_row, ..last.clone() }),
                suggests_breaker: self.suggests_breaker(queue) && self.recent_failure(queue, stamp).is_some(),
                unacked: self.unacked(queue),
                trend: Vec::new(),
                urgent: Vec::new(),
                blocking_job: None,
                rates: Rates::default(),
                ready_oldest: None,
                view,
            })
        };
        Ok(readers.iter().filter_map(health).collect())
    }

    /// Returns a queue's latest failure if it is recent, and the number of failures since the last ack.
    fn recent_failure(&self, queue: &QueueState, stamp: &Stamp) -> Option<(&LastFailure, u64)> {
        let last = self.evidence.get(&queue.number())?.last_failure.as_ref()?;
        let in_a_row = if last.acked == self.acked_by(queue) { last.in_a_row } else { 0 };
        (stamp.now.since(last.at) < RECENT).then_some((last, in_a_row))
    }

    /// Iterates over the reasons why a queue needs attention, the most urgent first.
    fn attention(
        &self,
        queue: &QueueState,
        counters: &CountersRow,
        jobs: JobFindings,
        stamp: &Stamp,
    ) -> impl Iterator<Item = Attention> {
        let waiting = counters.ready + counters.delayed;
        let receives_dead_letters = self.receives_dead_letters(queue.number());
        let is_stalled = match self.why(queue, counters, stamp) {
            // Busy workers do not poll, and a dead-letter queue needs no consumer.
            Why::NoConsumer { .. } => counters.leased == 0 && !receives_dead_letters,
            Why::HeldByTransactions { .. } | Why::NoDeployment { .. } | Why::TargetDown { .. } => true,
            _ => false,
        };
        let is_failing = self.has_open_breaker(queue.number(), stamp.now)
            || self.recent_failure(queue, stamp).is_some_and(|(_, in_a_row)| in_a_row >= FAILING_FROM);
        let mut losses = self.evidence.get(&queue.number()).into_iter().flat_map(|row| &row.losses);
        let has_lost =
            losses.any(|loss| loss.kind != LossKind::Purged && stamp.now.since(loss.last_at) < RECENT);
        let reasons = [
            (Attention::Stalled, is_stalled || jobs.is_stuck),
            (Attention::Failing, is_failing && waiting + counters.leased > 0),
            (Attention::DeadLetters, counters.dead > jobs.redriven || receives_dead_letters && waiting > 0),
            (Attention::Lost, has_lost),
            (Attention::Paused, self.is_paused(queue)),
        ];
        reasons.into_iter().filter_map(|(reason, applies)| applies.then_some(reason))
    }
}
