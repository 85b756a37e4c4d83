//! One authenticated request: its credential, environment and query, and the context that every page gets.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::{StatusCode, Uri};
use millpond_api::name::EnvironmentName;
use serde::Serialize;
use serde_json::{Value, json};

use crate::actions;
use crate::api::{Api, with_query};
use crate::credential::{closed_sections, grants};
use crate::error::{Error, Result};
use crate::json::{items, text};
use crate::viewer::{Viewer, page_url};

/// How long the navigation waits for the environment, so that the Servers page opens while that is unavailable.
const FEATURES_TIMEOUT: Duration = Duration::from_secs(1);

/// The query parameters that report an action's result. Links to the current page omit them.
pub(crate) const NOTICE_PARAMETERS: [&str; 3] = ["done", "count", "skipped"];

/// A query or a form. The values of a repeated name are joined by commas.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Parameters(BTreeMap<String, String>);

impl Parameters {
    pub(crate) fn parse(encoded: &[u8]) -> Self {
        let mut values = BTreeMap::<String, String>::new();
        for (name, value) in form_urlencoded::parse(encoded) {
            let joined = values.entry(name.into_owned()).or_default();
            if !joined.is_empty() {
                joined.push(',');
            }
            joined.push_str(&value);
        }
        Self(values)
    }

    pub(crate) fn of(uri: &Uri) -> Self {
        Self::parse(uri.query().unwrap_or_default().as_bytes())
    }

    /// Returns a value, or `""` if it is missing.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(&str) -> bool) {
        self.0.retain(|name, _| keep(name));
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    pub(crate) fn set(&mut self, name: &str, value: impl Into<String>) {
        self.0.insert(name.to_owned(), value.into());
    }
}

pub(crate) struct Visit {
    pub(crate) api: Api,
    pub(crate) credential: Value,
    /// `ORG/PROJECT/ENV`.
    pub(crate) environment: String,
    pub(crate) query: Parameters,
    pub(crate) viewer: Viewer,
    /// The error of the action after which this page is shown, or null.
    pub(crate) refusal: Value,
    /// The features that the environment uses, or null if they are unknown.
    features: Value,
    path: String,
}

impl Visit {
    /// Authenticates the user, and selects the credential's own environment.
    pub(crate) async fn begin(api: Api, viewer: Viewer, uri: &Uri) -> Result<Self> {
        let credential = api.get("/v1/credential").await?;
        let own = text(&credential["environment"]).to_owned();
        let (query, path) = (Parameters::of(uri), viewer.prefix.clone() + uri.path());
        let mut visit = Self {
            api,
            credential,
            environment: String::new(),
            query,
            viewer,
            refusal: Value::Null,
            features: Value::Null,
            path,
        };
        visit.select(&environment_name(&own)?);
        Ok(visit)
    }

    /// Selects the environment that the URL names, if any.
    pub(crate) fn follow_url(&mut self) -> Result<()> {
        match self.query.get("env").trim() {
            "" => {}
            name => self.select(&environment_name(name)?),
        }
        Ok(())
    }

    /// Continues as a request for another page, whose path includes the prefix.
    pub(crate) fn return_to(&mut self, page: &Uri) -> Result<()> {
        self.query = Parameters::of(page);
        self.path = page.path().to_owned();
        self.follow_url()
    }

    pub(crate) async fn load_features(&mut self) {
        if !self.needs_environment()
            && let Ok(Ok(mut listed)) = tokio::time::timeout(FEATURES_TIMEOUT, self.api.get("features")).await
        {
            self.features = listed["features"].take();
        }
    }

    /// Returns whether the environment is known to use a feature.
    pub(crate) fn uses(&self, feature: &str) -> bool {
        items(&self.features).iter().any(|own| own == feature)
    }

    fn select(&mut self, name: &EnvironmentName) {
        self.environment = [name.organization(), name.project(), name.environment()].join("/");
        self.api.base = format!("/v1/{name}");
    }

    pub(crate) fn has_scope(&self, scope: &str) -> bool {
        grants(&self.credential, scope)
    }

    pub(crate) fn hides_payloads(&self) -> bool {
        self.credential["no_payloads"] == true
    }

    pub(crate) fn has_queue_patterns(&self) -> bool {
        self.credential["queues"].is_array()
    }

    /// Refuses a page that downloads or searches payloads, if the key would get only their placeholders.
    pub(crate) fn require_payloads(&self) -> Result<()> {
        if self.hides_payloads() {
            return Err(Error::new(StatusCode::FORBIDDEN, "this key cannot read or search payloads"));
        }
        Ok(())
    }

    /// Whether the selected environment is the server's default, and lies outside the key's parent.
    pub(crate) fn needs_environment(&self) -> bool {
        let (parent, own) = (text(&self.credential["parent"]), text(&self.credential["environment"]));
        let is_reachable = parent == "*" || format!("{own}/").starts_with(&format!("{parent}/"));
        !is_reachable && self.api.base == format!("/v1/{own}")
    }

    /// Returns the URL of a page in the selected environment.
    pub(crate) fn url(&self, page: &str) -> String {
        page_url(&self.viewer.prefix, page, &self.environment)
    }

    /// Returns the variables that the layout and the shared macros use.
    pub(crate) fn context(&self) -> Value {
        let kept = self.query.0.iter().filter(|(name, _)| !NOTICE_PARAMETERS.contains(&name.as_str()));
        let kept: Vec<_> = kept.map(|(name, value)| (name.as_str(), value.as_str())).collect();
        json!({
            "credential": self.credential,
            "env": self.environment,
            "needs_environment": self.needs_environment(),
            "prefix": self.viewer.prefix,
            "zone": self.viewer.zone,
            "features": self.features,
            "query": self.query,
            "here": with_query(&self.path, &kept),
            "is_admin": self.has_scope("admin"),
            "closed_sections": closed_sections(&self.credential),
            "queue_patterns": self.credential["queues"],
            "allowed": actions::allowed(self),
            "notice": actions::notice(&self.query),
            "refusal": self.refusal,
        })
    }
}

/// Parses `ORG/PROJECT/ENV` or a full name.
fn environment_name(name: &str) -> Result<EnvironmentName> {
    match name.split('/').collect::<Vec<_>>()[..] {
        [organization, project, environment] => Ok(EnvironmentName::new(organization, project, environment)?),
        ["orgs", ..] => Ok(EnvironmentName::parse("env", name)?),
        _ => Err(Error::invalid(format!("env is {name:?}, expected ORG/PROJECT/ENV"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_environment_has_a_short_and_a_full_name() {
        let full = "orgs/acme/projects/shop/envs/prod";
        for name in ["acme/shop/prod", full] {
            assert_eq!(environment_name(name).expect("it is valid").to_string(), full);
        }
        for name in ["prod", "acme/shop/..", "acme/shop/prod?force=true", "orgs/a/projects/b/envs/c/queues"] {
            assert!(environment_name(name).is_err(), "{name}");
        }
    }
}
