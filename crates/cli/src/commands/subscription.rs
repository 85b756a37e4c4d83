//! `millpond subscription`: manages subscriptions.

use clap::{Args, Subcommand};
use millpond_client::{
    Client, DeleteQueue, Error, NewSubscription, QueueQuery, Subscription, SubscriptionSpec,
    SubscriptionUpdate,
};
use serde_json::json;

use super::{Common, PAGE};
use crate::confirm::Confirm;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, fields, when};

#[derive(Debug, Subcommand)]
pub(crate) enum SubscriptionCommand {
    /// Copy a topic's future matching events into a queue
    Create(Create),
    /// Delete a subscription; its queue remains
    Delete(Delete),
    /// List the subscriptions of an environment
    List(Common),
    /// Show a subscription
    Show(Show),
    /// Change a subscription's filter or queue, or pause it
    Update(Update),
}

impl SubscriptionCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            SubscriptionCommand::Create(command) => command.run().await,
            SubscriptionCommand::Delete(command) => command.run().await,
            SubscriptionCommand::List(common) => list(common).await,
            SubscriptionCommand::Show(command) => command.run().await,
            SubscriptionCommand::Update(command) => command.run().await,
        }
    }
}

#[derive(Debug, Args)]
struct Filter {
    /// Event type to match, or a prefix ending in *; can be repeated; '*' matches all
    #[arg(long = "type", value_delimiter = ',', value_name = "TYPE")]
    types: Option<Vec<String>>,

    /// Source to match exactly; can be repeated; '' matches all
    #[arg(long = "source", value_delimiter = ',', value_name = "SOURCE")]
    sources: Option<Vec<String>>,
}

impl Filter {
    fn spec(&self, queue: Option<&String>) -> SubscriptionSpec {
        let mut spec = SubscriptionSpec::default();
        spec.types = self.types.clone();
        spec.sources = self.sources.clone();
        spec.queue = queue.cloned();
        spec.sources.iter_mut().filter(|sources| **sources == [""]).for_each(Vec::clear);
        spec
    }
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// Subscription ID: 1 to 255 characters from A-Z, a-z, 0-9, _ and -
    subscription: String,

    /// Existing queue that receives the events
    #[arg(long, value_name = "QUEUE")]
    queue: String,

    /// Topic to read [default: default]
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,

    #[command(flatten)]
    filter: Filter,

    #[command(flatten)]
    common: Common,
}

impl Create {
    async fn run(&self) -> Outcome {
        let mut new = NewSubscription {
            spec: self.filter.spec(Some(&self.queue)),
            ..NewSubscription::named(&self.subscription)
        };
        new.spec.topic.clone_from(&self.topic);
        let created = self.common.client()?.create_subscription(&new).await;
        let created =
            created.map_err(|error| Failure::call(&format!("create subscription {}", new.id), &error))?;
        self.common.format.show(&created, || format!("created subscription {}", created.id()))?;
        Ok(Exit::Done)
    }
}

/// Returns the columns after the ID: topic, queue, types, sources, state and pending count.
fn columns(subscription: &Subscription) -> [String; 6] {
    let Subscription { spec, status, .. } = subscription;
    let id = |name: &Option<String>| {
        name.as_deref().and_then(|name| name.rsplit('/').next()).unwrap_or_default().to_owned()
    };
    let entries = |entries: &Option<Vec<String>>| match entries.as_deref() {
        None | Some([]) => "*".to_owned(),
        Some(entries) => entries.join(", "),
    };
    let state = match status.conditions.iter().find(|condition| condition.status != "True") {
        _ if spec.paused == Some(true) => "paused".to_owned(),
        Some(condition) => condition.message.clone(),
        None => "active".to_owned(),
    };
    [
        id(&spec.topic),
        id(&spec.queue),
        entries(&spec.types),
        entries(&spec.sources),
        state,
        status.pending_count.to_string(),
    ]
}

/// Returns every subscription of the environment.
pub(super) async fn all(client: &Client) -> Result<Vec<Subscription>, Error> {
    let mut query = QueueQuery { page_size: Some(PAGE), ..QueueQuery::default() };
    let mut all = Vec::new();
    loop {
        let page = client.list_subscriptions(&query).await?;
        all.extend(page.subscriptions);
        query.page_token = page.next_page_token;
        if query.page_token.is_empty() {
            return Ok(all);
        }
    }
}

async fn list(common: &Common) -> Outcome {
    let all = all(&common.client()?).await.map_err(|error| Failure::call("list subscriptions", &error))?;
    let mut table = Table::new(&["SUBSCRIPTION", "TOPIC", "QUEUE", "TYPES", "SOURCES", "STATE", "PENDING"]);
    for subscription in &all {
        table.row([subscription.id().to_owned()].into_iter().chain(columns(subscription)));
    }
    common.format.list(
        &all,
        &table,
        "no subscriptions; create one with `millpond subscription create ID --queue QUEUE`",
    )
}

#[derive(Debug, Args)]
pub(crate) struct Show {
    /// ID or full name of the subscription
    subscription: String,

    #[command(flatten)]
    common: Common,
}

impl Show {
    async fn run(&self) -> Outcome {
        let found = self.common.client()?.get_subscription(&self.subscription).await;
        let found = found
            .map_err(|error| Failure::call(&format!("show subscription {}", self.subscription), &error))?;
        let mut pairs = vec![("name", found.name.clone())];
        pairs.extend(
            ["topic", "queue", "types", "sources", "state", "pending"].into_iter().zip(columns(&found)),
        );
        pairs.extend([("created", when(found.meta.create_time)), ("etag", found.meta.etag.clone())]);
        self.common.format.show(&found, || fields(&pairs))?;
        Ok(Exit::Done)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Update {
    /// ID or full name of the subscription
    subscription: String,

    /// Queue that receives later events
    #[arg(long, value_name = "QUEUE")]
    queue: Option<String>,

    #[command(flatten)]
    filter: Filter,

    /// Pause or resume; events published while it is paused are never delivered to it
    #[arg(long, value_name = "BOOL")]
    paused: Option<bool>,

    #[command(flatten)]
    common: Common,
}

impl Update {
    async fn run(&self) -> Outcome {
        let what = format!("update subscription {}", self.subscription);
        let mut update = SubscriptionUpdate {
            spec: self.filter.spec(self.queue.as_ref()),
            ..SubscriptionUpdate::default()
        };
        update.spec.paused = self.paused;
        if update.spec == SubscriptionSpec::default() {
            let failure = Failure::usage(format!("cannot {what}"), "no changes were specified");
            return Err(failure.advise("pass --type, --source, --queue or --paused"));
        }
        let updated = self.common.client()?.update_subscription(&self.subscription, &update).await;
        let updated = updated.map_err(|error| Failure::call(&what, &error))?;
        self.common.format.show(&updated, || format!("updated subscription {}", updated.id()))?;
        Ok(Exit::Done)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Delete {
    /// ID or full name of the subscription
    subscription: String,

    /// Succeed if the subscription does not exist
    #[arg(long)]
    allow_missing: bool,

    #[command(flatten)]
    confirm: Confirm,

    #[command(flatten)]
    common: Common,
}

impl Delete {
    async fn run(&self) -> Outcome {
        let what = format!("delete subscription {}", self.subscription);
        self.confirm.check(&what)?;
        let client = self.common.client()?;
        if !self.confirm.is_given() {
            self.confirm.ask(&what, &format!("Delete subscription {}?", self.subscription)).await?;
        }
        let how = DeleteQueue { allow_missing: self.allow_missing, ..DeleteQueue::default() };
        client
            .delete_subscription(&self.subscription, &how)
            .await
            .map_err(|error| Failure::call(&what, &error))?;
        let answer = json!({ "subscription": self.subscription, "deleted": true });
        self.common.format.show(&answer, || format!("deleted subscription {}", self.subscription))?;
        Ok(Exit::Done)
    }
}
