//! `millpond group`: manages a topic's consumer groups.

mod create;

use clap::{Args, Subcommand};
use millpond_client::topic::GroupDetail;
use millpond_client::{DeleteQueue, ErrorCode, Group, QueueQuery};
use serde_json::json;

use super::bulk::{PurgeOptions, ReplayOptions};
use super::reader::Reader;
use super::why::{advice, findings};
use super::{Common, PAGE};
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, count_of, fields, notice, print, print_json, safe, when};

#[derive(Debug, Subcommand)]
pub(crate) enum GroupCommand {
    /// Create a group; the first lease also creates it
    Create(create::Create),
    /// Delete a group, with its leases and its position in the topic
    Delete(Delete),
    /// List the groups of a topic, with their counts
    List(List),
    /// Pause delivery to a group
    Pause(Named),
    /// Remove a group's waiting messages, dead letters or both; other groups are unaffected
    Purge(Purge),
    /// Retry a group's dead letters
    Replay(Replay),
    /// Resume delivery to a group
    Resume(Named),
    /// Show a group's policies, counts and delivery status
    Show(Named),
}

impl GroupCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            GroupCommand::Create(command) => command.run().await,
            GroupCommand::Delete(command) => command.run().await,
            GroupCommand::List(command) => command.run().await,
            GroupCommand::Pause(command) => command.pause().await,
            GroupCommand::Purge(Purge { named, options }) => {
                options.run(&named.reader(), &named.common).await
            }
            GroupCommand::Replay(Replay { named, options }) => {
                options.run(&named.reader(), &named.common).await
            }
            GroupCommand::Resume(command) => command.resume().await,
            GroupCommand::Show(command) => command.show().await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Purge {
    #[command(flatten)]
    options: PurgeOptions,

    #[command(flatten)]
    named: Named,
}

#[derive(Debug, Args)]
pub(crate) struct Replay {
    #[command(flatten)]
    options: ReplayOptions,

    #[command(flatten)]
    named: Named,
}

#[derive(Debug, Args)]
pub(crate) struct List {
    /// ID or full name of the topic
    #[arg(long, value_name = "TOPIC")]
    topic: String,

    /// AIP-160 filter on name, labels.KEY and paused, such as 'paused = true'
    #[arg(long, default_value = "", value_name = "FILTER")]
    filter: String,

    /// Sort order: `name` or `name desc`
    #[arg(long, default_value = "", value_name = "ORDER")]
    order_by: String,

    #[command(flatten)]
    common: Common,
}

impl List {
    async fn run(&self) -> Outcome {
        let client = self.common.client()?;
        let mut query = QueueQuery {
            page_size: Some(PAGE),
            filter: self.filter.clone(),
            order_by: self.order_by.clone(),
            ..QueueQuery::default()
        };
        let mut table = Table::new(&["GROUP", "READY", "DELAYED", "LEASED", "DEAD", "WHY"]);
        let mut count = 0;
        loop {
            let page = client.inspect_groups(&self.topic, &query).await;
            let page =
                page.map_err(|error| Failure::call(&format!("list groups of topic {}", self.topic), &error))?;
            count += page.groups.len();
            for group in &page.groups {
                if self.common.format.json {
                    print_json(group)?;
                } else {
                    table.row(row(group));
                }
            }
            if page.next_page_token.is_empty() {
                break;
            }
            query.page_token = page.next_page_token;
        }
        match (self.common.format.json, count) {
            (true, _) => {}
            (false, 0) => notice(&format!(
                "no groups; the first lease creates one: `millpond lease --topic {} --group GROUP`",
                self.topic
            )),
            (false, _) => print(&table.render())?,
        }
        Ok(Exit::Done)
    }
}

fn row(group: &GroupDetail) -> [String; 6] {
    let status = &group.status.delivery;
    let why = status.why.as_ref().map(|why| why.reason.replace('_', " "));
    [
        group.id().to_owned(),
        status.ready_count.to_string(),
        status.delayed_count.to_string(),
        status.leased_count.to_string(),
        group.status.dead_letter_count.to_string(),
        why.unwrap_or_default(),
    ]
}

#[derive(Debug, Args)]
pub(crate) struct Named {
    /// Consumer group ID
    group: String,

    /// ID or full name of the topic
    #[arg(long, value_name = "TOPIC")]
    topic: String,

    #[command(flatten)]
    common: Common,
}

impl Named {
    async fn show(&self) -> Outcome {
        let client = self.common.client()?;
        let group = client.inspect_group(&self.topic, &self.group).await;
        let mut group = group.map_err(|error| self.failed("show", &error))?;
        if let (false, Some(known)) = (self.common.format.json, &mut group.status.delivery.why) {
            findings::mention_losses(&client, &self.reader(), known).await;
        }
        self.common.format.show(&group, || describe(&group, &self.reader()))?;
        Ok(Exit::Done)
    }

    async fn pause(&self) -> Outcome {
        let group = self.common.client()?.pause_group(&self.topic, &self.group).await;
        let group = group.map_err(|error| self.failed("pause", &error))?;
        self.common.format.show(&group, || {
            let leased = count_of(group.status.leased_count, "message");
            format!("paused {}; {leased} in flight can still be acknowledged", self.called())
        })?;
        Ok(Exit::Done)
    }

    async fn resume(&self) -> Outcome {
        let group = self.common.client()?.resume_group(&self.topic, &self.group).await;
        let group = group.map_err(|error| self.failed("resume", &error))?;
        self.common.format.show(&group, || {
            let ready = count_of(group.status.ready_count, "message");
            format!("resumed {}; {ready} ready", self.called())
        })?;
        Ok(Exit::Done)
    }

    fn reader(&self) -> Reader {
        Reader::Group { topic: self.topic.clone(), group: self.group.clone(), partition: None }
    }

    fn called(&self) -> String {
        self.reader().called()
    }

    fn failed(&self, verb: &str, error: &millpond_client::Error) -> Failure {
        Failure::call(&format!("{verb} {}", self.called()), error)
    }
}

fn describe(group: &GroupDetail, reader: &Reader) -> String {
    let (meta, status) = (&group.meta, &group.status.delivery);
    let labels: Vec<String> = meta.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let why = status.why.as_ref().map(|known| advice::sentence(reader, known));
    let counts = format!(
        "{} ready, {} delayed, {} leased, {} dead",
        status.ready_count, status.delayed_count, status.leased_count, group.status.dead_letter_count
    );
    let mut pairs = vec![
        ("name", group.name.clone()),
        ("display name", safe(meta.display_name.as_deref().unwrap_or_default())),
        ("labels", labels.join(", ")),
        ("created", when(meta.create_time)),
        ("updated", when(meta.update_time)),
        ("etag", meta.etag.clone()),
        ("messages", counts),
        ("paused", if status.paused { "yes" } else { "no" }.to_owned()),
        ("why", why.unwrap_or_default()),
    ];
    let spec = serde_json::to_value(&group.spec).expect("a spec can be written as JSON");
    for (name, value) in spec.as_object().into_iter().flatten() {
        pairs.push((name, value.as_str().map_or_else(|| value.to_string(), str::to_owned)));
    }
    fields(&pairs)
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// Delete only if the current etag matches
    #[arg(long, value_name = "ETAG", value_parser = crate::value::not_blank)]
    etag: Option<String>,

    /// Succeed if the group does not exist
    #[arg(long)]
    allow_missing: bool,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    named: Named,
}

impl Delete {
    async fn run(&self) -> Outcome {
        let Named { group, topic, common } = &self.named;
        let what = format!("delete {}", self.named.called());
        if !self.allow_missing {
            self.confirm.check(&what)?;
        }
        let client = common.client()?;
        if !self.confirm.is_given() {
            match client.get_group(topic, group).await {
                Ok(Group { status, .. }) => {
                    self.confirm.check(&what)?;
                    let left = count_of(status.unfinished_count(), "message");
                    let question =
                        format!("Delete {}, which has {left} left to process?", self.named.called());
                    self.confirm.ask(&what, &question).await?;
                }
                // There is nothing to delete, so no confirmation is needed.
                Err(error) if self.allow_missing && error.code() == Some(&ErrorCode::GroupNotFound) => {
                    return self.report();
                }
                Err(error) => return Err(self.named.failed("delete", &error)),
            }
        }
        let how = DeleteQueue {
            etag: self.etag.clone(),
            allow_missing: self.allow_missing,
            ..DeleteQueue::default()
        };
        let deleted = client.delete_group(topic, group, &how).await;
        deleted.map_err(|error| self.named.failed("delete", &error))?;
        self.report()
    }

    fn report(&self) -> Outcome {
        let Named { group, topic, common } = &self.named;
        let answer = json!({ "topic": topic, "group": group, "deleted": true });
        common.format.show(&answer, || format!("deleted {}", self.named.called()))?;
        Ok(Exit::Done)
    }
}
