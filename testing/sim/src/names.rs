//! Parses and builds the names of queues, topics, partitions and groups.

/// The kind of resource that a name refers to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Queue,
    Topic,
    Group,
    Partition,
}

/// Returns the kind of a name. The resource need not exist.
pub(crate) fn kind_of(name: &str) -> Kind {
    match name.split('/').nth(2) {
        Some("groups") => Kind::Group,
        Some(_) => Kind::Partition,
        None if name.contains('/') => Kind::Topic,
        None => Kind::Queue,
    }
}

/// Returns the name of a group's or partition's topic.
pub(crate) fn topic_of(name: &str) -> Option<&str> {
    let end = name.match_indices('/').nth(1)?.0;
    name.get(..end)
}

/// Returns the last segment of a name.
pub(crate) fn id_of(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or(name)
}

/// Returns the name of a partition.
pub(crate) fn partition(topic: &str, id: &str) -> Box<str> {
    format!("{topic}/partitions/{id}").into()
}
