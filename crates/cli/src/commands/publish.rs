//! `millpond publish`: publishes one event.

use clap::Args;
use millpond_client::{DEFAULT_TOPIC, Data, Event};
use serde_json::value::RawValue;

use super::Common;
use crate::exit::{Exit, Failure, Outcome};
use crate::reading;

#[derive(Debug, Args)]
pub(crate) struct Publish {
    /// Payload, sent as JSON if it parses and as text otherwise; - reads it from stdin [default: none]
    #[arg(allow_negative_numbers = true)]
    data: Option<String>,

    /// ID or full name of the topic
    #[arg(long, default_value = DEFAULT_TOPIC, value_name = "TOPIC")]
    topic: String,

    /// CloudEvents type, which subscriptions match
    #[arg(long = "type", value_name = "TYPE")]
    kind: String,

    /// CloudEvents source, which subscriptions match
    #[arg(long, default_value = "/millpond/publish", value_name = "SOURCE")]
    source: String,

    /// Event ID; publishing the same source and ID again stores nothing [default: generated]
    #[arg(long, value_name = "ID")]
    id: Option<String>,

    /// CloudEvents subject
    #[arg(long, value_name = "TEXT")]
    subject: Option<String>,

    #[command(flatten)]
    common: Common,
}

impl Publish {
    pub(crate) async fn run(&self) -> Outcome {
        let client = self.common.client()?;
        let mut event = Event { subject: self.subject.clone(), ..Event::new(&self.source, &self.kind) };
        event.id = self.id.clone().unwrap_or(event.id);
        if let Some(data) = self.data().await? {
            event = match RawValue::from_string(data.clone()) {
                Ok(json) => Event { data: Some(Data::Json(json)), ..event },
                Err(_) => event.text(data),
            };
        }
        let stored = client.publish(&self.topic, &[event]).await;
        for stored in
            stored.map_err(|error| Failure::call(&format!("publish to topic {}", self.topic), &error))?
        {
            self.common.format.show(&stored, || stored.uid.clone())?;
        }
        Ok(Exit::Done)
    }

    async fn data(&self) -> Outcome<Option<String>> {
        if self.data.as_deref() != Some("-") {
            return Ok(self.data.clone());
        }
        reading::stdin_text().await.map(Some)
    }
}
