//! Declares, overrides and sends, and checks that a job starts with its own options, then its task's, then its queue's.

use std::collections::BTreeMap;
use std::sync::Arc;

use millpond_rules::job::{
    Declare, DeclareMode, JobGroup, JobQueueChange, JobWhy, NewJob, Policy, QueueDeclaration, QueueOptions,
    Setting, SettingSet, Span, StartTime,
};
use millpond_rules::queue::{DataKind, MessageContent, NewMessage, Send};
use millpond_rules::{Command, JobCommand, JobOutcome, Outcome, Rejection};

use super::{FINAL, QUEUE, World};
use crate::auditor::{Verdict, demand};
use crate::jobs::client::SerialClient;
use crate::jobs::stored::{Job, Stored};

pub(super) const TASKS: [&str; 3] = ["a", "b", "c"];
const DEFAULT_RETRY_LIMIT: u32 = 3;

/// The options that the model follows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
struct Options {
    retry_limit: Option<u32>,
    priority: Option<i32>,
}

impl Options {
    fn or(self, other: Self) -> Self {
        Self {
            retry_limit: self.retry_limit.or(other.retry_limit),
            priority: self.priority.or(other.priority),
        }
    }

    fn declared(self) -> QueueOptions {
        let mut options = QueueOptions { priority: self.priority, ..QueueOptions::default() };
        options.job.retry_limit = self.retry_limit;
        options
    }
}

struct Sent {
    task: usize,
    own: Options,
    /// The queue's options at its send, each replaced when its declaration changes.
    queue: Options,
}

#[derive(Default)]
pub(super) struct Model {
    queue: Options,
    tasks: [Options; TASKS.len()],
    /// The policy, and whether the queue is fair.
    kind: (Policy, bool),
    /// An operator's retry limit.
    overridden: Option<u32>,
    /// By payload.
    sent: BTreeMap<Vec<u8>, Sent>,
}

impl Model {
    fn queue_options(&self) -> Options {
        let defaults = Options { retry_limit: Some(DEFAULT_RETRY_LIMIT), priority: Some(0) };
        Options { retry_limit: self.overridden, priority: None }.or(self.queue).or(defaults)
    }

    fn declare(&mut self, queue: Options, task: usize, options: Options) {
        let is_redeclared = queue.retry_limit != self.queue.retry_limit;
        let is_left_to_queue = self.tasks[task].retry_limit.is_some() && options.retry_limit.is_none();
        self.overridden = self.overridden.filter(|_| !is_redeclared);
        self.queue = queue;
        self.tasks[task] = options;
        let inherited = self.queue_options();
        for sent in self.sent.values_mut() {
            sent.queue.priority = inherited.priority;
            if is_redeclared || is_left_to_queue && sent.task == task {
                sent.queue.retry_limit = inherited.retry_limit;
            }
        }
    }

    fn check(&self, job: &Job) -> Verdict {
        // A manual retry raises the limit.
        let Some(sent) = self.sent.get(job.data()).filter(|_| job.row.retries_added == 0) else {
            return Ok(());
        };
        let wanted = sent.own.or(self.tasks[sent.task]).or(sent.queue);
        let found = Options {
            retry_limit: Some(job.row.settings.retry_limit),
            priority: Some(job.delivery.priority),
        };
        demand!(found == wanted, "a job should have {wanted:?}: {job:?}");
        Ok(())
    }
}

/// Returns a declaration under which no job is cleaned up.
fn lasting(name: &str, mut options: QueueOptions) -> QueueDeclaration {
    options.job.delete_after = Some(Span::ZERO);
    options.job.retention = Some(millpond_rules::job::limits::SPAN_MAX);
    QueueDeclaration { queue: name.into(), options: Some(options), ..QueueDeclaration::default() }
}

impl World {
    fn options(&mut self) -> Options {
        Options {
            retry_limit: self.random.one_of(&[None, None, None, Some(0), Some(1), Some(DEFAULT_RETRY_LIMIT)]),
            priority: self.random.one_of(&[None, None, None, Some(0), Some(1)]),
        }
    }

    pub(super) fn ensure_queues(&mut self) -> Verdict {
        let queues = [QUEUE, FINAL].map(|name| lasting(name, QueueOptions::default())).into();
        let declare = Declare { worker: None, mode: DeclareMode::Ensure, queues, limits: Vec::new() };
        self.job_request(JobCommand::Declare(Box::new(declare))).map(drop)
    }

    pub(super) fn declare(&mut self) -> Verdict {
        let kind = match self.random.below(10) {
            0..3 => (Policy::Standard, !self.model.kind.1),
            3..6 => (self.random.one_of(&Policy::ALL), false),
            _ => self.model.kind,
        };
        let (queue, task, options) = (self.options(), self.random.size(0, TASKS.len() - 1), self.options());
        let mut declared =
            lasting(QUEUE, QueueOptions { policy: Some(kind.0), fair: Some(kind.1), ..queue.declared() });
        declared.tasks.insert(TASKS[task].into(), options.declared());
        let mode = if self.random.chance(150) { DeclareMode::Ensure } else { DeclareMode::Apply };
        let is_busy = self.stored.jobs.values().any(|job| job.lease().is_some());
        let may_cancel = matches!(kind.0, Policy::Short | Policy::Stately | Policy::Exclusive)
            && self.stored.jobs.values().any(|job| *job.queue == *QUEUE && job.state().is_queued());
        let may_refuse = kind.0 != self.model.kind.0 && (is_busy || may_cancel);
        match self.job_request(JobCommand::Declare(Box::new(Declare {
            limits: Vec::new(),
            worker: None,
            mode,
            queues: vec![declared],
        })))? {
            Outcome::Rejected(rejection) => {
                let names_kind = matches!(rejection, Rejection::OutOfRange { field: "policy", .. });
                demand!(may_refuse && names_kind, "a declaration is refused: {rejection:?}");
                self.driver.note("refused conversions");
            }
            _ if mode == DeclareMode::Ensure => {}
            _ => {
                if is_busy && kind != self.model.kind {
                    self.driver.note("busy conversions");
                }
                self.model.kind = kind;
                self.model.declare(queue, task, options);
            }
        }
        if self.random.chance(300) { self.check_why() } else { Ok(()) }
    }

    fn check_why(&mut self) -> Verdict {
        if let Outcome::Job(JobOutcome::Queue(view)) = self.job_request(JobCommand::GetQueue(QUEUE.into()))? {
            let is_explained = view.why == Some(JobWhy::Converting);
            demand!(is_explained == view.row.is_converting(), "the reason is wrong: {view:?}");
            if is_explained {
                self.driver.note("explained conversions");
            }
        }
        Ok(())
    }

    pub(super) fn operate(&mut self) -> Verdict {
        let limit = self.random.one_of(&[None, Some(1), Some(7)]);
        let mut change = JobQueueChange::default();
        change.options.retry_limit = limit;
        change.reset = SettingSet::of(limit.is_none().then_some(Setting::RetryLimit));
        self.job_request(JobCommand::UpdateQueue(QUEUE.into(), Box::new(change)))?;
        self.model.overridden = limit;
        Ok(())
    }

    fn payload(&mut self, own: Options) -> String {
        let task = self.random.size(0, TASKS.len() - 1);
        let data = format!(r#"{{"number":{},"task":"{}"}}"#, self.model.sent.len(), TASKS[task]);
        self.model.sent.insert(data.clone().into(), Sent { task, own, queue: self.model.queue_options() });
        data
    }

    pub(super) fn job(&mut self) -> NewJob {
        let (own, mut job) = (self.options(), NewJob::default());
        job.data = Some(self.payload(own).into());
        job.options.retry_limit = own.retry_limit;
        job.priority = own.priority.unwrap_or_default();
        job.has_zero_priority = own.priority == Some(0);
        job.key = Some(self.random.below(8).to_string().into());
        job.start = self.random.chance(150).then_some(StartTime::After(Span::seconds(5)));
        let mut group = JobGroup::default();
        group.id = self.random.one_of(&["x", "y"]).into();
        job.group = self.random.chance(500).then_some(group);
        job
    }

    pub(super) fn send_job(&mut self) -> Verdict {
        let mut job = self.job();
        job.debounce_delay = (job.start.is_none() && self.random.chance(300)).then_some(Span::ZERO);
        // Its payload may move to an older job, which inherits from the last declaration and not from an operator.
        if job.debounce_delay.is_some() {
            job.data = None;
        }
        self.job_request(JobCommand::Send(QUEUE.into(), vec![job])).map(drop)
    }

    pub(super) fn send_message(&mut self) -> Verdict {
        let data = self.payload(Options::default()).as_bytes().into();
        let content = Arc::new(MessageContent { attributes: "{}".into(), data_kind: DataKind::Json, data });
        let messages = vec![NewMessage { content, delay: None, priority: 0, time_to_live: None }];
        self.request(&Command::Send(Send { queue: QUEUE.into(), messages, idempotency: None }))?;
        self.rest()
    }

    pub(super) fn check_starts(&mut self, after: &Stored) -> Verdict {
        for job in after.jobs.values().filter(|job| job.lease().is_some() && job.delivery.delivery_count == 1)
        {
            let Some(old) = self.stored.jobs.get(&job.order()).filter(|old| old.lease().is_none()) else {
                continue;
            };
            self.model.check(job)?;
            self.driver.note(if old.row.settings == job.row.settings {
                "starts"
            } else {
                "starts before the pass"
            });
        }
        Ok(())
    }

    /// Checks that an idle queue is as declared, with every job attached.
    pub(super) fn check_backlog(&self) -> Verdict {
        let queue = &self.stored.queues[QUEUE];
        let found = ((queue.policy, queue.fair), Some(queue.settings.retry_limit));
        let wanted = (self.model.kind, self.model.queue_options().retry_limit);
        demand!(found == wanted, "the queue should have {wanted:?}: {queue:?}");
        let detached = self.stored.jobs.values().find(|job| job.row.detached && job.state().is_queued());
        demand!(detached.is_none(), "no fetch will find {detached:?}");
        let name = self.stored.entries.keys().find(|key| key[8..].starts_with("/task/"));
        demand!(name.is_none(), "a message has left the entry {name:?}");
        Ok(())
    }
}
