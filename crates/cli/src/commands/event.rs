//! `millpond event`: lists and shows published events.

use clap::{Args, Subcommand};
use millpond_client::{QueueQuery, StoredEvent};

use super::{Common, PAGE};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, data_line, fields, notice, when};

#[derive(Debug, Subcommand)]
pub(crate) enum EventCommand {
    /// List a topic's events, oldest first
    List(List),
    /// Show an event
    Show(Show),
}

impl EventCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            EventCommand::List(command) => command.run().await,
            EventCommand::Show(command) => command.run().await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// ID or full name of the topic [default: default]
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,

    /// Filter on type, source, subject and event_id, such as 'type = "order.*"'
    #[arg(long, value_name = "FILTER")]
    filter: Option<String>,

    /// Maximum events to list
    #[arg(long, default_value_t = 100, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    max: u32,

    #[command(flatten)]
    common: Common,
}

impl List {
    async fn run(&self) -> Outcome {
        let client = self.common.client()?;
        let topic = self.topic.as_ref().map(|topic| format!("topic = {}", serde_json::json!(topic)));
        let terms: Vec<_> =
            topic.into_iter().chain(self.filter.clone().filter(|filter| !filter.is_empty())).collect();
        let mut query = QueueQuery { filter: terms.join(" AND "), ..QueueQuery::default() };
        let (mut events, mut left) = (Vec::new(), self.max);
        while left > 0 {
            query.page_size = Some(left.min(PAGE));
            let page =
                client.list_events(&query).await.map_err(|error| Failure::call("list events", &error))?;
            left = left.saturating_sub(u32::try_from(page.events.len()).unwrap_or(u32::MAX));
            events.extend(page.events);
            query.page_token = page.next_page_token;
            if query.page_token.is_empty() {
                break;
            }
        }
        let mut table = Table::new(&["EVENT", "PUBLISHED", "TYPE", "SOURCE", "ID", "DATA"]);
        for StoredEvent { uid, admit_time, event, .. } in &events {
            let time = humantime::format_rfc3339_seconds(*admit_time).to_string();
            table.row([
                uid.clone(),
                time,
                event.kind.clone(),
                event.source.clone(),
                event.id.clone(),
                data_line(event),
            ]);
        }
        self.common.format.list(&events, &table, "no events")?;
        if !query.page_token.is_empty() {
            notice("more events may exist; raise --max COUNT to list them");
        }
        Ok(Exit::Done)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Show {
    /// UID (evt_…) or full name of the event
    event: String,

    #[command(flatten)]
    common: Common,
}

impl Show {
    async fn run(&self) -> Outcome {
        let stored = self.common.client()?.get_event(&self.event).await;
        let stored = stored.map_err(|error| Failure::call(&format!("show event {}", self.event), &error))?;
        let event = &stored.event;
        self.common.format.show(&stored, || {
            fields(&[
                ("event", stored.uid.clone()),
                ("topic", stored.topic.clone()),
                ("published", when(stored.admit_time)),
                ("type", event.kind.clone()),
                ("source", event.source.clone()),
                ("id", event.id.clone()),
                ("subject", event.subject.clone().unwrap_or_default()),
                ("data", data_line(event)),
            ])
        })?;
        Ok(Exit::Done)
    }
}
