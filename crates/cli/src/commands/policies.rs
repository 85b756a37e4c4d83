//! Policy and metadata options for creating and updating queues, topics and groups.

use std::collections::BTreeMap;

use clap::Args;
use millpond_client::queue::QueueMeta;
use millpond_client::request::{New, Update};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::exit::{Failure, Outcome};
use crate::value::{self, Assignment};

/// Options of the `create` commands.
#[derive(Debug, Args)]
pub(crate) struct CreateOptions {
    /// Set a policy, such as max_deliveries=5 (see docs/reference/queues.md and docs/reference/topics.md);
    /// can be repeated
    #[arg(long = "set", value_name = "FIELD=VALUE", value_parser = value::assignment)]
    pub(super) set: Vec<Assignment>,

    /// Set a label, which list filters can match; can be repeated
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = value::pair)]
    labels: Vec<(String, String)>,

    /// Set an annotation (metadata for tools); can be repeated
    #[arg(long = "annotation", value_name = "KEY=VALUE", value_parser = value::pair)]
    pub(super) annotations: Vec<(String, String)>,

    /// Human-readable name
    #[arg(long, value_name = "TEXT")]
    display_name: Option<String>,

    /// Validate the request without creating anything
    #[arg(long)]
    validate_only: bool,
}

impl CreateOptions {
    pub(crate) fn of<Spec: DeserializeOwned>(&self, id: &str) -> Outcome<New<Spec>> {
        let mut spec = Map::new();
        self.set.iter().for_each(|assignment| assignment.apply(&mut spec));
        Ok(New {
            id: id.to_owned(),
            spec: spec_of(spec)?,
            display_name: self.display_name.clone(),
            labels: self.labels.iter().cloned().collect(),
            annotations: self.annotations.iter().cloned().collect(),
            validate_only: self.validate_only,
        })
    }

    /// Returns the verb for the result message.
    pub(crate) fn done(&self) -> &'static str {
        if self.validate_only { "would create" } else { "created" }
    }
}

/// Options of the `update` commands.
#[derive(Debug, Args)]
pub(crate) struct UpdateOptions {
    /// Set a policy, such as retention=2d (see docs/reference/queues.md and docs/reference/topics.md); can be
    /// repeated
    #[arg(long = "set", value_name = "FIELD=VALUE", value_parser = value::assignment)]
    set: Vec<Assignment>,

    /// Reset a policy to its default; can be repeated
    #[arg(long = "unset", value_name = "FIELD", value_parser = value::removal)]
    unset: Vec<Assignment>,

    /// Set a label; can be repeated
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = value::pair)]
    labels: Vec<(String, String)>,

    /// Remove a label; can be repeated
    #[arg(long = "unlabel", value_name = "KEY")]
    unlabel: Vec<String>,

    /// Human-readable name; an empty value removes it
    #[arg(long, value_name = "TEXT")]
    display_name: Option<String>,

    /// Update only if the current etag matches
    #[arg(long, value_name = "ETAG", value_parser = value::not_blank)]
    etag: Option<String>,

    /// Validate the request without changing anything
    #[arg(long)]
    validate_only: bool,
}

impl UpdateOptions {
    /// Rejects an update that changes nothing. `what` completes "cannot".
    pub(crate) fn check(&self, what: &str, example: &str) -> Outcome<()> {
        let nothing = self.set.is_empty() && self.unset.is_empty() && self.labels.is_empty();
        if nothing && self.unlabel.is_empty() && self.display_name.is_none() {
            let failure = Failure::usage(format!("cannot {what}"), "no changes were specified");
            return Err(failure.advise(format!("specify a change, such as --set {example}")));
        }
        Ok(())
    }

    /// Returns the values of `--set` and `--unset`.
    pub(super) fn assignments(&self) -> impl Iterator<Item = &Assignment> {
        self.set.iter().chain(&self.unset)
    }

    /// Returns whether the update is conditional on an etag that the user gave.
    pub(crate) fn has_etag(&self) -> bool {
        self.etag.is_some()
    }

    /// Returns the verb for the result message.
    pub(crate) fn done(&self) -> &'static str {
        if self.validate_only { "would update" } else { "updated" }
    }

    /// Builds the update request from the resource's current spec and metadata.
    pub(crate) fn of<Spec: Serialize + DeserializeOwned>(
        &self,
        current: &Spec,
        meta: &QueueMeta,
    ) -> Outcome<Update<Spec>> {
        let mut mask: Vec<String> = Vec::new();
        let mut spec = Map::new();
        let current = serde_json::to_value(current).expect("a spec can be written as JSON");
        for assignment in self.assignments() {
            let (field, path) = (assignment.field(), format!("spec.{}", assignment.field()));
            if !mask.contains(&path) {
                mask.push(path);
                // When a nested field is set, its siblings keep their current values.
                let old = current.get(field).filter(|_| assignment.path.len() > 1);
                spec.extend(old.map(|old: &Value| (field.to_owned(), old.clone())));
            }
            assignment.apply(&mut spec);
        }
        let labels = (!self.labels.is_empty() || !self.unlabel.is_empty()).then(|| {
            mask.push("meta.labels".to_owned());
            let mut labels: BTreeMap<String, String> = meta.labels.clone();
            labels.extend(self.labels.iter().cloned());
            labels.retain(|key, _| !self.unlabel.contains(key));
            labels
        });
        if self.display_name.is_some() {
            mask.push("meta.display_name".to_owned());
        }
        Ok(Update {
            spec: spec_of(spec)?,
            labels,
            annotations: None,
            display_name: self.display_name.clone().filter(|name| !name.is_empty()),
            update_mask: Some(mask),
            etag: Some(self.etag.clone().unwrap_or_else(|| meta.etag.clone())),
            allow_missing: false,
            validate_only: self.validate_only,
        })
    }
}

/// Builds a spec from its fields. A value of the wrong type is rejected with its field's name; the server
/// checks ranges.
fn spec_of<Spec: DeserializeOwned>(fields: Map<String, Value>) -> Outcome<Spec> {
    for (name, value) in &fields {
        let alone = Map::from_iter([(name.clone(), value.clone())]);
        if let Err(error) = serde_json::from_value::<Spec>(Value::Object(alone)) {
            let what = format!("cannot set {name} to {value}");
            let advice = match name.as_str() {
                "backoff" => "set its parts, with units: --set backoff.initial=10s --set backoff.max=5m",
                _ => "docs/reference/queues.md and docs/reference/topics.md list every field",
            };
            return Err(Failure::usage(what, error.to_string()).advise(advice));
        }
    }
    serde_json::from_value(Value::Object(fields))
        .map_err(|error| Failure::usage("cannot read the policies", error.to_string()))
}
