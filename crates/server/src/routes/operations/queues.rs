//! Operations on queues, their messages and their dead letters.

use millpond_api::ErrorCode::*;
use millpond_api::event::batch;
use millpond_api::json_schema::{boolean, component, id, integer};
use serde_json::json;

use super::parameters::{ATOMIC, DATA, DEFAULTS, GENERATED_ID, STALE, WHY};
use super::{DELETE, GET, Operation, PATCH, POST};
use crate::operation::Mount::Environment;
use crate::operation::Permission::*;
use crate::operation::errors;
use crate::routes::handlers::{
    data, dead_letters, lease, list_queues, messages, queues, send, settle, update_queue,
};

const QUEUES: &str = "queues";
const MESSAGES: &str = "messages";
const DEAD_LETTERS: &str = "dead letters";

pub(super) fn all() -> Vec<Operation> {
    let on_one_queue =
        [management(), control(), delivery(), settlement(), inspection(), dead()].into_iter().flatten();
    let on_one_queue = on_one_queue.map(|operation| operation.codes(&[QueueNotFound, UnsuitedResource]));
    collection().into_iter().chain(on_one_queue).map(Operation::uses_engine).collect()
}

fn collection() -> Vec<Operation> {
    vec![
        Operation::new(GET, Environment, "queues", "list_queues", Reads, handler!(Queue, list_queues::list))
            .named(QUEUES, "queues.list", "List queues")
            .lists()
            .returns("QueueList"),
        Operation::new(POST, Environment, "queues", "create_queue", Manages, handler!(Queue, queues::create))
            .named(QUEUES, "queues.create", "Create a queue")
            .description(DEFAULTS)
            .query("queue_id", id(), GENERATED_ID)
            .validate_only()
            .keyed()
            .optional_body("QueueInput")
            .returns("Queue")
            .codes(&[QueueAlreadyExists, QueueLimit]),
    ]
}

fn management() -> Vec<Operation> {
    vec![
        Operation::new(GET, Environment, "queues/{queue}", "get_queue", Reads, handler!(Queue, queues::get))
            .named(QUEUES, "queues.get", "Get a queue")
            .description("Includes exact message counts.")
            .returns("Queue")
            .codes(&[MethodNotAllowed]),
        Operation::new(
            DELETE,
            Environment,
            "queues/{queue}",
            "delete_queue",
            Manages,
            handler!(Queue, queues::delete),
        )
        .named(QUEUES, "queues.delete", "Delete a queue")
        .description("Also deletes all its messages.")
        .etag()
        .allow_missing()
        .query("force", boolean(), "Delete it even if it is another queue's dead-letter queue.")
        .validate_only()
        .keyed()
        .returns("Empty")
        .codes(errors::BODY)
        .codes(&[EtagMismatch, InvalidState, MethodNotAllowed]),
        Operation::new(
            PATCH,
            Environment,
            "queues/{queue}",
            "update_queue",
            Manages,
            handler!(Queue, update_queue::update),
        )
        .named(QUEUES, "queues.update", "Update a queue")
        .updates()
        .optional_body("QueueInput")
        .returns("Queue"),
    ]
}

fn control() -> Vec<Operation> {
    vec![
        Operation::new(
            POST,
            Environment,
            "queues/{queue}:pause",
            "pause",
            Manages,
            handler!(Queue, queues::pause),
        )
        .named(QUEUES, "queues.pause", "Pause a queue")
        .description("A paused queue accepts messages but delivers none.")
        .keyed()
        .optional_body("Empty")
        .returns("Queue"),
        Operation::new(
            POST,
            Environment,
            "queues/{queue}:resume",
            "resume",
            Manages,
            handler!(Queue, queues::resume),
        )
        .named(QUEUES, "queues.resume", "Resume a queue")
        .keyed()
        .optional_body("Empty")
        .returns("Queue"),
        Operation::new(
            GET,
            Environment,
            "queues/{queue}:why",
            "why",
            Reads,
            handler!(Queue, crate::routes::handlers::why::of_queue),
        )
        .named(QUEUES, "queues.why", "Explain why a queue is not delivering")
        .description(WHY)
        .returns("QueueWhy"),
        Operation::new(
            POST,
            Environment,
            "queues/{queue}:purge",
            "purge",
            Manages,
            handler!(Queue, queues::purge),
        )
        .named(QUEUES, "queues.purge", "Purge messages")
        .description("Leased messages are removed when their leases end.")
        .keyed()
        .optional_body("PurgeInput")
        .returns("Purged"),
    ]
}

fn delivery() -> Vec<Operation> {
    vec![
        Operation::new(POST, Environment, "queues/{queue}:send", "send", Sends, handler!(Queue, send::send))
            .named(MESSAGES, "queues.send", "Send messages")
            .sends("priority", integer(i32::MIN..=i32::MAX), "Higher priorities are delivered first."),
        Operation::new(
            POST,
            Environment,
            "queues/{queue}:lease",
            "lease",
            Consumes,
            handler!(Queue, lease::lease),
        )
        .named(MESSAGES, "queues.lease", "Lease messages")
        .description("Hides messages from other workers until the lease ends. Set `wait` to long-poll.")
        .retry_keyed()
        .optional_body("LeaseInput")
        .returns("Leased")
        .returns_as(batch::MEDIA_TYPE, component("CloudEventBatch"))
        .codes(&[MissingField]),
    ]
}

fn settlement() -> Vec<Operation> {
    vec![
        Operation::new(
            POST,
            Environment,
            "queues/{queue}:ack",
            "ack",
            Consumes,
            handler!(Queue, settle::ack),
        )
        .named(MESSAGES, "queues.ack", "Acknowledge messages")
        .description(STALE)
        .retry_keyed()
        .body("AckInput")
        .returns("StaleLeases"),
        Operation::new(
            POST,
            Environment,
            "queues/{queue}:nack",
            "nack",
            Consumes,
            handler!(Queue, settle::nack),
        )
        .named(MESSAGES, "queues.nack", "Release failed messages for retry")
        .description(STALE)
        .retry_keyed()
        .body("NackInput")
        .returns("StaleLeases"),
        Operation::new(
            POST,
            Environment,
            "queues/{queue}:extend",
            "extend",
            Consumes,
            handler!(Queue, settle::extend),
        )
        .named(MESSAGES, "queues.extend", "Extend leases")
        .description("A lease lasts at most 12 hours in total. Exceeding that fails the whole request.")
        .body("ExtendInput")
        .returns("StaleLeases"),
        Operation::new(
            POST,
            Environment,
            "queues/{queue}:settle",
            "settle",
            Consumes,
            handler!(Queue, settle::together),
        )
        .named(MESSAGES, "queues.settle", "Ack, nack, extend and send in one commit")
        .description(ATOMIC)
        .codes(&[DurabilityLost])
        .keyed()
        .body("SettleInput")
        .returns("Settled")
        .codes(&[ByteLimit, LeaseStale, MessageLimit, QueueOpsCap])
        // From sends to topics.
        .codes(&[PartitionNotFound, QueueLimit, TopicNotFound]),
    ]
}

fn inspection() -> Vec<Operation> {
    vec![
        Operation::new(
            POST,
            Environment,
            "queues/{queue}:peek",
            "peek",
            Reads,
            handler!(Queue, messages::peek),
        )
        .named(MESSAGES, "queues.peek", "Peek at messages")
        .description("Takes no lease and counts no delivery. Returns at most 8 MiB of content.")
        .optional_body("PeekInput")
        .returns("MessageList")
        .codes(&[PageTokenInvalid]),
        Operation::new(
            GET,
            Environment,
            "queues/{queue}/messages/{message}",
            "get_message",
            Reads,
            handler!(Queue, messages::get),
        )
        .named(MESSAGES, "messages.get", "Get a message")
        .description("Returns the message in any state.")
        .returns("Message")
        .codes(&[MessageNotFound]),
        Operation::new(
            DELETE,
            Environment,
            "queues/{queue}/messages/{message}",
            "delete_message",
            Manages,
            handler!(Queue, messages::delete),
        )
        .named(MESSAGES, "messages.delete", "Delete a message")
        .description("A leased message cannot be deleted.")
        .keyed()
        .returns("Empty")
        .codes(errors::BODY)
        .codes(&[InvalidState, MessageNotFound]),
        Operation::new(
            GET,
            Environment,
            "queues/{queue}/messages/{message}/data",
            "get_data",
            Downloads,
            handler!(Queue, data::get),
        )
        .named(MESSAGES, "messages.data", "Download a message's payload")
        .description(DATA)
        .header(
            "Millpond-Lease-Generation",
            json!({ "type": "integer", "minimum": 0 }),
            "The generation of the caller's lease. Required while the message is leased.",
        )
        .query(
            "lease_generation",
            json!({ "type": "integer", "minimum": 0 }),
            "An alternative to the header.",
        )
        .returns_bytes()
        .codes(&[InvalidState, LeaseStale, MessageNotFound]),
    ]
}

fn dead() -> Vec<Operation> {
    vec![
        Operation::new(
            GET,
            Environment,
            "queues/{queue}/dead-letters",
            "list_dead_letters",
            Reads,
            handler!(Queue, dead_letters::list),
        )
        .named(DEAD_LETTERS, "deadLetters.list", "List dead letters")
        .lists_dead_letters()
        .returns("DeadLetterList"),
        Operation::new(
            POST,
            Environment,
            "queues/{queue}:replay",
            "replay",
            Manages,
            handler!(Queue, dead_letters::replay),
        )
        .named(DEAD_LETTERS, "deadLetters.replay", "Replay dead letters")
        .description(
            "Makes them ready in this queue and resets their attempt counts. An interrupted request \
             may be partly applied and can be repeated.",
        )
        .keyed()
        .optional_body("ReplayInput")
        .returns("Replayed")
        .codes(&[InvalidState]),
        Operation::new(
            POST,
            Environment,
            "queues/{queue}:redrive",
            "redrive",
            Manages,
            handler!(Queue, dead_letters::redrive),
        )
        .named(DEAD_LETTERS, "deadLetters.redrive", "Redrive dead letters")
        .description(
            "Moves them to `destination`, or each to its source queue. An interrupted request may be \
             partly applied and can be repeated.",
        )
        .keyed()
        .optional_body("RedriveInput")
        .returns("Redriven")
        .codes(&[InvalidState]),
    ]
}
