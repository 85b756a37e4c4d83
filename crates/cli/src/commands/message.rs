//! `millpond message`: shows or deletes a message by ID. In a job queue, the job's UUID works too.

use clap::{Args, Subcommand};
use millpond_client::Data;
use millpond_client::inspect::MessageDetail;
use millpond_client::jobs::{Job, JobState};
use serde_json::json;

use super::job::{self, id::is_uuid, state};
use super::reader::{GroupArguments, Reader};
use super::{Common, attempts, kind};
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{DAMAGED_TYPE, fields, print_bytes, safe, when};

#[derive(Debug, Subcommand)]
pub(crate) enum MessageCommand {
    /// Delete a message that is not leased, a job that is not active, or a group's dead letter
    Delete(Delete),
    /// Show a message's state, attributes, payload and failed attempts
    Show(Show),
}

impl MessageCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            MessageCommand::Delete(command) => command.run().await,
            MessageCommand::Show(command) => command.run().await,
        }
    }
}

#[derive(Debug, Args)]
struct Address {
    /// ID or full name of the queue; omit with --topic
    #[arg(required_unless_present = "topic")]
    queue: Option<String>,

    /// Message ID, or a job's UUID
    #[arg(required_unless_present = "topic")]
    message: Option<String>,

    #[command(flatten)]
    group: GroupArguments,
}

impl Address {
    fn read(&self) -> Outcome<(Reader, &str)> {
        let (reader, id) = self.group.with_message(self.queue.as_deref(), self.message.as_deref())?;
        let missing = || Failure::usage("cannot find the message", "no message ID was specified");
        Ok((reader, id.ok_or_else(missing)?))
    }
}

#[derive(Debug, Args)]
pub(crate) struct Show {
    #[command(flatten)]
    address: Address,

    /// Write only the raw payload to stdout
    #[arg(long, conflicts_with = "json")]
    data: bool,

    /// Lease generation, required to read a large payload while the message is leased
    #[arg(long, requires = "data", value_name = "GENERATION")]
    lease_generation: Option<u64>,

    #[command(flatten)]
    common: Common,
}

impl Show {
    async fn run(&self) -> Outcome {
        let (reader, id) = self.address.read()?;
        let client = self.common.client()?;
        let failed = |error| Failure::call(&format!("show message {id}"), &error);
        let job = match &reader {
            Reader::Queue(queue) if is_uuid(id) => {
                let job = client.jobs().get(queue, id).await;
                Some(job.map_err(|error| job::failure::failed(&format!("show job {id}"), &error))?)
            }
            // Only the text differs for a job, so a failed lookup is left to the next request to report.
            Reader::Queue(queue) if !self.data && !self.common.format.json => {
                client.jobs().get(queue, id).await.ok()
            }
            _ => None,
        };
        let id = job.as_ref().map_or(id, |job| &job.message_id);
        let detail = client.inspect_message(reader.source(), id).await.map_err(failed)?;
        let message = &detail.message;
        if self.data {
            let data = message.event.data.as_ref();
            if data.is_none() && message.event.kind != DAMAGED_TYPE {
                return Ok(Exit::Done);
            }
            // Only the download checks the lease, and reports damage.
            match data.and_then(|data| data.bytes()).filter(|_| self.lease_generation.is_none()) {
                Some(bytes) => print_bytes(&bytes)?,
                None => {
                    let generation = self.lease_generation;
                    let data = client.message_data(reader.home(), id, generation, None).await;
                    print_bytes(&data.map_err(failed)?.bytes)?;
                }
            }
            return Ok(Exit::Done);
        }
        self.common
            .format
            .show(&detail, || attempts::append(describe(&detail, job.as_ref()), &detail.attempts))?;
        Ok(Exit::Done)
    }
}

fn describe(MessageDetail { message, group, .. }: &MessageDetail, job: Option<&Job>) -> String {
    let event = &message.event;
    let time = |time: Option<std::time::SystemTime>| time.map(when).unwrap_or_default();
    let text = |text: &Option<String>| safe(text.as_deref().unwrap_or_default());
    let extensions: Vec<String> =
        event.extensions.iter().map(|(name, value)| safe(&format!("{name}={value}"))).collect();
    let data = match &event.data {
        None => String::new(),
        Some(Data::Json(json)) => safe(json.get()),
        Some(Data::Text(text)) => safe(text),
        Some(Data::Bytes(bytes)) => format!("{} bytes of binary data (print with --data)", bytes.len()),
        Some(Data::Url(_)) => "large payload (print with --data)".to_owned(),
    };
    fields(&[
        ("message", message.message_id.clone()),
        ("job", job.map(|job| job.id.clone()).unwrap_or_default()),
        ("queue", message.queue.clone()),
        ("group", text(group)),
        ("state", job.map_or(message.state.as_str(), state::name).to_owned()),
        ("deliveries", message.delivery_count.to_string()),
        ("failures", message.failure_count.to_string()),
        ("lost leases", message.lost_lease_count.to_string()),
        ("priority", message.priority.to_string()),
        ("sent", when(message.send_time)),
        ("visible", time(message.visible_time)),
        ("leased until", time(message.lease_expire_time)),
        (if job.is_some() { "failed" } else { "dead-lettered" }, time(message.dead_letter_time)),
        (if job.is_some() { "reason" } else { "dead reason" }, text(&message.dead_letter_reason)),
        ("source queue", text(&message.dead_letter_queue)),
        ("finished", time(message.finish_time)),
        ("expires", time(message.expire_time)),
        ("bytes", message.size_bytes.map(|bytes| bytes.to_string()).unwrap_or_default()),
        ("id", safe(&event.id)),
        ("source", safe(&event.source)),
        ("type", safe(&event.kind)),
        ("subject", text(&event.subject)),
        ("time", text(&event.time)),
        ("content type", text(&event.data_content_type)),
        ("extensions", extensions.join(", ")),
        ("data", data),
    ])
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    #[command(flatten)]
    address: Address,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Delete {
    async fn run(&self) -> Outcome {
        let (reader, id) = self.address.read()?;
        self.confirm.check(&format!("delete message {id}"))?;
        let on_plain = async || self.delete_message(&reader, id).await;
        let Reader::Queue(queue) = &reader else { return on_plain().await };
        // A prompt comes before the request, so it needs the kind first.
        let holds_jobs = is_uuid(id)
            || (self.confirm.will_ask() && kind::job_queue(&self.common.client()?, &reader).await.is_some());
        kind::either(queue, holds_jobs, on_plain, async || self.delete_job(queue, id).await).await
    }

    async fn delete_job(&self, queue: &str, id: &str) -> Outcome {
        let (jobs, what) = (self.common.client()?.jobs(), format!("delete job {id}"));
        let failed = |error| job::failure::failed(&what, &error);
        let refused = |why| Failure::new(Exit::Refused, format!("cannot {what}"), why);
        let mut job = jobs.get(queue, id).await.map_err(failed)?;
        if job.state != JobState::Active && !self.confirm.is_given() {
            self.confirm.ask(&what, &format!("Delete job {id}, which is {}?", state::name(&job))).await?;
            // A worker may have fetched it while the prompt was open.
            job = jobs.get(queue, id).await.map_err(failed)?;
        }
        if job.state == JobState::Active {
            let advice = format!("wait for its worker, or run `millpond job delete {queue} {id}`");
            return Err(refused("it is active").advise(advice));
        }
        if jobs.delete(queue, &[job.target()]).await.map_err(failed)?.is_empty() {
            return Err(refused("it no longer exists"));
        }
        let answer = json!({ "message_id": job.message_id, "deleted": true });
        self.common.format.show(&answer, || format!("deleted job {id}"))?;
        Ok(Exit::Done)
    }

    async fn delete_message(&self, reader: &Reader, id: &str) -> Outcome {
        let what = format!("delete message {id}");
        let client = self.common.client()?;
        let failed = |error| Failure::call(&what, &error);
        if !self.confirm.is_given() {
            let state = client.inspect_message(reader.source(), id).await.map_err(failed)?.message.state;
            self.confirm.ask(&what, &format!("Delete message {id}, which is {}?", state.as_str())).await?;
        }
        client.delete_message_of(reader.source(), id).await.map_err(failed)?;
        let answer = json!({ "message_id": id, "deleted": true });
        self.common.format.show(&answer, || format!("deleted message {id}"))?;
        Ok(Exit::Done)
    }
}
