//! `millpond message`: shows or deletes a message by ID.

use clap::{Args, Subcommand};
use millpond_client::Data;
use millpond_client::inspect::MessageDetail;
use serde_json::json;

use super::reader::{GroupArguments, Reader};
use super::{Common, attempts};
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{DAMAGED_TYPE, fields, print_bytes, safe, when};

#[derive(Debug, Subcommand)]
pub(crate) enum MessageCommand {
    /// Delete a message that is not leased, or a group's dead letter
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

    /// Message ID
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
        self.common.format.show(&detail, || attempts::append(describe(&detail), &detail.attempts))?;
        Ok(Exit::Done)
    }
}

fn describe(MessageDetail { message, group, .. }: &MessageDetail) -> String {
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
        ("queue", message.queue.clone()),
        ("group", text(group)),
        ("state", message.state.as_str().to_owned()),
        ("deliveries", message.delivery_count.to_string()),
        ("failures", message.failure_count.to_string()),
        ("lost leases", message.lost_lease_count.to_string()),
        ("priority", message.priority.to_string()),
        ("sent", when(message.send_time)),
        ("visible", time(message.visible_time)),
        ("leased until", time(message.lease_expire_time)),
        ("dead-lettered", time(message.dead_letter_time)),
        ("dead reason", text(&message.dead_letter_reason)),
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
        let what = format!("delete message {id}");
        self.confirm.check(&what)?;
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
