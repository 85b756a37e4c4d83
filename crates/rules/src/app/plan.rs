//! Validates a declaration, and plans the policies that its queues will have. Nothing is changed here.

use std::collections::{BTreeMap, BTreeSet};

use crate::app::limits::{BATCH_TIMEOUT_MAX, CONCURRENCY_MAX, DELAY_MAX, QUEUES_MAX};
use crate::app::version::AppKey;
use crate::app::{Consumer, Declaration};
use crate::job::Span;
use crate::job::request::check::check_span;
use crate::limits::{ATTEMPTS_MAX, DEAD_LETTER_CHAIN_MAX, LEASE_MESSAGES_MAX, RETENTION_MAX};
use crate::outcome::Rejection;
use crate::queue::DeadLetterProblem;
use crate::queue::create::{check_name, check_range, check_spec};
use crate::queue::spec::{AtLimit, QueueSpec};
use crate::state::Core;

/// The policies that each declared queue will have.
pub(super) type Plan = BTreeMap<Box<str>, QueueSpec>;

impl Core {
    pub(super) fn plan_queues(&self, app: AppKey<'_>, declaration: &Declaration) -> Result<Plan, Rejection> {
        self.check_other_apps(app, declaration)?;
        let mut plan = Plan::new();
        for name in declaration.queues() {
            self.refuse_job_queue(name)?;
            let existing = self.queue_named(name).map(|queue| queue.row.spec.clone());
            let spec = existing.unwrap_or_else(|| QueueSpec { retention: None, ..QueueSpec::default() });
            let spec = declaration.consumer(name).map_or_else(|| spec.clone(), |own| own.over(&spec));
            check_spec(&spec, RETENTION_MAX)?;
            plan.insert(name.into(), spec);
        }
        let consumed = self.app.current(app).into_iter().flat_map(|row| &row.declaration.consumers);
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
        let new = plan.keys().filter(|name| self.number_of(name).is_none()).count();
        let limit = self.settings.queues;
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

    /// Checks that no other app has the declaration's name or consumes one of its queues.
    fn check_other_apps(&self, app: AppKey<'_>, declaration: &Declaration) -> Result<(), Rejection> {
        for other in self.app.all_current().filter(|row| row.app() != app).map(|row| &row.declaration) {
            if other.name == declaration.name {
                return Err(Rejection::out_of_range("name", &other.name, "a name that no shared app has"));
            }
            if let Some(own) = declaration.consumers.iter().find(|own| other.consumer(&own.queue).is_some()) {
                let limit = format!("a queue without a consumer, but the app {:?} consumes it", other.name);
                return Err(Rejection::out_of_range("consumers.queue", &own.queue, limit));
            }
        }
        Ok(())
    }
}

pub(super) fn check_declaration(declaration: &Declaration) -> Result<(), Rejection> {
    let queues = declaration.queues();
    check_range("queues", queues.len(), 0, QUEUES_MAX)?;
    check_range("producers", declaration.producers.len(), 0, QUEUES_MAX)?;
    queues.into_iter().try_for_each(check_name)?;
    let mut bindings = BTreeSet::new();
    let mut consumed = BTreeSet::new();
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
