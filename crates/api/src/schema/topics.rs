//! Topics, groups and partitions: resources like queues, with fewer settings and counts.

use serde_json::{Value, json};

use super::queues::{Part, answered, meta_input, next_page_token, read_only, sent, settings};
use crate::json_schema::{
    about, answer, answer_with, boolean, component, count, duration_in, input, list, words,
};
use crate::limits::QUEUES_PAGE_MAX;
use crate::name::{GROUP_NAME_PATTERN, Kind, PARTITION_NAME_PATTERN, TOPIC_NAME_PATTERN};
use crate::queue::{GROUP_NAMES, QUEUE_NAMES, STARTS, spec_names};

type Fields = Vec<(&'static str, Value)>;

pub(super) fn all() -> Fields {
    vec![
        (
            "Group",
            about(resource(GROUP_NAME_PATTERN, "GroupSpec", "GroupStatus"), "A consumer group of a topic."),
        ),
        ("GroupInput", group_input()),
        ("GroupList", page(Kind::Group, "Group")),
        ("GroupSpec", answer_with(Vec::new(), settings_of(Kind::Group, answered))),
        ("GroupSpecInput", input(spec_names(Kind::Group), Vec::new(), settings_of(Kind::Group, sent))),
        ("GroupStatus", group_status()),
        (
            "Partition",
            about(resource(PARTITION_NAME_PATTERN, "TopicSpec", "TopicStatus"), "A partition of a topic."),
        ),
        ("PartitionList", page(Kind::Partition, "Partition")),
        ("Topic", about(resource(TOPIC_NAME_PATTERN, "TopicSpec", "TopicStatus"), "A topic.")),
        ("TopicInput", topic_input()),
        ("TopicList", page(Kind::Topic, "Topic")),
        ("TopicSpec", answer_with(Vec::new(), settings_of(Kind::Topic, answered))),
        ("TopicSpecInput", input(spec_names(Kind::Topic), Vec::new(), settings_of(Kind::Topic, sent))),
        ("TopicStatus", topic_status()),
    ]
}

fn settings_of(kind: Kind, part: Part) -> Fields {
    let own = spec_names(kind);
    let mut fields: Fields = settings(part).into_iter().filter(|(name, _)| own.contains(name)).collect();
    for (_, schema) in fields.iter_mut().filter(|(name, _)| kind == Kind::Topic && *name == "retention") {
        *schema = duration_in(crate::limits::RETENTION_MIN..=crate::limits::TOPIC_RETENTION_MAX);
    }
    fields
}

fn name(pattern: &str) -> Value {
    json!({ "type": "string", "pattern": pattern })
}

fn resource(pattern: &str, spec: &str, status: &str) -> Value {
    answer(vec![
        ("name", about(name(pattern), "The full resource name.")),
        (
            "uid",
            about(
                json!({ "type": "string" }),
                "A unique id. A resource recreated with the same name gets a new one.",
            ),
        ),
        ("meta", component("QueueMeta")),
        ("spec", component(spec)),
        ("status", component(status)),
    ])
}

fn body(pattern: &str, spec: &str) -> Fields {
    vec![
        (
            "name",
            about(name(pattern), "The full resource name. Must match the path and the id in the query."),
        ),
        ("uid", read_only()),
        ("meta", meta_input()),
        ("spec", component(spec)),
        ("status", read_only()),
    ]
}

fn topic_input() -> Value {
    let may = body(TOPIC_NAME_PATTERN, "TopicSpecInput");
    about(input(QUEUE_NAMES, Vec::new(), may), "A topic to create or update.")
}

fn group_input() -> Value {
    let start = words(STARTS.map(|(word, _)| word));
    let start = about(start, "The start position of a new group. Default: the oldest message.");
    let may = body(GROUP_NAME_PATTERN, "GroupSpecInput").into_iter().chain([("start", start)]).collect();
    about(input(GROUP_NAMES, Vec::new(), may), "A consumer group to create or update.")
}

fn page(kind: Kind, item: &str) -> Value {
    let most = usize::try_from(QUEUES_PAGE_MAX).unwrap_or(usize::MAX);
    answer(vec![(kind.collection(), list(component(item), 0..=most)), ("next_page_token", next_page_token())])
}

fn topic_status() -> Value {
    let always = vec![
        ("observed_generation", count()),
        ("conditions", json!({ "type": "array", "items": component("Condition") })),
        ("ready_count", about(count(), "Messages that are visible.")),
        ("delayed_count", about(count(), "Messages scheduled for later delivery.")),
    ];
    about(answer(always), "Exact counts. A topic's cover all its partitions.")
}

fn group_status() -> Value {
    let always = vec![
        ("observed_generation", count()),
        ("conditions", json!({ "type": "array", "items": component("Condition") })),
        ("ready_count", about(count(), "Messages available to lease.")),
        ("leased_count", about(count(), "Messages currently leased.")),
        ("delayed_count", about(count(), "Failed messages waiting for a retry.")),
        ("dead_letter_count", about(count(), "Messages in the group's dead-letter set.")),
        ("paused", boolean()),
    ];
    about(
        answer_with(always, vec![("why", component("Why"))]),
        "Exact counts, with read-your-writes consistency.",
    )
}
