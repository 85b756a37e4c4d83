//! Operations on topics, their consumer groups, their partitions and their messages.

use millpond_api::ErrorCode::*;
use millpond_api::event::batch;
use millpond_api::json_schema::{boolean, component, topic_id};

use super::parameters::{ATOMIC, DATA, DEFAULTS, GENERATED_ID, STALE, WHY};
use super::{DELETE, GET, Operation, PATCH, POST};
use crate::operation::Mount::Environment;
use crate::operation::Permission::*;
use crate::routes::handlers::{data, lease, list_queues, messages, queues, send, settle, update_queue};

const TOPICS: &str = "topics";
const GROUPS: &str = "groups";
const MESSAGES: &str = "messages";

pub(super) fn all() -> Vec<Operation> {
    let sections =
        [topics(), groups(), group_control(), partitions(), delivery(), settlement(), inspection()];
    sections.into_iter().flatten().map(Operation::uses_engine).collect()
}

fn topics() -> Vec<Operation> {
    vec![
        Operation::new(GET, Environment, "topics", "list_topics", Reads, handler!(Topic, list_queues::list))
            .named(TOPICS, "topics.list", "List topics")
            .lists()
            .returns("TopicList"),
        Operation::new(POST, Environment, "topics", "create_topic", Manages, handler!(Topic, queues::create))
            .named(TOPICS, "topics.create", "Create a topic")
            .description(DEFAULTS)
            .query("topic_id", topic_id(), GENERATED_ID)
            .validate_only()
            .keyed()
            .optional_body("TopicInput")
            .returns("Topic")
            .codes(&[QueueLimit, TopicAlreadyExists]),
        Operation::new(GET, Environment, "topics/{topic}", "get_topic", Reads, handler!(Topic, queues::get))
            .named(TOPICS, "topics.get", "Get a topic")
            .description("Includes exact message counts across all partitions.")
            .returns("Topic")
            .codes(&[MethodNotAllowed, TopicNotFound]),
        Operation::new(
            DELETE,
            Environment,
            "topics/{topic}",
            "delete_topic",
            Manages,
            handler!(Topic, queues::delete),
        )
        .named(TOPICS, "topics.delete", "Delete a topic")
        .description("Also deletes its messages, groups and partitions.")
        .query("force", boolean(), "Delete it even if it has subscriptions, and delete those too.")
        .deletes()
        .codes(&[InvalidState, TopicNotFound]),
        Operation::new(
            POST,
            Environment,
            "topics/{topic}:purge",
            "purge_topic",
            Manages,
            handler!(Topic, queues::purge),
        )
        .named(TOPICS, "topics.purge", "Delete a topic's messages, for every group")
        .keyed()
        .optional_body("Empty")
        .returns("Purged")
        .codes(&[TopicNotFound]),
        Operation::new(
            PATCH,
            Environment,
            "topics/{topic}",
            "update_topic",
            Manages,
            handler!(Topic, update_queue::update),
        )
        .named(TOPICS, "topics.update", "Update a topic")
        .updates()
        .optional_body("TopicInput")
        .returns("Topic")
        .codes(&[TopicNotFound]),
    ]
}

fn groups() -> Vec<Operation> {
    vec![
        Operation::new(
            GET,
            Environment,
            "topics/{topic}/groups",
            "list_groups",
            Reads,
            handler!(Group, list_queues::list),
        )
        .named(GROUPS, "groups.list", "List consumer groups")
        .lists()
        .returns("GroupList")
        .codes(&[TopicNotFound]),
        Operation::new(
            POST,
            Environment,
            "topics/{topic}/groups",
            "create_group",
            Manages,
            handler!(Group, queues::create),
        )
        .named(GROUPS, "groups.create", "Create a consumer group")
        .description("Omitted settings take their defaults. A group's first lease also creates it.")
        .query("group_id", topic_id(), GENERATED_ID)
        .validate_only()
        .keyed()
        .optional_body("GroupInput")
        .returns("Group")
        .codes(&[GroupAlreadyExists, QueueLimit, TopicNotFound]),
        Operation::new(
            GET,
            Environment,
            "topics/{topic}/groups/{group}",
            "get_group",
            Reads,
            handler!(Group, queues::get),
        )
        .named(GROUPS, "groups.get", "Get a consumer group")
        .description("Includes exact counts of its backlog and of messages in flight.")
        .returns("Group")
        .codes(&[GroupNotFound, MethodNotAllowed]),
        Operation::new(
            DELETE,
            Environment,
            "topics/{topic}/groups/{group}",
            "delete_group",
            Manages,
            handler!(Group, queues::delete),
        )
        .named(GROUPS, "groups.delete", "Delete a consumer group")
        .description("Ends its leases. A group created later with the same id starts from scratch.")
        .deletes()
        .codes(&[GroupNotFound]),
        Operation::new(
            PATCH,
            Environment,
            "topics/{topic}/groups/{group}",
            "update_group",
            Manages,
            handler!(Group, update_queue::update),
        )
        .named(GROUPS, "groups.update", "Update a consumer group")
        .updates()
        .optional_body("GroupInput")
        .returns("Group")
        .codes(&[GroupNotFound, TopicNotFound]),
    ]
}

fn group_control() -> Vec<Operation> {
    vec![
        Operation::new(
            POST,
            Environment,
            "topics/{topic}/groups/{group}:pause",
            "pause_group",
            Manages,
            handler!(Group, queues::pause),
        )
        .named(GROUPS, "groups.pause", "Pause a consumer group")
        .description("Stops delivery to this group. Other groups are unaffected.")
        .keyed()
        .optional_body("Empty")
        .returns("Group")
        .codes(&[GroupNotFound]),
        Operation::new(
            POST,
            Environment,
            "topics/{topic}/groups/{group}:resume",
            "resume_group",
            Manages,
            handler!(Group, queues::resume),
        )
        .named(GROUPS, "groups.resume", "Resume a consumer group")
        .keyed()
        .optional_body("Empty")
        .returns("Group")
        .codes(&[GroupNotFound]),
        Operation::new(
            GET,
            Environment,
            "topics/{topic}/groups/{group}:why",
            "why_group",
            Reads,
            handler!(Group, crate::routes::handlers::why::of_queue),
        )
        .named(GROUPS, "groups.why", "Explain why a group receives no messages")
        .description(WHY)
        .returns("QueueWhy")
        .codes(&[GroupNotFound]),
    ]
}

fn partitions() -> Vec<Operation> {
    vec![
        Operation::new(
            GET,
            Environment,
            "topics/{topic}/partitions",
            "list_partitions",
            Reads,
            handler!(Partition, list_queues::list),
        )
        .named(TOPICS, "partitions.list", "List partitions")
        .lists()
        .returns("PartitionList")
        .codes(&[TopicNotFound]),
        Operation::new(
            DELETE,
            Environment,
            "topics/{topic}/partitions/{partition}",
            "delete_partition",
            Manages,
            handler!(Partition, queues::delete),
        )
        .named(TOPICS, "partitions.delete", "Delete a partition")
        .description("Also deletes its messages, for every group.")
        .deletes()
        .codes(&[PartitionNotFound]),
    ]
}

fn delivery() -> Vec<Operation> {
    vec![
        Operation::new(
            POST,
            Environment,
            "topics/{topic}:send",
            "topic_send",
            Sends,
            handler!(Topic, send::send),
        )
        .named(MESSAGES, "topics.send", "Send messages to a topic")
        .sends("partition", topic_id(), "The destination partition, created if it does not exist.")
        .codes(&[PartitionNotFound, QueueLimit, TopicNotFound]),
        Operation::new(
            POST,
            Environment,
            "topics/{topic}:lease",
            "topic_lease",
            Consumes,
            handler!(Topic, lease::lease),
        )
        .named(MESSAGES, "topics.lease", "Lease messages for a group")
        .description(
            "Hides messages from the group's other workers until the lease ends. Set `wait` to \
             long-poll. Without `acks`, creates the group if it does not exist.",
        )
        .retry_keyed()
        .body("GroupLeaseInput")
        .returns("GroupLeased")
        .returns_as(batch::MEDIA_TYPE, component("CloudEventBatch"))
        .codes(&[ConcurrencyLimit, GroupNotFound, QueueLimit, TopicNotFound]),
    ]
}

fn settlement() -> Vec<Operation> {
    vec![
        Operation::new(
            POST,
            Environment,
            "topics/{topic}:ack",
            "topic_ack",
            Consumes,
            handler!(Topic, settle::ack),
        )
        .named(MESSAGES, "topics.ack", "Acknowledge a group's messages")
        .description(STALE)
        .retry_keyed()
        .body("GroupAckInput")
        .returns("GroupStaleLeases")
        .codes(&[GroupNotFound]),
        Operation::new(
            POST,
            Environment,
            "topics/{topic}:nack",
            "topic_nack",
            Consumes,
            handler!(Topic, settle::nack),
        )
        .named(MESSAGES, "topics.nack", "Release a group's failed messages for retry")
        .description(STALE)
        .retry_keyed()
        .body("GroupNackInput")
        .returns("GroupStaleLeases")
        .codes(&[GroupNotFound]),
        Operation::new(
            POST,
            Environment,
            "topics/{topic}:extend",
            "topic_extend",
            Consumes,
            handler!(Topic, settle::extend),
        )
        .named(MESSAGES, "topics.extend", "Extend a group's leases")
        .description("A lease cannot be extended past its message's expiry.")
        .body("GroupExtendInput")
        .returns("GroupStaleLeases")
        .codes(&[BeyondExpiry, GroupNotFound]),
        Operation::new(
            POST,
            Environment,
            "topics/{topic}:settle",
            "topic_settle",
            Consumes,
            handler!(Topic, settle::together),
        )
        .named(MESSAGES, "topics.settle", "Ack, nack, extend and send in one commit")
        .description(ATOMIC)
        .codes(&[DurabilityLost])
        .keyed()
        .body("GroupSettleInput")
        .returns("GroupSettled")
        .codes(&[
            BeyondExpiry,
            ByteLimit,
            LeaseStale,
            MessageLimit,
            PartitionNotFound,
            QueueLimit,
            QueueOpsCap,
        ])
        .codes(&[GroupNotFound, QueueNotFound, TopicNotFound]),
    ]
}

fn inspection() -> Vec<Operation> {
    vec![
        Operation::new(
            POST,
            Environment,
            "topics/{topic}:peek",
            "topic_peek",
            Reads,
            handler!(Topic, messages::peek),
        )
        .named(MESSAGES, "topics.peek", "Peek at a topic's messages")
        .description("Reads one partition, or the unpartitioned messages. Returns at most 8 MiB of content.")
        .optional_body("TopicPeekInput")
        .returns("TopicMessageList")
        .codes(&[PageTokenInvalid, PartitionNotFound, TopicNotFound]),
        Operation::new(
            GET,
            Environment,
            "topics/{topic}/messages/{message}",
            "topic_get_message",
            Reads,
            handler!(Topic, messages::get),
        )
        .named(MESSAGES, "topics.messages.get", "Get a topic's message")
        .description("Finds the message in any partition.")
        .returns("TopicMessage")
        .codes(&[MessageNotFound, TopicNotFound]),
        Operation::new(
            GET,
            Environment,
            "topics/{topic}/messages/{message}/data",
            "topic_get_data",
            Downloads,
            handler!(Topic, data::get),
        )
        .named(MESSAGES, "topics.messages.data", "Download a message's payload")
        .description(DATA)
        .returns_bytes()
        .codes(&[MessageNotFound, TopicNotFound]),
    ]
}
