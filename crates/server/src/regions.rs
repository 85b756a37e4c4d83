//! Regions: separate installations that forward `/r/REGION/…` to each other, and can hold each other's Vercel sends.
//!
//! | Module | Contents |
//! | --- | --- |
//! | `routing` | finds a request's region, and forwards it there |
//! | `fallback` | tries a send in its region, and otherwise has it deferred |
//! | `link` | the connection to another region, and its health |
//! | `recording` | the copy of a body that lets a failed send be deferred |
//! | `deferred` | a send as it is stored in a holding queue |
//! | `relocator` | empties the holding queues |
//!
//! Invariants:
//! - a request is forwarded to no region but the one that it names, unless that region passes it on to be deferred;
//! - a send gets its ID before the first attempt, so its region stores it once however often it arrives;
//! - a held send is deleted only after its region has acknowledged it, or when it expires.

mod attempt;
pub(crate) mod deferred;
mod fallback;
mod link;
mod recording;
mod relocator;
pub(crate) mod routing;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderValue};
use millpond_api::ErrorCode;
use millpond_api::access::Scope;
use millpond_api::name::EnvironmentName;
use millpond_api::response::{Region, Why};
use millpond_rules::queue::{Listed, QueueView, Why as CoreWhy};
use millpond_rules::requests;
use millpond_runtime::Engine;

use crate::access::Caller;
use crate::app::App;
use crate::config::{HOLDING_ENVIRONMENT, PEER_REGIONS_MAX, RegionSettings};
use crate::error::ApiError;
use crate::http::extract::Environment;
use crate::http::tls::Trust;
use crate::operation::Permission;
use crate::shutdown::ShutdownWatch;
use link::{DEFERS_FOR, Link};
use recording::Recorder;

/// How long a list of regions waits for the counts, so that it is available while the store is not.
const COUNTS_WAIT_MAX: Duration = Duration::from_secs(1);

/// This server's region, and its links to the others.
pub(crate) struct Regions {
    pub(crate) own: String,
    /// The environment of the holding queues.
    pub(crate) holding: Arc<Environment>,
    links: BTreeMap<String, Arc<Link>>,
    recorder: Recorder,
}

impl Regions {
    /// Starts the health checks and relocation, which run until `shutdown`.
    pub(crate) fn start(
        settings: &RegionSettings,
        trust: &Trust,
        engine: &Engine,
        shutdown: &ShutdownWatch,
    ) -> Self {
        let mut links = BTreeMap::new();
        for peer in &settings.peers {
            let link = Arc::new(Link::new(peer.clone(), settings, trust));
            links.insert(peer.name.clone(), Arc::clone(&link));
            let (engine, mut shutdown) = (engine.clone(), shutdown.clone());
            tokio::spawn(async move {
                tokio::select! {
                    () = link.monitor() => {}
                    () = relocator::run(&link, &engine) => {}
                    () = shutdown.draining() => {}
                }
            });
        }
        let holding = EnvironmentName::parse("environment", HOLDING_ENVIRONMENT).expect("the name is valid");
        Self {
            own: settings.name.clone(),
            holding: Arc::new(Environment::new(holding)),
            links,
            recorder: Recorder::default(),
        }
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        name == self.own || self.links.contains_key(name)
    }

    /// Adds the regions whose sends this server would hold to the headers of a health check's response.
    pub(crate) fn advertise(&self, headers: &mut HeaderMap) {
        let held = self.links.values().filter(|link| link.would_defer());
        for name in held.flat_map(|link| HeaderValue::from_str(&link.peer.name)) {
            headers.append(DEFERS_FOR, name);
        }
    }

    /// Guards the holding queues. They mix all tenants' messages, and what is sent to them is relocated with the
    /// server's key.
    pub(crate) fn protect(
        &self,
        environment: &Environment,
        caller: &Caller,
        needed: Permission,
    ) -> Result<(), ApiError> {
        if environment.text != self.holding.text
            || caller.parent.is_server() && (needed == Permission::Reads || caller.has(Scope::Admin))
        {
            return Ok(());
        }
        let detail = format!(
            "{HOLDING_ENVIRONMENT} needs a key for the whole server, and the scope admin for changes"
        );
        Err(ApiError::new(ErrorCode::CredentialScope, detail))
    }

    /// Lists all regions. Only the owner of the holding queues can count what waits in them.
    pub(crate) async fn list(&self, app: &App) -> Vec<Region> {
        let listing =
            app.submit(&self.holding, requests::list_queues(Listed::Queues, None, false, PEER_REGIONS_MAX));
        let queues = tokio::time::timeout(COUNTS_WAIT_MAX, listing).await.ok().and_then(Result::ok);
        let others = self.links.iter().map(|(name, link)| {
            let counters = queues.as_ref().map(|answer| {
                let own = answer.outcome.0.iter().find(|view| *view.queue.name == **name);
                own.map(|view| view.counters).unwrap_or_default()
            });
            Region {
                deferred_count: counters.map(|own| own.ready + own.delayed + own.leased),
                refused_count: counters.map(|own| own.dead),
                expired_count: counters.map(|own| own.total_expired),
                ..link.describe()
            }
        });
        let own = Region { id: self.own.clone(), state: "local".to_owned(), ..Region::default() };
        std::iter::once(own).chain(others).collect()
    }

    /// Returns why a queue's messages wait, if it is the holding queue of a region that does not take them.
    pub(crate) fn why(&self, environment: &Environment, view: &QueueView) -> Option<Why> {
        let (name, count) = (&*view.queue.name, view.counters.ready + view.counters.leased);
        if environment.text != self.holding.text || count == 0 || matches!(view.why, CoreWhy::Paused { .. }) {
            return None;
        }
        let error = match self.links.get(name) {
            Some(link) => link.describe().error?,
            None => "no --peer-region names it".to_owned(),
        };
        let sends = if count == 1 { "send waits" } else { "sends wait" };
        let detail = format!("{count} deferred {sends} for region {name}: {error}");
        Some(Why { reason: "region_unavailable".to_owned(), detail, since: None, until: None })
    }
}
