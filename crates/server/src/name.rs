//! Converts between full resource names and the core's names, which are relative to an environment.
//!
//! The core calls a queue `q`, a topic `topics/t`, a group `topics/t/groups/g` and a partition
//! `topics/t/partitions/p`.

use millpond_api::InputError;
use millpond_api::name::{EnvironmentName, Kind, ResourceName};

/// Returns the core's name for a topic.
pub(crate) fn topic(id: &str) -> Box<str> {
    format!("topics/{id}").into()
}

/// Returns the core's name for a group or partition.
pub(crate) fn part(topic: &str, kind: Kind, id: &str) -> Box<str> {
    format!("topics/{topic}/{}/{id}", kind.collection()).into()
}

/// Converts one of the core's names to a full resource name.
pub(crate) fn whole(environment: EnvironmentName, name: &str) -> Result<ResourceName, InputError> {
    if name.contains('/') {
        return ResourceName::new(environment, name);
    }
    ResourceName::new(environment, &format!("queues/{name}"))
}

/// Returns the kind of resource that a core name refers to, and a description for use in messages.
pub(crate) fn called(name: &str) -> (Kind, String) {
    let parts: Vec<_> = name.split('/').collect();
    match parts[..] {
        ["topics", topic] => (Kind::Topic, format!("topic {topic}")),
        ["topics", topic, "groups", group] => (Kind::Group, format!("group {group} of topic {topic}")),
        ["topics", topic, "partitions", partition] => {
            (Kind::Partition, format!("partition {partition} of topic {topic}"))
        }
        _ => (Kind::Queue, format!("queue {name}")),
    }
}
