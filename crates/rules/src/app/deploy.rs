//! Stores versions and makes one current.
//!
//! Queues are only ever created or updated here. One that a version no longer names keeps its messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::app::limits::{BATCH_TIMEOUT_MAX, CONCURRENCY_MAX, DELAY_MAX, QUEUES_MAX, VERSIONS_KEPT};
use crate::app::{Consumer, Declaration, Deploy, VersionRow, VersionView};
use crate::apply::{Step, Stop};
use crate::change::RowKey;
use crate::id::QueueNumber;
use crate::job::check::check_span;
use crate::job::range_cache::RangeKey as _;
use crate::job::{JobKey, JobRange, JobValue, Span};
use crate::limits::{ATTEMPTS_MAX, DEAD_LETTER_CHAIN_MAX, LEASE_MESSAGES_MAX, RETENTION_MAX};
use crate::outcome::Rejection;
use crate::queue::create::{check_name, check_range, check_spec};
use crate::queue::spec::{AtLimit, QueueSpec};
use crate::queue::update::updated;
use crate::queue::{DeadLetterProblem, Role};
use crate::record::RecordKey;
use crate::stamp::Stamp;
use crate::state::Core;

/// The policies that each declared queue will have.
type Plan = BTreeMap<Box<str>, QueueSpec>;

/// Returns the entries that hold a version's bundle and variables.
fn code_keys(version: u64) -> [JobKey; 2] {
    ["bundle", "vars"].map(|kind| JobKey::new(QueueNumber::NONE, kind, format_args!("{version:016x}")))
}

impl Core {
    pub(crate) fn deploy(&mut self, deploy: &Deploy, stamp: &Stamp) -> Step<VersionView> {
        check_declaration(&deploy.declaration)?;
        let current = self.app.current().cloned();
        let other = current.as_ref().filter(|row| row.declaration.name != deploy.declaration.name);
        if let Some(other) = other.filter(|_| !deploy.replace) {
            return Err(Stop::Rejected(Rejection::OtherApp(other.declaration.name.clone())));
        }
        let plan = self.plan_queues(&deploy.declaration)?;
        let row = current.filter(|row| row.digest == deploy.digest).unwrap_or_else(|| {
            Arc::new(VersionRow {
                number: self.app.versions.last_key_value().map_or(1, |(last, _)| last + 1),
                previous: self.app.current().map(|row| row.number),
                created_at: stamp.now,
                digest: deploy.digest.clone(),
                bundle_bytes: deploy.bundle.len() as u64,
                declaration: deploy.declaration.clone(),
            })
        });
        if deploy.validate_only {
            return Ok(self.version_view(&row));
        }
        if !self.app.versions.contains_key(&row.number) {
            if self.space_low {
                return Err(Rejection::StorageFull.into());
            }
            self.write_version(row.number, Some(&row), [Some(&deploy.bundle), deploy.vars.as_ref()]);
            if let Some(&oldest) = self.app.versions.keys().rev().nth(VERSIONS_KEPT) {
                self.write_version(oldest, None, [None, None]);
            }
        }
        self.activate(row.number, plan, stamp);
        Ok(self.version_view(&row))
    }

    pub(crate) fn roll_back(&mut self, number: u64, stamp: &Stamp) -> Step<VersionView> {
        let row = self.version(number)?;
        let plan = self.plan_queues(&row.declaration)?;
        self.activate(number, plan, stamp);
        Ok(self.version_view(&row))
    }

    fn version(&self, number: u64) -> Step<Arc<VersionRow>> {
        self.app.versions.get(&number).cloned().ok_or(Stop::Rejected(Rejection::VersionNotFound(number)))
    }

    pub(super) fn version_view(&self, row: &Arc<VersionRow>) -> VersionView {
        VersionView {
            row: Arc::clone(row),
            current: row.number == self.app.row.current,
            bundle: None,
            vars: None,
        }
    }

    pub(super) fn version_with_code(&self, number: u64) -> Step<VersionView> {
        let (row, keys) = (self.version(number)?, code_keys(number));
        if keys.iter().any(|key| self.jobs.entries.get(key).is_none()) {
            let read = |key: JobKey| RowKey::Jobs(JobRange { until: key.successor(), from: key, limit: 1 });
            return Err(Stop::Needs(keys.map(read).into()));
        }
        let [bundle, vars] = keys.map(|key| match self.jobs.entries.get(&key) {
            Some(Some(JobValue::Text(text))) => Some(Arc::clone(text)),
            _ => None,
        });
        Ok(VersionView { bundle, vars, ..self.version_view(&row) })
    }

    fn write_version(&mut self, number: u64, row: Option<&Arc<VersionRow>>, code: [Option<&Arc<str>>; 2]) {
        match row {
            Some(row) => self.app.versions.insert(number, Arc::clone(row)),
            None => self.app.versions.remove(&number),
        };
        self.batch.records.insert(RecordKey::Version(number));
        let commit = self.next_commit();
        for (key, text) in code_keys(number).into_iter().zip(code) {
            self.jobs.entries.put(key, text.cloned().map(JobValue::Text), commit);
        }
    }

    fn plan_queues(&self, declaration: &Declaration) -> Result<Plan, Rejection> {
        let mut plan = Plan::new();
        for name in declaration.queues() {
            self.refuse_job_queue(name)?;
            let existing = self.queue_named(name).map(|queue| queue.row.spec.clone());
            let spec = existing.unwrap_or_else(|| QueueSpec { retention: None, ..QueueSpec::default() });
            let spec = declaration.consumer(name).map_or_else(|| spec.clone(), |own| own.over(&spec));
            check_spec(&spec, RETENTION_MAX)?;
            plan.insert(name.into(), spec);
        }
        let consumed = self.app.current().into_iter().flat_map(|row| &row.declaration.consumers);
        for name in
            consumed.map(|consumer| &consumer.queue).filter(|name| declaration.consumer(name).is_none())
        {
            let Some(queue) = self.queue_named(name).filter(|queue| !self.jobs.is_job_queue(queue.number()))
            else {
                continue;
            };
            // Without its consumer, the queue stops deleting messages.
            let mut spec = QueueSpec { retention: None, ..queue.row.spec.clone() };
            if spec.at_limit == AtLimit::Drop {
                spec.at_limit = AtLimit::DeadLetterSet;
            }
            plan.insert(name.clone(), spec);
        }
        let (new, limit) =
            (plan.keys().filter(|name| self.number_of(name).is_none()).count(), self.settings.queues);
        if new > 0 && self.names.len() + new > limit {
            return Err(Rejection::QueueLimit { what: "queues", limit });
        }
        declaration.consumers.iter().try_for_each(|consumer| self.check_chain(consumer, &plan))?;
        Ok(plan)
    }

    /// Checks that a consumer's dead letters cannot come back to it once the plan is applied.
    fn check_chain(&self, consumer: &Consumer, plan: &Plan) -> Result<(), Rejection> {
        let Some(first) = &consumer.dead_letter_queue else { return Ok(()) };
        let next = |name: &&str| match &plan
            .get(*name)
            .or_else(|| Some(&self.queue_named(name)?.row.spec))?
            .at_limit
        {
            AtLimit::MoveTo { queue, .. } => Some(&**queue),
            AtLimit::DeadLetterSet | AtLimit::Drop => None,
        };
        if std::iter::successors(Some(&**first), next).nth(DEAD_LETTER_CHAIN_MAX).is_none() {
            return Ok(());
        }
        let problem =
            if *first == consumer.queue { DeadLetterProblem::Itself } else { DeadLetterProblem::Circle };
        Err(Rejection::DeadLetterQueueInvalid { name: first.clone(), problem })
    }

    fn activate(&mut self, number: u64, plan: Plan, stamp: &Stamp) {
        for (name, spec) in plan {
            let Some(old) = self.queue_named(&name).map(|queue| &queue.row) else {
                self.add_queue(self.new_queue_row(Role::Queue, &name, spec, "{}", stamp));
                continue;
            };
            if let Some(row) = updated(old, spec, &old.annotations, stamp) {
                self.put_queue(row.number, row);
            }
        }
        // Notify the hosts that are long-polling with the old version.
        let waited_on: Vec<_> = self.app.declared.iter().filter_map(|name| self.number_of(name)).collect();
        self.batch.queues_to_serve.extend(waited_on);
        self.app.row.current = number;
        self.app.index_declaration();
        self.batch.records.insert(RecordKey::App);
    }
}

fn check_declaration(declaration: &Declaration) -> Result<(), Rejection> {
    let queues = declaration.queues();
    check_range("queues", queues.len(), 0, QUEUES_MAX)?;
    check_range("producers", declaration.producers.len(), 0, QUEUES_MAX)?;
    queues.into_iter().try_for_each(check_name)?;
    let (mut bindings, mut consumed) = (BTreeSet::new(), BTreeSet::new());
    for producer in &declaration.producers {
        if !bindings.insert(&producer.binding) {
            return Err(Rejection::out_of_range("producers.binding", &producer.binding, "each binding once"));
        }
        check_span("producers.delay", producer.delay, Span::ZERO, DELAY_MAX)?;
    }
    for consumer in &declaration.consumers {
        if !consumed.insert(&consumer.queue) {
            return Err(Rejection::out_of_range(
                "consumers.queue",
                &consumer.queue,
                "one consumer per queue",
            ));
        }
        check_range("consumers.max_batch_size", consumer.max_batch_size, 1, LEASE_MESSAGES_MAX)?;
        check_span(
            "consumers.max_batch_timeout",
            Some(consumer.max_batch_timeout),
            Span::ZERO,
            BATCH_TIMEOUT_MAX,
        )?;
        check_range("consumers.max_retries", consumer.max_retries, 0, ATTEMPTS_MAX - 1)?;
        check_range("consumers.max_concurrency", consumer.max_concurrency, 1, CONCURRENCY_MAX)?;
        check_span("consumers.retry_delay", consumer.retry_delay, Span::ZERO, DELAY_MAX)?;
    }
    Ok(())
}
