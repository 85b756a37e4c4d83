//! The source that a command consumes from: a queue, or a consumer group of a topic.

use clap::Args;
use millpond_client::{Client, Destination, Error, GroupReader, Source};

use crate::exit::{Failure, Outcome};

/// A topic and consumer group, given instead of QUEUE.
#[derive(Clone, Debug, Args)]
pub(crate) struct GroupArguments {
    /// ID or full name of a topic to use instead of QUEUE; requires --group
    #[arg(long, value_name = "TOPIC", requires = "group")]
    topic: Option<String>,

    /// Consumer group ID; requires --topic
    #[arg(long, value_name = "GROUP", requires = "topic")]
    group: Option<String>,
}

/// A queue, or `--topic` and `--group` in its place.
#[derive(Clone, Debug, Args)]
pub(crate) struct ReaderArguments {
    /// ID or full name of the queue
    #[arg(required_unless_present = "topic", conflicts_with_all = ["topic", "group"])]
    queue: Option<String>,

    #[command(flatten)]
    group: GroupArguments,
}

impl ReaderArguments {
    pub(crate) fn reader(&self) -> Reader {
        self.group.reader(self.queue.as_deref(), None)
    }
}

/// The counts of a queue or group that bulk operations work through.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Counts {
    /// Ready and delayed messages.
    pub(crate) waiting: u64,
    pub(crate) dead: u64,
}

/// The queue or group that the arguments select.
#[derive(Clone, Debug)]
pub(crate) enum Reader {
    Queue(String),
    Group { topic: String, group: String, partition: Option<String> },
}

impl GroupArguments {
    /// Returns whether a group is named.
    pub(crate) fn is_given(&self) -> bool {
        self.topic.is_some()
    }

    /// Reads the arguments `[QUEUE] [MESSAGE]`. With a group there is no queue, so the first is the message.
    pub(crate) fn with_message<'a>(
        &self,
        first: Option<&'a str>,
        second: Option<&'a str>,
    ) -> Outcome<(Reader, Option<&'a str>)> {
        match (self.is_given(), second) {
            (false, _) => Ok((self.reader(first, None), second)),
            (true, None) => Ok((self.reader(None, None), first)),
            (true, Some(_)) => {
                let what = format!("cannot use the queue {}", first.unwrap_or_default());
                Err(Failure::usage(what, "--topic and --group take its place")
                    .advise("pass only the message ID"))
            }
        }
    }

    /// Returns the selected reader. Without a topic, `queue` must be given.
    pub(crate) fn reader(&self, queue: Option<&str>, partition: Option<&str>) -> Reader {
        match (&self.topic, &self.group) {
            (Some(topic), Some(group)) => Reader::Group {
                topic: topic.clone(),
                group: group.clone(),
                partition: partition.map(str::to_owned),
            },
            _ => Reader::Queue(queue.unwrap_or_default().to_owned()),
        }
    }
}

impl Reader {
    pub(crate) fn source(&self) -> Source {
        match self {
            Reader::Queue(queue) => Source::Queue(queue.clone()),
            Reader::Group { topic, group, partition } => {
                Source::Group(GroupReader { partition: partition.clone(), ..GroupReader::new(topic, group) })
            }
        }
    }

    /// Returns the queue or topic that holds its messages.
    pub(crate) fn home(&self) -> Destination {
        match self {
            Reader::Queue(queue) => Destination::Queue(queue.clone()),
            Reader::Group { topic, .. } => Destination::topic(topic),
        }
    }

    /// Returns its name for messages to the user.
    pub(crate) fn called(&self) -> String {
        match self {
            Reader::Queue(queue) => queue.clone(),
            Reader::Group { topic, group, .. } => format!("group {group} of topic {topic}"),
        }
    }

    /// Like [`Reader::called`], with the word "queue" before a queue's name.
    pub(crate) fn titled(&self) -> String {
        match self {
            Reader::Group { .. } => self.called(),
            Reader::Queue(queue) => format!("queue {queue}"),
        }
    }

    /// Returns the command-line arguments that select it, without a partition.
    pub(crate) fn words(&self) -> String {
        match self {
            Reader::Queue(queue) => queue.clone(),
            Reader::Group { topic, group, .. } => format!("--topic {topic} --group {group}"),
        }
    }

    /// Returns the `queue` or `group` command that applies `verb` to it.
    pub(crate) fn command(&self, verb: &str) -> String {
        match self {
            Reader::Queue(queue) => format!("millpond queue {verb} {queue}"),
            Reader::Group { topic, group, .. } => format!("millpond group {verb} {group} --topic {topic}"),
        }
    }

    pub(crate) async fn counts(&self, client: &Client) -> Result<Counts, Error> {
        Ok(match self {
            Reader::Queue(queue) => {
                let status = client.get_queue(queue).await?.status;
                Counts { waiting: status.ready_count + status.delayed_count, dead: status.dead_letter_count }
            }
            Reader::Group { topic, group, .. } => {
                let status = client.inspect_group(topic, group).await?.status;
                let waiting = status.delivery.ready_count + status.delivery.delayed_count;
                Counts { waiting, dead: status.dead_letter_count }
            }
        })
    }

    /// Returns the ID of the queue that receives its dead letters, if it has one that can be read.
    pub(crate) async fn dead_letter_queue(&self, client: &Client) -> Option<String> {
        let name = match self {
            Reader::Queue(queue) => client.get_queue(queue).await.ok()?.spec.dead_letter_queue?,
            Reader::Group { topic, group, .. } => {
                let spec = client.get_group(topic, group).await.ok()?.spec;
                spec.others.get("dead_letter_queue")?.as_str()?.to_owned()
            }
        };
        name.rsplit('/').next().map(str::to_owned)
    }
}
