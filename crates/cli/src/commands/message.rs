//! `millpond message`: shows or deletes a message by ID.

use clap::{Args, Subcommand};
use millpond_client::{Data, Message};
use serde_json::json;

use super::Common;
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{DAMAGED_TYPE, fields, print_bytes, safe, when};

#[derive(Debug, Subcommand)]
pub(crate) enum MessageCommand {
    /// Delete a message that is not leased
    Delete(Delete),
    /// Show a message's state, attributes and payload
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
pub(crate) struct Show {
    /// ID or full name of the queue
    queue: String,

    /// Message ID
    message: String,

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
        let client = self.common.client()?;
        let failed = |error| Failure::call(&format!("show message {}", self.message), &error);
        let message = client.get_message(&self.queue, &self.message).await.map_err(failed)?;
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
                    let data = client.message_data(&self.queue, &self.message, generation, None).await;
                    print_bytes(&data.map_err(failed)?.bytes)?;
                }
            }
            return Ok(Exit::Done);
        }
        self.common.format.show(&message, || describe(&message))?;
        Ok(Exit::Done)
    }
}

fn describe(message: &Message) -> String {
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
    /// ID or full name of the queue
    queue: String,

    /// Message ID
    message: String,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Delete {
    async fn run(&self) -> Outcome {
        let what = format!("delete message {}", self.message);
        self.confirm.check(&what)?;
        let client = self.common.client()?;
        let failed = |error| Failure::call(&what, &error);
        if !self.confirm.is_given() {
            let state = client.get_message(&self.queue, &self.message).await.map_err(failed)?.state;
            self.confirm
                .ask(&what, &format!("Delete message {}, which is {}?", self.message, state.as_str()))
                .await?;
        }
        client.delete_message(&self.queue, &self.message).await.map_err(failed)?;
        let answer = json!({ "message_id": self.message, "deleted": true });
        self.common.format.show(&answer, || format!("deleted message {}", self.message))?;
        Ok(Exit::Done)
    }
}
