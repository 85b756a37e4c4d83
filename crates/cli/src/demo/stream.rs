//! The demo's producers and workers. Each makes the requests of its kind of resource at a bounded rate.

use serde_json::{Value, json};

use super::api::Api;
use super::faults::{Fault, Faults};
use super::process::Process;

/// The maximum number of messages in one request.
const BATCH_MAX: u64 = 100;
/// The most jobs that a worker runs at once.
const JOB_SLOTS: u64 = 20;

/// Converts a rate into whole messages, carrying the fraction over.
#[derive(Default)]
struct Credit(f64);

impl Credit {
    fn take(&mut self, more: f64) -> u64 {
        let whole = (self.0 + more).floor();
        self.0 += more - whole;
        (whole as u64).min(BATCH_MAX)
    }
}

/// How a request carries its payloads.
#[derive(Clone, Copy)]
pub(super) enum Envelope {
    /// CloudEvents of this type.
    Events(&'static str),
    /// The items of this field.
    List(&'static str),
    /// Each is the body of a request.
    None,
}

pub(super) struct Producer {
    path: &'static str,
    envelope: Envelope,
    per_minute: f64,
    /// Builds the payload with a serial number.
    payload: fn(u64) -> Value,
    credit: Credit,
    sent: u64,
}

impl Producer {
    pub(super) fn new(
        path: &'static str,
        envelope: Envelope,
        per_minute: f64,
        payload: fn(u64) -> Value,
    ) -> Self {
        Self { path, envelope, per_minute, payload, credit: Credit::default(), sent: 0 }
    }

    /// Sends the messages of this many minutes.
    pub(super) async fn send(&mut self, api: &Api, minutes: f64) -> anyhow::Result<()> {
        let first = self.sent;
        self.sent += self.credit.take(self.per_minute * minutes);
        let payloads = (first..self.sent).map(|number| (number, (self.payload)(number)));
        let bodies = match self.envelope {
            _ if first == self.sent => Vec::new(),
            Envelope::Events(kind) => {
                let event = |(number, data): (u64, Value)| json!({ "id": number.to_string(), "source": "/shop", "type": kind, "data": data });
                vec![json!({ "events": payloads.map(event).collect::<Value>() })]
            }
            Envelope::List(field) => {
                vec![json!({ field: payloads.map(|(_, item)| item).collect::<Value>() })]
            }
            Envelope::None => payloads.map(|(_, body)| body).collect(),
        };
        for body in bodies {
            api.post(self.path, body).await?;
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
pub(super) enum Source {
    Queue(&'static str),
    /// A topic and a group.
    Group(&'static str, &'static str),
    Jobs(&'static str),
    /// A queue of the app, whose batches succeed or fail as a whole.
    App(&'static str),
}

/// A leased message, job or batch.
struct Running {
    lease: Value,
    error: Option<String>,
    /// The step of the round in which it finishes.
    step: usize,
}

pub(super) struct Worker {
    source: Source,
    per_minute: f64,
    /// The step in which most of its work finishes. Some takes one step longer.
    step: usize,
    faults: Faults,
    credit: Credit,
    running: Vec<Running>,
    process: Process,
}

impl Worker {
    pub(super) fn new(source: Source, per_minute: f64, step: usize, faults: &'static [Fault]) -> Self {
        Self {
            source,
            per_minute,
            step,
            faults: Faults::new(faults),
            credit: Credit::default(),
            running: Vec::new(),
            process: Process::new(),
        }
    }

    /// Leases as much as it can process in this many minutes.
    pub(super) async fn lease(&mut self, api: &Api, minutes: f64) -> anyhow::Result<()> {
        let most = self.credit.take(self.per_minute * minutes);
        let lease =
            async |path: String, body, field: &str| anyhow::Ok(api.post(&path, body).await?[field].take());
        let leased = match self.source {
            Source::Jobs(queue) => self.process.fetch(api, queue, JOB_SLOTS, most.min(JOB_SLOTS)).await?,
            _ if most == 0 => return Ok(()),
            Source::Queue(queue) => {
                lease(format!("queues/{queue}:lease"), json!({ "max_messages": most }), "messages").await?
            }
            Source::Group(topic, group) => {
                let body = json!({ "group": group, "max_messages": most });
                lease(format!("topics/{topic}:lease"), body, "messages").await?
            }
            Source::App(queue) => {
                lease(format!("app/queues/{queue}:lease"), json!({ "version": 1 }), "batch").await?
            }
        };
        let items = match leased {
            Value::Array(items) => items,
            Value::Null => Vec::new(),
            batch => vec![batch],
        };
        for (index, item) in items.into_iter().enumerate() {
            let (id, lease) = match self.source {
                Source::Queue(_) | Source::Group(..) => (&item["message_id"], item["lease"].clone()),
                Source::Jobs(_) => {
                    (&item["id"], json!({ "id": item["id"], "lease_generation": item["lease_generation"] }))
                }
                Source::App(_) => (&item["batch"], item.clone()),
            };
            let error = self.faults.attempt(&id.to_string());
            self.running.push(Running { lease, error, step: self.step + usize::from(index % 8 == 7) });
        }
        Ok(())
    }

    /// Settles the work that finishes in this step.
    pub(super) async fn finish(&mut self, api: &Api, step: usize) -> anyhow::Result<()> {
        let finished: Vec<_> = self.running.extract_if(.., |running| running.step <= step).collect();
        let requests = match self.source {
            _ if finished.is_empty() => Vec::new(),
            Source::Queue(queue) => vec![(format!("queues/{queue}:settle"), settlement(finished, json!({})))],
            Source::Group(topic, group) => {
                vec![(format!("topics/{topic}:settle"), settlement(finished, json!({ "group": group })))]
            }
            Source::Jobs(queue) => job_requests(queue, finished),
            Source::App(queue) => finished.into_iter().map(|batch| batch_request(queue, batch)).collect(),
        };
        for (path, body) in requests {
            api.post(&path, body).await?;
        }
        Ok(())
    }
}

fn settlement(finished: Vec<Running>, mut body: Value) -> Value {
    for Running { mut lease, error, .. } in finished {
        let field = if error.is_some() { "nacks" } else { "acks" };
        if let Some(error) = error {
            lease["error"] = error.into();
        }
        match &mut body[field] {
            Value::Array(leases) => leases.push(lease),
            missing => *missing = json!([lease]),
        }
    }
    body
}

fn job_requests(queue: &str, finished: Vec<Running>) -> Vec<(String, Value)> {
    let (mut requests, mut completed) = (Vec::new(), Vec::new());
    for Running { lease, error, .. } in finished {
        let Some(stack) = error else {
            completed.push(lease);
            continue;
        };
        let (name, message) = stack.lines().next().and_then(|line| line.split_once(": ")).unwrap_or_default();
        let output = json!({ "name": name, "message": message, "stack": stack });
        requests.push((format!("jobQueues/{queue}:fail"), json!({ "jobs": [lease], "output": output })));
    }
    if !completed.is_empty() {
        let body = json!({ "jobs": completed, "output": { "worker": "demo-1" } });
        requests.push((format!("jobQueues/{queue}:complete"), body));
    }
    requests
}

fn batch_request(queue: &str, Running { lease: batch, error, .. }: Running) -> (String, Value) {
    let outcome = if error.is_some() { "failed" } else { "ok" };
    let body = json!({ "lease_generation": batch["lease_generation"], "outcome": outcome, "reason": error });
    (format!("app/queues/{queue}/batches/{}:settle", batch["batch"]), body)
}
