//! Operations on the messages and dead letters of a consumer group.

use millpond_api::ErrorCode::*;

use super::{DELETE, GET, Operation, POST};
use crate::operation::Mount::Environment;
use crate::operation::Permission::{Manages, Reads};
use crate::operation::errors;
use crate::routes::handlers::{dead_letters, messages, queues};

const MESSAGES: &str = "messages";
const DEAD_LETTERS: &str = "dead letters";
const MESSAGE: &str = "topics/{topic}/groups/{group}/messages/{message}";

pub(super) fn all() -> Vec<Operation> {
    backlog()
        .into_iter()
        .chain(dead())
        .map(|operation| operation.codes(&[GroupNotFound]).uses_engine())
        .collect()
}

fn backlog() -> Vec<Operation> {
    let (peek, purge) = (handler!(Group, messages::peek), handler!(Group, queues::purge));
    vec![
        Operation::new(POST, Environment, "topics/{topic}/groups/{group}:peek", "group_peek", Reads, peek)
            .named(MESSAGES, "groups.peek", "Peek at a group's messages")
            .description("Covers all partitions. Returns at most 8 MiB of content.")
            .optional_body("GroupPeekInput")
            .returns("GroupMessageList")
            .codes(&[PageTokenInvalid]),
        Operation::new(
            POST,
            Environment,
            "topics/{topic}/groups/{group}:purge",
            "group_purge",
            Manages,
            purge,
        )
        .named("groups", "groups.purge", "Skip a group's backlog or delete its dead letters")
        .description("The topic and its other groups are unaffected.")
        .keyed()
        .optional_body("PurgeInput")
        .returns("Purged"),
        Operation::new(GET, Environment, MESSAGE, "group_get_message", Reads, handler!(Group, messages::get))
            .named(MESSAGES, "groups.messages.get", "Get a message that a group has not settled")
            .returns("GroupMessage")
            .codes(&[MessageNotFound]),
    ]
}

fn dead() -> Vec<Operation> {
    let (list, replay) = (handler!(Group, dead_letters::list), handler!(Group, dead_letters::replay));
    let path = "topics/{topic}/groups/{group}/dead-letters";
    vec![
        Operation::new(GET, Environment, path, "group_list_dead_letters", Reads, list)
            .named(DEAD_LETTERS, "groups.deadLetters.list", "List a group's dead letters")
            .lists_dead_letters()
            .returns("GroupDeadLetterList"),
        Operation::new(
            POST,
            Environment,
            "topics/{topic}/groups/{group}:replay",
            "group_replay",
            Manages,
            replay,
        )
        .named(DEAD_LETTERS, "groups.deadLetters.replay", "Replay a group's dead letters")
        .description("Makes them ready for this group alone, and resets their attempt counts.")
        .keyed()
        .optional_body("ReplayInput")
        .returns("Replayed")
        .codes(&[InvalidState]),
        Operation::new(
            DELETE,
            Environment,
            MESSAGE,
            "group_delete_message",
            Manages,
            handler!(Group, messages::delete),
        )
        .named(DEAD_LETTERS, "groups.deadLetters.delete", "Delete a group's dead letter")
        .keyed()
        .returns("Empty")
        .codes(errors::BODY)
        .codes(&[MessageNotFound, UnsuitedResource]),
    ]
}
