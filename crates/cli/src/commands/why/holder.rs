//! `millpond why ID`: finds the queue of a job or message that is named without one.

use millpond_client::{Client, ErrorCode};

use crate::commands::job::id;
use crate::exit::{Exit, Failure, Outcome};

/// Returns whether `name` has the form of a job's or message's ID.
pub(super) fn is_id(name: &str) -> bool {
    id::is_whole_uuid(name) || id::is_message_id(name)
}

/// Returns the queue that holds a job or message, or `None` if `id` has the form of neither.
pub(super) async fn queue_of(client: &Client, id: &str) -> Outcome<Option<String>> {
    if id::is_whole_uuid(id) {
        return id::queue_of(&client.jobs(), id, "why").await.map(Some);
    }
    if !id::is_message_id(id) {
        return Ok(None);
    }
    let path = client.locate_message(id).await.map_err(|error| {
        let failure = Failure::call(&format!("find message {id}"), &error);
        match error.code() {
            Some(ErrorCode::MessageNotFound) => {
                failure.advise(format!("to see what became of it, name its queue: `millpond why QUEUE {id}`"))
            }
            _ => failure,
        }
    })?;
    if let Some(queue) = path.strip_prefix("queues/") {
        return Ok(Some(queue.to_owned()));
    }
    let topic = path.split('/').nth(1).unwrap_or("TOPIC");
    let why = format!("it is in topic {topic}, where each group has its own state");
    Err(Failure::new(Exit::Refused, format!("cannot diagnose {id}"), why)
        .advise(format!("name a group: `millpond why --topic {topic} --group GROUP {id}`")))
}
