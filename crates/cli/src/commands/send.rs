//! `millpond send`: one event, or a file of them in batches. With a job-only flag it is `job send`.

mod batches;
mod input;

use std::path::Path;
use std::time::Duration;

use clap::Args;
use millpond_client::{Client, Data, Destination, Error, Event, SendOptions, new_idempotency_key};
use serde_json::json;
use serde_json::value::RawValue;

use self::input::Input;
use super::job::send::{JobFlags, Source};
use super::{Common, kind, until_interrupted};
use crate::exit::{Exit, Failure, Outcome};
use crate::given::Given;
use crate::output::{print, print_json};
use crate::records::{Layout, without_position};
use crate::{reading, value};

/// The maximum size of an event in JSON. A larger one is sent alone, with its payload as the request body.
const EVENT_BYTES: usize = 256 << 10;

/// The flags of a job that messages have too.
const SHARED: [&str; 2] = ["--delay", "--priority"];
/// The flags that the job API does not have.
const MESSAGE_API_ONLY: [&str; 10] = [
    "--topic",
    "--partition",
    "--data-file",
    "--content-type",
    "--events",
    "--type",
    "--source",
    "--subject",
    "--ttl",
    "--idempotency-key",
];

#[derive(Debug, Args)]
#[command(
    mut_arg("delay", |flag| flag.help_heading(None).help("Delay before delivery, such as 30s or 5m [default: the delay of the queue or topic]")),
    mut_arg("priority", |flag| flag.help_heading(None).help("Delivery priority, highest first; queues only")),
)]
#[command(mut_args = super::job::send::wait_for_one)]
pub(crate) struct Send {
    /// ID or full name of the queue; omit with --topic
    #[arg(required_unless_present = "topic", allow_hyphen_values = true)]
    queue: Option<String>,

    /// Payload, sent as JSON if it parses and as text otherwise; - reads JSON Lines from stdin
    #[arg(required_unless_present_any = ["file", "data_file", "topic"], conflicts_with_all = ["file", "data_file"], allow_hyphen_values = true)]
    data: Option<String>,

    /// ID or full name of a topic to use instead of QUEUE
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,

    /// Partition of the topic, created if missing
    #[arg(long, value_name = "PARTITION", requires = "topic")]
    partition: Option<String>,

    /// Send a file of JSON Lines or pretty-printed JSON (- for stdin); each value is a payload, or a complete
    /// event if it has specversion
    #[arg(long, value_name = "FILE")]
    file: Option<String>,

    /// Send a file (- for stdin) as the raw payload of one message, up to 100 MiB
    #[arg(long, value_name = "FILE", conflicts_with_all = ["file", "events"])]
    data_file: Option<String>,

    /// Send each element of a JSON array as its own message
    #[arg(long, conflicts_with = "data_file")]
    split: bool,

    /// Media type of the payloads; unless it is JSON, each line of --file is sent as text [default: JSON or
    /// text/plain, and application/octet-stream for --data-file]
    #[arg(long, value_name = "TYPE")]
    content_type: Option<String>,

    /// Treat each value of --file, or DATA, as a complete event
    #[arg(long)]
    events: bool,

    /// CloudEvents type, for events that have none
    #[arg(long = "type", default_value = "message", value_name = "TYPE")]
    kind: String,

    /// CloudEvents source, for events that have none
    #[arg(long, default_value = "/millpond/send", value_name = "SOURCE")]
    source: String,

    /// CloudEvents subject, for events that have none
    #[arg(long, value_name = "TEXT")]
    subject: Option<String>,

    /// Time to live [default: the retention of the queue or topic]
    #[arg(long, value_name = "DURATION", value_parser = value::duration)]
    ttl: Option<Duration>,

    /// Deduplicate repeated runs with the same key and input for up to 24 hours
    #[arg(long, value_name = "KEY")]
    idempotency_key: Option<String>,

    #[command(flatten)]
    job: JobFlags,

    #[command(flatten)]
    common: Common,
}

impl Given<Send> {
    pub(crate) async fn run(&self) -> Outcome {
        let send = &self.arguments;
        let Some(flag) = self.any_in::<JobFlags>(&SHARED) else { return send.send_messages().await };
        kind::refuse_beside(flag, self.any_of(&MESSAGE_API_ONLY))?;
        let queue = send.queue.as_deref().unwrap_or_default();
        let source = match (send.file.as_deref(), send.data.as_deref()) {
            (Some(file), _) | (None, Some(file @ "-")) => Source::File(Path::new(file)),
            (None, data) => Source::Argument(data),
        };
        kind::naming(
            flag,
            queue,
            until_interrupted(Box::pin(send.job.send(queue, source, send.split, &send.common))).await,
        )
    }
}

impl Send {
    async fn send_messages(&self) -> Outcome {
        let data = self.given_data()?;
        let client = self.common.client()?;
        let key = self.idempotency_key.clone().unwrap_or_else(new_idempotency_key);
        if let Some(file) = &self.data_file {
            return self.send_content(&client, key, file).await;
        }
        let layout = self.layout()?;
        let input = match (self.file.as_deref(), data.unwrap_or_default()) {
            (Some(file), _) | (None, file @ "-") => Input::open(file, layout)?,
            (None, data) if self.split => Input::of_argument(data, layout),
            (None, data) => return self.send_one(&client, key, data).await,
        };
        batches::send(self, client, &key, input).await
    }

    /// Returns the content type if the payloads are text rather than JSON.
    fn text_type(&self) -> Option<&str> {
        self.content_type.as_deref().filter(|media_type| !self.events && !is_json(media_type))
    }

    fn layout(&self) -> Outcome<Layout> {
        match (self.text_type(), self.split) {
            (None, false) => Ok(Layout::Json),
            (None, true) => Ok(Layout::SplitJson),
            (Some(_), false) => Ok(Layout::Text),
            (Some(media_type), true) => Err(Failure::usage(
                "cannot send",
                format!("--split needs JSON, but --content-type is {media_type}"),
            )),
        }
    }

    /// Returns the payload argument. With a topic, no QUEUE argument precedes it.
    fn given_data(&self) -> Outcome<Option<&str>> {
        let elsewhere = self.file.is_some() || self.data_file.is_some();
        let (first, second) = (self.queue.as_deref(), self.data.as_deref());
        match &self.topic {
            None => Ok(second),
            Some(_) if first.is_some() == elsewhere || second.is_some() => {
                let why = "with --topic, omit QUEUE and pass exactly one of DATA, --file or --data-file";
                Err(Failure::usage("cannot send", why))
            }
            Some(_) => Ok(first),
        }
    }

    fn to(&self) -> Destination {
        match &self.topic {
            None => Destination::Queue(self.queue.clone().unwrap_or_default()),
            Some(topic) => Destination::Topic { topic: topic.clone(), partition: self.partition.clone() },
        }
    }

    /// Returns the destination's name for messages to the user.
    fn called(&self) -> String {
        match (&self.topic, &self.partition) {
            (None, _) => self.queue.clone().unwrap_or_default(),
            (Some(topic), None) => format!("topic {topic}"),
            (Some(topic), Some(partition)) => format!("partition {partition} of topic {topic}"),
        }
    }

    async fn send_one(&self, client: &Client, key: String, data: &str) -> Outcome {
        let event = match self.event(data, self.events, &key) {
            Ok(event) => event,
            Err(_) if !self.events && self.content_type.is_none() => {
                self.complete(Event::default(), &key).text(data)
            }
            Err(error) => {
                let what = if self.events { "cannot send this event" } else { "cannot send this payload" };
                return Err(Failure::usage(what, unreadable(&error)));
            }
        };
        let ids = send_batch(client, &self.to(), &[event], &self.options(key)).await;
        let ids = ids.map_err(|error| Failure::call(&format!("send to {}", self.called()), &error))?;
        self.report(&ids)?;
        Ok(Exit::Done)
    }

    /// Sends a file's bytes as one message.
    async fn send_content(&self, client: &Client, key: String, file: &str) -> Outcome {
        let data = reading::bytes(Path::new(file), (millpond_server::DATA_BYTES >> 20) as u64).await?;
        let mut event = self.complete(Event::default(), &key);
        event.data_content_type.get_or_insert_with(|| "application/octet-stream".to_owned());
        let sent = client.send_large(self.to(), &event, data.into(), &self.options(key)).await;
        let id = sent.map_err(|error| Failure::call(&format!("send to {}", self.called()), &error))?;
        self.report(&[id])?;
        Ok(Exit::Done)
    }

    /// Converts a payload, or the JSON of a complete event, to an event.
    fn event(&self, text: &str, is_event: bool, id: &str) -> serde_json::Result<Event> {
        let data = match self.text_type() {
            Some(_) => Data::Text(text.to_owned()),
            None if is_event => return Ok(self.complete(serde_json::from_str(text)?, id)),
            None => Data::Json(RawValue::from_string(text.to_owned())?),
        };
        Ok(self.complete(Event { data: Some(data), ..Event::default() }, id))
    }

    /// Fills in an event's missing attributes.
    fn complete(&self, mut event: Event, id: &str) -> Event {
        for (field, given) in
            [(&mut event.id, id), (&mut event.source, &self.source), (&mut event.kind, &self.kind)]
        {
            if field.is_empty() {
                given.clone_into(field);
            }
        }
        if event.subject.is_none() {
            event.subject.clone_from(&self.subject);
        }
        if event.data_content_type.is_none() {
            event.data_content_type.clone_from(&self.content_type);
        }
        event
    }

    fn options(&self, key: String) -> SendOptions {
        // Only a send of a file, or under the user's key, can be resumed. Any other takes the client's short-lived key.
        let is_resumable =
            self.idempotency_key.is_some() || self.file.as_ref().is_some_and(|file| file != "-");
        let idempotency_key = is_resumable.then_some(key);
        let (delay, priority) = self.job.template.delay_and_priority();
        SendOptions { delay, priority, ttl: self.ttl, idempotency_key }
    }

    fn report(&self, ids: &[String]) -> Outcome<()> {
        for id in ids {
            if self.common.format.json {
                print_json(&json!({ "message_id": id }))?;
            } else {
                print(id)?;
            }
        }
        Ok(())
    }
}

/// Sends events in one request. An event that is too large as JSON is sent alone, with its payload as the body.
async fn send_batch(
    client: &Client,
    to: &Destination,
    events: &[Event],
    options: &SendOptions,
) -> Result<Vec<String>, Error> {
    if let [event] = events
        && let Some(data) = event.data.as_ref().and_then(Data::bytes)
        && data.len() > EVENT_BYTES / 2
    {
        let data = data.into_owned().into();
        return client.send_large(to, event, data, options).await.map(|id| vec![id]);
    }
    client.send(to, events, options).await
}

/// Explains why a text is not an event, or not JSON.
fn unreadable(error: &serde_json::Error) -> String {
    if error.is_data() { without_position(error) } else { format!("it is not JSON: {error}") }
}

/// Returns whether a media type is JSON: its subtype is `json` or ends in `+json`.
fn is_json(media_type: &str) -> bool {
    let essence = media_type.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    essence.ends_with("/json") || essence.ends_with("+json")
}
