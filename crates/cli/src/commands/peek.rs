//! `millpond peek`: lists messages without leasing them.

use clap::{Args, ValueEnum};
use millpond_client::inspect::{MessageDetail, PeekQuery};
use millpond_client::jobs::JobQueue;
use millpond_client::{Client, Message, MessageState};

use super::job::state;
use super::reader::ReaderArguments;
use super::{Common, attempts, kind};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, abbreviated, data_line, notice, print, print_json, safe, when};

#[derive(Clone, Copy, Debug, ValueEnum)]
enum State {
    /// Available for delivery
    Ready,
    /// Scheduled for later delivery; in a job queue, deferred or blocked
    #[value(alias = "deferred")]
    Delayed,
    /// Held by a worker; in a job queue, active
    #[value(alias = "active")]
    Leased,
    /// Dead-lettered; in a job queue, failed
    #[value(alias = "failed")]
    Dead,
    /// Acknowledged and still retained
    Completed,
}

impl From<State> for MessageState {
    fn from(state: State) -> Self {
        match state {
            State::Ready => MessageState::Ready,
            State::Delayed => MessageState::Delayed,
            State::Leased => MessageState::Leased,
            State::Dead => MessageState::Dead,
            State::Completed => MessageState::Completed,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Peek {
    #[command(flatten)]
    source: ReaderArguments,

    /// State of the messages to list
    #[arg(long, value_enum, default_value_t = State::Ready)]
    state: State,

    /// Maximum number of messages, 1 to 100
    #[arg(long, visible_alias = "limit", default_value_t = 10, value_name = "COUNT")]
    max: u32,

    #[command(flatten)]
    common: Common,
}

impl Peek {
    pub(crate) async fn run(&self) -> Outcome {
        let client = self.common.client()?;
        let state = MessageState::from(self.state);
        let reader = self.source.reader();
        let page = client.peek_page(reader.source(), &PeekQuery::new(state, self.max)).await;
        let messages =
            page.map_err(|error| Failure::call(&format!("peek at {}", reader.called()), &error))?.messages;
        let job_queue = kind::for_text(&client, &reader, &self.common).await;
        show_list(&client, &messages, job_queue.as_ref(), self.common.format.json).await?;
        if messages.is_empty() && !self.common.format.json {
            let items = if job_queue.is_some() { "jobs" } else { "messages" };
            let name = |state| if job_queue.is_some() { state::of_message(state) } else { state.as_str() };
            let mut text = format!("no {} {items} in {}", name(state), reader.called());
            if state == MessageState::Ready
                && reader.counts(&client).await.is_ok_and(|counts| counts.waiting > 0)
            {
                let delayed = name(MessageState::Delayed);
                text += &format!("; some are {delayed}: list them with --state {delayed}");
            }
            notice(&text);
        }
        Ok(Exit::Done)
    }
}

/// Returns the name of a message's state, or of its job's if it is in `job_queue`.
async fn state_name(client: &Client, message: &Message, job_queue: Option<&JobQueue>) -> String {
    let Some(queue) = job_queue else { return message.state.as_str().to_owned() };
    if message.state == MessageState::Delayed
        && queue.status.blocked_count > 0
        && let Ok(job) = client.jobs().get(&queue.name, &message.message_id).await
    {
        return state::name(&job).to_owned();
    }
    state::of_message(message.state).to_owned()
}

/// Prints one message per line.
pub(super) async fn show_list(
    client: &Client,
    messages: &[MessageDetail],
    job_queue: Option<&JobQueue>,
    json: bool,
) -> Outcome<()> {
    if json {
        return messages.iter().try_for_each(print_json);
    }
    if messages.is_empty() {
        return Ok(());
    }
    let mut header = vec!["MESSAGE", "STATE", "DELIVERIES", "FAILURES", "SINCE", "TYPE", "DATA"];
    if messages.iter().any(|detail| !detail.attempts.is_empty()) {
        header.push("LAST ERROR");
    }
    let mut table = Table::new(&header);
    for MessageDetail { message, attempts, .. } in messages {
        let since = message.dead_letter_time.or(message.finish_time).unwrap_or(message.send_time);
        table.row([
            message.message_id.clone(),
            state_name(client, message, job_queue).await,
            message.delivery_count.to_string(),
            message.failure_count.to_string(),
            when(since),
            safe(&message.event.kind),
            data_line(&message.event),
            abbreviated(&attempts::last_error(attempts).unwrap_or_default()),
        ]);
    }
    print(&table.render())
}
