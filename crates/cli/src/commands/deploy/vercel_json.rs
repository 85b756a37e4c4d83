//! Parses the function and service triggers in `vercel.json` or `vercel.toml`, rejecting unknown keys and
//! invalid values.

use std::path::PathBuf;

use serde_json::{Map, Value};

use super::policy::{Names, Policy};
use super::route::UrlStyle;
use super::source::Source;
use super::topic::{NAME, is_name, is_pattern};
use super::unsupported;
use crate::exit::{Failure, Outcome};

/// The key of the first service format, in which `root` is optional.
const LEGACY_SERVICES: &str = "experimentalServices";
const SERVICE_KEYS: [&str; 3] = ["services", "experimentalServicesV2", LEGACY_SERVICES];
/// The trigger type whose group is derived from the function.
const V2: &str = "queue/v2beta";
/// The trigger type that names its group.
const V1: &str = "queue/v1beta";
const NAMES: Names = Names {
    retry_after: "retryAfterSeconds",
    initial_delay: "initialDelaySeconds",
    max_deliveries: "maxDeliveries",
    max_concurrency: "maxConcurrency",
};
/// The keys of a trigger. The first applies only to the type that names its group.
const KEYS: [&str; 7] = [
    "consumer",
    "initialDelaySeconds",
    "maxConcurrency",
    "maxDeliveries",
    "retryAfterSeconds",
    "topic",
    "type",
];

/// The parsed file.
#[derive(Debug, Default)]
pub(super) struct Document {
    pub(super) functions: Vec<Function>,
    pub(super) services: Vec<Service>,
    /// Human-readable notes on entries that are skipped.
    pub(super) notes: Vec<String>,
    /// Warnings about queue consumers that are not deployed.
    pub(super) unsupported: Vec<String>,
}

/// A part of the project with its own directory and URL.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Service {
    pub(super) name: String,
    /// Its directory, relative to the project's.
    pub(super) root: PathBuf,
}

/// A function that has triggers.
#[derive(Debug, PartialEq)]
pub(super) struct Function {
    pub(super) service: Option<Service>,
    pub(super) key: String,
    /// Its location in the file.
    pub(super) place: String,
    pub(super) triggers: Vec<Declared>,
    pub(super) style: UrlStyle,
}

impl Function {
    /// Returns `KEY`, or `SERVICE~KEY` for a service's function.
    pub(super) fn name(&self) -> String {
        let key = &self.key;
        self.service.as_ref().map_or_else(|| key.clone(), |service| format!("{}~{key}", service.name))
    }
}

/// A trigger as it is declared.
#[derive(Debug, PartialEq)]
pub(super) struct Declared {
    /// The group, if the trigger names it.
    pub(super) consumer: Option<String>,
    pub(super) topic: String,
    pub(super) policy: Policy,
}

/// Reads the file, if it exists.
pub(super) fn read(source: &Source) -> Outcome<Option<Document>> {
    let Some(value) = source.value()? else { return Ok(None) };
    let top = source.object("it", &value)?;
    let document = Document { unsupported: unsupported::builds(source.path(), top), ..Document::default() };
    let mut reader = Reader { source, style: url_style(top, UrlStyle::default()), document };
    reader.functions(None, "functions", top)?;
    for key in SERVICE_KEYS {
        let Some(services) = top.get(key) else { continue };
        for (name, service) in source.object(key, services)? {
            reader.service(key, name, service)?;
        }
    }
    Ok(Some(reader.document))
}

fn url_style(fields: &Map<String, Value>, default: UrlStyle) -> UrlStyle {
    let flag = |name: &str| fields.get(name).and_then(Value::as_bool);
    UrlStyle {
        clean_urls: flag("cleanUrls").unwrap_or(default.clean_urls),
        trailing_slash: flag("trailingSlash").unwrap_or(default.trailing_slash),
    }
}

struct Reader<'a> {
    source: &'a Source,
    /// The project's URL settings, which a service can override.
    style: UrlStyle,
    document: Document,
}

impl Reader<'_> {
    fn service(&mut self, key: &str, name: &str, value: &Value) -> Outcome<()> {
        let place = format!("{key}.{name}");
        let fields = self.source.object(&place, value)?;
        let reason = unsupported::service(fields);
        let warning = reason.map(|reason| unsupported::warning(self.source.path(), &place, reason));
        self.document.unsupported.extend(warning);
        let root = match !fields.contains_key("root") && (key == LEGACY_SERVICES || reason.is_some()) {
            true => ".",
            false => self.source.text_of(&place, fields, "root")?,
        };
        if root.starts_with('/') || root.split('/').any(|segment| segment == "..") {
            let why = format!("is {root}, expected a directory inside the project");
            return Err(self.source.refuse(&format!("{place}.root"), why));
        }
        let service = Service { name: name.to_owned(), root: PathBuf::from(root) };
        self.functions(Some(&service), &format!("{place}.functions"), fields)?;
        self.document.services.push(service);
        Ok(())
    }

    fn functions(
        &mut self,
        service: Option<&Service>,
        place: &str,
        within: &Map<String, Value>,
    ) -> Outcome<()> {
        let Some(functions) = within.get("functions") else { return Ok(()) };
        for (key, value) in self.source.object(place, functions)? {
            let place = format!("{place}[\"{key}\"]");
            let fields = self.source.object(&place, value)?;
            let Some(triggers) = fields.get("experimentalTriggers") else { continue };
            let triggers = self.triggers(&format!("{place}.experimentalTriggers"), triggers)?;
            if !triggers.is_empty() {
                let (service, key) = (service.cloned(), key.clone());
                let style = url_style(within, self.style);
                self.document.functions.push(Function { service, key, place, triggers, style });
            }
        }
        Ok(())
    }

    fn triggers(&mut self, place: &str, value: &Value) -> Outcome<Vec<Declared>> {
        let mut declared = Vec::new();
        for (number, value) in self.source.list(place, value)?.iter().enumerate() {
            let place = format!("{place}[{number}]");
            let fields = self.source.object(&place, value)?;
            match self.source.text_of(&place, fields, "type")? {
                V1 => declared.push(self.trigger(&place, fields, &KEYS)?),
                V2 => declared.push(self.trigger(&place, fields, &KEYS[1..])?),
                other if other.starts_with("queue/") => {
                    let reason = format!("the type {other} is not supported; use {V2} or {V1}");
                    self.document.unsupported.push(unsupported::warning(self.source.path(), &place, &reason));
                }
                other => {
                    self.document
                        .notes
                        .push(format!("{place} is skipped: {other} is not a queue trigger type"));
                }
            }
        }
        let has_derived = declared.iter().any(|trigger| trigger.consumer.is_none());
        if has_derived && declared.len() > 1 {
            let why = format!("has {} triggers, limit 1 where one is {V2}", declared.len());
            let advice = "use one function per topic, or match all the topics with a pattern such as user-*";
            return Err(self.source.refuse(place, why).advise(advice));
        }
        Ok(declared)
    }

    fn trigger(&self, place: &str, fields: &Map<String, Value>, known: &[&str]) -> Outcome<Declared> {
        if !known.contains(&"consumer") && fields.contains_key("consumer") {
            let why = format!("has a consumer, which only {V1} supports");
            let advice = "remove it: the group name is derived from the function's path";
            return Err(self.source.refuse(place, why).advise(advice));
        }
        self.source.only(place, fields, known)?;
        let topic = self.source.text_of(place, fields, "topic")?;
        if !is_pattern(topic) {
            let why = format!("is {topic}, expected {NAME}, or a prefix followed by *");
            return Err(self.source.refuse(&format!("{place}.topic"), why));
        }
        let consumer = match known.contains(&"consumer") {
            true => Some(self.consumer(place, fields)?),
            false => None,
        };
        let policy = Policy::read(fields, &NAMES);
        let policy =
            policy.map_err(|wrong| self.source.refuse(&format!("{place}.{}", wrong.name), wrong.why))?;
        Ok(Declared { consumer, topic: topic.to_owned(), policy })
    }

    fn consumer(&self, place: &str, fields: &Map<String, Value>) -> Outcome<String> {
        let consumer = self.source.text_of(place, fields, "consumer")?;
        let wrong = || -> Failure {
            self.source.refuse(&format!("{place}.consumer"), format!("is {consumer}, expected {NAME}"))
        };
        if is_name(consumer) { Ok(consumer.to_owned()) } else { Err(wrong()) }
    }
}

#[cfg(test)]
mod tests;
