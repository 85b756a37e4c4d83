//! Client methods that manage topics, consumer groups and partitions.

use hyper::Method;
use serde_json::{Value, json};

use crate::call::{BULK_RESPONSE_TIMEOUT, Call, encode};
use crate::client::Client;
use crate::error::Error;
use crate::queue::Why;
use crate::request::{DeleteQueue, GroupUpdate, NewGroup, NewTopic, QueueQuery, TopicUpdate};
use crate::source::{GroupReader, Start};
use crate::topic::{Group, GroupDetail, GroupDetailPage, GroupPage, PartitionPage, Topic, TopicPage};

/// Topic management. Topics are given by ID or full name, groups and partitions by ID. Any method can return
/// an [`Error`]; each lists the codes specific to it.
impl Client {
    /// Creates a topic.
    ///
    /// # Errors
    /// `topic_already_exists`, `queue_limit`.
    pub async fn create_topic(&self, topic: &NewTopic) -> Result<Topic, Error> {
        let (call, body) = topic.to_call(&self.topics_path(), "topic_id");
        self.fetch(call.json(&body)).await
    }

    /// Returns a page of the environment's topics.
    ///
    /// # Errors
    /// `page_token_invalid`.
    pub async fn list_topics(&self, query: &QueueQuery) -> Result<TopicPage, Error> {
        self.fetch(query.to_call(&self.topics_path())).await
    }

    /// Returns a topic with its exact message counts.
    ///
    /// # Errors
    /// `topic_not_found`.
    pub async fn get_topic(&self, topic: &str) -> Result<Topic, Error> {
        self.fetch(Call::get(&self.topic_path(topic))).await
    }

    /// Updates a topic's policies or metadata.
    ///
    /// # Errors
    /// `topic_not_found`, `etag_mismatch`.
    pub async fn update_topic(&self, topic: &str, update: &TopicUpdate) -> Result<Topic, Error> {
        self.fetch(update.to_call(&self.topic_path(topic))).await
    }

    /// Deletes a topic with its messages, groups and partitions. If it has subscriptions, set `force` to delete them too.
    ///
    /// # Errors
    /// `topic_not_found`, `etag_mismatch`.
    pub async fn delete_topic(&self, topic: &str, how: &DeleteQueue) -> Result<(), Error> {
        self.fetch::<Value>(how.to_call(&self.topic_path(topic))).await.map(drop)
    }

    /// Creates a consumer group. A lease request also creates its group if necessary.
    ///
    /// # Errors
    /// `topic_not_found`, `group_already_exists`, `queue_limit`.
    pub async fn create_group(&self, topic: &str, group: &NewGroup, start: Start) -> Result<Group, Error> {
        let (call, mut body) = group.to_call(&format!("{}/groups", self.topic_path(topic)), "group_id");
        body["start"] = json!(start);
        self.fetch(call.json(&body)).await
    }

    /// Returns a page of a topic's groups.
    ///
    /// # Errors
    /// `topic_not_found`, `page_token_invalid`.
    pub async fn list_groups(&self, topic: &str, query: &QueueQuery) -> Result<GroupPage, Error> {
        self.fetch(query.to_call(&format!("{}/groups", self.topic_path(topic)))).await
    }

    /// Returns a group with its exact message counts.
    ///
    /// # Errors
    /// `group_not_found`.
    pub async fn get_group(&self, topic: &str, group: &str) -> Result<Group, Error> {
        self.fetch(Call::get(&self.group_path(topic, group))).await
    }

    /// Returns a group as [`Client::get_group`] does, with the number of its dead letters.
    ///
    /// # Errors
    /// `group_not_found`.
    pub async fn inspect_group(&self, topic: &str, group: &str) -> Result<GroupDetail, Error> {
        self.fetch(Call::get(&self.group_path(topic, group))).await
    }

    /// Returns a page of groups as [`Client::list_groups`] does, with the numbers of their dead letters.
    ///
    /// # Errors
    /// `topic_not_found`, `page_token_invalid`.
    pub async fn inspect_groups(&self, topic: &str, query: &QueueQuery) -> Result<GroupDetailPage, Error> {
        self.fetch(query.to_call(&format!("{}/groups", self.topic_path(topic)))).await
    }

    /// Updates a group's policies or metadata.
    ///
    /// # Errors
    /// `group_not_found`, `etag_mismatch`.
    pub async fn update_group(&self, topic: &str, group: &str, update: &GroupUpdate) -> Result<Group, Error> {
        self.fetch(update.to_call(&self.group_path(topic, group))).await
    }

    /// Deletes a group and invalidates its leases.
    ///
    /// # Errors
    /// `group_not_found`, `etag_mismatch`.
    pub async fn delete_group(&self, topic: &str, group: &str, how: &DeleteQueue) -> Result<(), Error> {
        self.fetch::<Value>(how.to_call(&self.group_path(topic, group))).await.map(drop)
    }

    /// Pauses delivery to a group.
    ///
    /// # Errors
    /// `group_not_found`.
    pub async fn pause_group(&self, topic: &str, group: &str) -> Result<Group, Error> {
        let path = format!("{}:pause", self.group_path(topic, group));
        self.fetch(Call::change(Method::POST, &path)).await
    }

    /// Resumes delivery to a group.
    ///
    /// # Errors
    /// `group_not_found`.
    pub async fn resume_group(&self, topic: &str, group: &str) -> Result<Group, Error> {
        let path = format!("{}:resume", self.group_path(topic, group));
        self.fetch(Call::change(Method::POST, &path)).await
    }

    /// Explains why a group is or is not receiving messages.
    ///
    /// # Errors
    /// `group_not_found`.
    pub async fn why_group(&self, topic: &str, group: &str) -> Result<Why, Error> {
        self.diagnose(GroupReader::new(topic, group)).await.map(|diagnosis| diagnosis.why)
    }

    /// Returns a page of a topic's partitions.
    ///
    /// # Errors
    /// `topic_not_found`, `page_token_invalid`.
    pub async fn list_partitions(&self, topic: &str, query: &QueueQuery) -> Result<PartitionPage, Error> {
        self.fetch(query.to_call(&format!("{}/partitions", self.topic_path(topic)))).await
    }

    /// Deletes a partition with its messages, for all groups.
    ///
    /// # Errors
    /// `partition_not_found`.
    pub async fn delete_partition(&self, topic: &str, partition: &str) -> Result<(), Error> {
        let path = format!("{}/partitions/{}", self.topic_path(topic), encode(partition));
        self.fetch::<Value>(Call::change(Method::DELETE, &path).within(BULK_RESPONSE_TIMEOUT)).await.map(drop)
    }

    pub(crate) fn group_path(&self, topic: &str, group: &str) -> String {
        format!("{}/groups/{}", self.topic_path(topic), encode(group))
    }
}
