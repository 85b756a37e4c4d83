//! `millpond key`: creates, lists, copies and revokes access keys.

use std::time::Duration;

use clap::{Args, Subcommand};
use millpond_client::{Client, Error, ErrorCode, Key, NewKey};

use super::Common;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::{Table, notice, when};
use crate::value::duration;

#[derive(Debug, Subcommand)]
pub(crate) enum KeyCommand {
    /// Create a key and print its secret, which is shown only once
    Create(Create),
    /// List keys, without their secrets
    List(Common),
    /// Copy a key to other regions, so that its secret works there too
    Copy(CopyKey),
    /// Revoke a key permanently, with its copies in other regions
    Revoke(Revoke),
}

impl KeyCommand {
    pub(crate) async fn run(&self) -> Outcome {
        match self {
            KeyCommand::Create(command) => command.run().await,
            KeyCommand::List(common) => list(common).await,
            KeyCommand::Copy(command) => command.run().await,
            KeyCommand::Revoke(command) => command.run().await,
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct Create {
    /// What the key may do
    #[arg(long, required_unless_present = "scopes", value_parser = ["sender", "worker", "viewer", "operator"])]
    role: Option<String>,

    /// Limit the role to this queue, or to a prefix such as 'ocr-*'; can be repeated [default: all queues]
    #[arg(long = "queue", value_delimiter = ',', value_name = "PATTERN")]
    queues: Option<Vec<String>>,

    /// With --queue, let the role use this named limit, or a prefix such as 'ocr-*'; can be repeated [default: none]
    #[arg(long = "limit", value_delimiter = ',', value_name = "PATTERN", requires = "queues")]
    limits: Vec<String>,

    /// Let a sender also signal or cancel jobs; can be repeated
    #[arg(long, value_delimiter = ',', value_name = "ACTION", value_parser = ["signal", "cancel"])]
    allow: Vec<String>,

    /// Hide payloads, results, progress, logs, errors and streams from the role; not for a worker
    #[arg(long)]
    no_payloads: bool,

    /// Instead of a role, what the key may do in every queue and topic; can be repeated
    #[arg(conflicts_with_all = ["role", "queues", "limits", "allow", "no_payloads"])]
    #[arg(long = "scope", value_delimiter = ',', value_name = "SCOPE",
        value_parser = ["events:publish", "events:write", "events:read", "admin"])]
    scopes: Vec<String>,

    /// Bind the key to orgs/ORG, orgs/ORG/projects/PROJECT, an environment, or '*' for the whole server
    /// [default: --environment]
    #[arg(long, value_name = "NAME")]
    parent: Option<String>,

    /// Description shown by `key list`
    #[arg(long, visible_alias = "display-name", value_name = "TEXT")]
    name: Option<String>,

    /// Time until the key expires, such as 90d [default: never]
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    ttl: Option<Duration>,

    /// Maximum requests per second [default: no limit]
    #[arg(long, value_name = "COUNT")]
    rate_limit: Option<u32>,

    #[command(flatten)]
    common: Common,
}

impl Create {
    async fn run(&self) -> Outcome {
        let mut new = NewKey::with_scopes(&self.scopes);
        new.grant.role = self.role.clone();
        new.grant.queues = self.queues.clone();
        new.grant.limits = self.limits.clone();
        new.grant.allow = self.allow.clone();
        new.grant.no_payloads = self.no_payloads;
        new.parent = self.parent.as_deref().or(self.common.connection.environment()).map(str::to_owned);
        new.display_name = self.name.clone();
        new.ttl = self.ttl;
        new.rate_limit = self.rate_limit;
        let client = self.common.client()?;
        let missing = missing_environment(&client, new.parent.as_deref()).await;
        let created = client.create_key(&new).await;
        let created = created.map_err(|error| {
            Failure::call_in_state("create a key", &error, "see docs/guides/secure-a-server.md")
        })?;
        // The notice reveals a mistyped name. A server of 0.4 or earlier does not create the environment.
        match (missing, missing_environment(&client, missing).await) {
            (_, Some(name)) => {
                notice(&format!(
                    "warning: {name} does not exist; create it with `millpond environment create`"
                ));
            }
            (Some(name), None) => notice(&format!("created environment {name}")),
            _ => {}
        }
        if !self.common.format.json {
            let key = &created.key;
            notice(&format!("created {} for {}; its secret is shown only once", key.key_id, key.parent));
        }
        self.common.format.show(&created, || created.secret.clone())?;
        Ok(Exit::Done)
    }
}

/// Returns a key's parent if it is an environment that is known not to exist.
async fn missing_environment<'a>(client: &Client, parent: Option<&'a str>) -> Option<&'a str> {
    let name = parent.filter(|parent| parent.contains("/envs/"))?;
    let names = client.list_environments().await.ok()?;
    names.iter().all(|own| own != name).then_some(name)
}

async fn list(common: &Common) -> Outcome {
    let keys = common.client()?.list_keys().await.map_err(|error| Failure::call("list keys", &error))?;
    let mut table = Table::new(&["KEY", "NAME", "STATE", "SCOPES", "PARENT", "RATE LIMIT", "EXPIRES"]);
    for key in &keys {
        table.row([
            key.key_id.clone(),
            key.display_name.clone(),
            key.state.clone(),
            access_of(key),
            key.parent.clone(),
            key.rate_limit.map(|limit| format!("{limit}/s")).unwrap_or_default(),
            key.expire_time.map(when).unwrap_or_default(),
        ]);
    }
    common.format.list(&keys, &table, "no keys; create one with `millpond key create --role ROLE`")
}

fn access_of(key: &Key) -> String {
    let Some(role) = &key.grant.role else { return key.scopes.join(",") };
    let rights = [std::slice::from_ref(role), &key.grant.allow].concat().join("+");
    let queues = key.grant.queues.as_ref().map_or("all queues".to_owned(), |queues| queues.join(","));
    let limits = match key.grant.limits.as_slice() {
        [] => String::new(),
        limits => format!(" and the limits {}", limits.join(",")),
    };
    format!("{rights} on {queues}{limits}{}", if key.grant.no_payloads { ", without payloads" } else { "" })
}

#[derive(Debug, Args)]
pub(crate) struct Revoke {
    /// Key ID, as shown by `key list`
    key: String,

    #[command(flatten)]
    common: Common,
}

impl Revoke {
    async fn run(&self) -> Outcome {
        check_is_id("cannot revoke the key", &self.key)?;
        let client = self.common.client()?;
        // First, since the key may be the caller's own.
        let mut failure = None;
        let regions = other_regions(&client).await.unwrap_or_else(|own| {
            failure = Some(own);
            Vec::new()
        });
        let mut revoked = client.revoke_key(&self.key).await;
        let is_absent = |error: &Error| error.code() == Some(&ErrorCode::KeyNotFound);
        for region in regions {
            match client.revoke_key_in(&region, &self.key).await {
                Ok(copy) => {
                    notice(&format!("revoked its copy in {region}"));
                    revoked = revoked.or_else(|error| if is_absent(&error) { Ok(copy) } else { Err(error) });
                }
                Err(error) if is_absent(&error) => {}
                Err(error) => {
                    notice(&format!("warning: a copy in {region} would still be valid"));
                    failure = Some(Failure::call(&format!("revoke the key in {region}"), &error));
                }
            }
        }
        let key = revoked.map_err(|error| Failure::call("revoke the key", &error))?;
        self.common.format.show(&key, || format!("revoked {}", key.key_id))?;
        failure.map_or(Ok(Exit::Done), Err)
    }
}

#[derive(Debug, Args)]
pub(crate) struct CopyKey {
    /// Key ID, as shown by `key list`
    key: String,

    /// Region to copy it to; can be repeated [default: all other regions]
    #[arg(long, value_delimiter = ',', value_name = "REGION")]
    to: Vec<String>,

    #[command(flatten)]
    common: Common,
}

impl CopyKey {
    async fn run(&self) -> Outcome {
        check_is_id("cannot copy the key", &self.key)?;
        let client = self.common.client()?;
        let others = other_regions(&client).await?;
        if others.is_empty() {
            let failure = Failure::usage("cannot copy the key", "the server knows no other region");
            return Err(failure.advise("start it with --region and --peer-region"));
        }
        let mut failure = None;
        for region in if self.to.is_empty() { &others } else { &self.to } {
            match client.copy_key_to(region, &self.key).await {
                Ok(key) => {
                    let copied =
                        serde_json::json!({ "key_id": key.key_id, "region": region, "state": key.state });
                    self.common
                        .format
                        .show(&copied, || format!("{} is {} in {region}", key.key_id, key.state))?;
                }
                Err(error) => failure = Some(Failure::call(&format!("copy the key to {region}"), &error)),
            }
        }
        failure.map_or(Ok(Exit::Done), Err)
    }
}

async fn other_regions(client: &Client) -> Outcome<Vec<String>> {
    let regions = client.list_regions().await.map_err(|error| Failure::call("list regions", &error))?;
    Ok(regions.into_iter().filter(|region| region.state != "local").map(|region| region.id).collect())
}

/// A secret would end up in the URL, and so in logs.
fn check_is_id(what: &str, key: &str) -> Outcome<()> {
    if !key.starts_with("mpk_") {
        return Ok(());
    }
    Err(Failure::usage(what, "the argument is a secret, expected a key ID")
        .advise("find the ID with `millpond key list`"))
}
