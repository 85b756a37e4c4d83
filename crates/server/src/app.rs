//! The HTTP service and the state that its handlers share.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use millpond_api::ErrorCode;
use millpond_api::limits::BINARY_BODY_BYTES_MAX;
use millpond_api::name::EnvironmentName;
use millpond_runtime::Engine;
use millpond_store::Servers;

use crate::access::guard::AllowedHosts;
use crate::access::{AccessControl, Caller, Host};
use crate::backups::{BackupRetention, Backups};
use crate::config::RegionSettings;
use crate::error::ApiError;
use crate::http::bodies::Bodies;
use crate::http::combined;
use crate::http::connections::Connections;
use crate::http::extract::{Environment, Target};
use crate::http::payloads::Payloads;
use crate::http::reads::Reads;
use crate::http::responses::ResponseBudget;
use crate::http::tls::Trust;
use crate::metrics::Metrics;
use crate::operation::Parameters;
use crate::peers::Peers;
use crate::peers::front::Front;
use crate::pushes::Pushes;
use crate::regions::Regions;
use crate::request::Observer;
use crate::routes::envelope;
use crate::routes::handlers::jobs::groups;
use crate::routes::in_place::Relief;
use crate::runtime_cache::RuntimeCache;
use crate::shutdown::ShutdownWatch;

/// The state that all handlers share.
pub struct App {
    pub(crate) access: AccessControl,
    pub(crate) responses: ResponseBudget,
    /// `None` if backups are disabled.
    pub(crate) backups: Option<Arc<Backups>>,
    pub(crate) bodies: Bodies,
    /// The maximum payload size in binary mode.
    pub(crate) data_bytes_max: usize,
    pub(crate) engine: Engine,
    pub(crate) group_listings: groups::Listings,
    pub(crate) hosts: AllowedHosts,
    pub(crate) default_environment: Arc<Environment>,
    pub(crate) metrics: Metrics,
    pub(crate) observer: Arc<Observer>,
    pub(crate) payloads: Payloads,
    /// `None` if push delivery is disabled.
    pub(crate) pushes: Option<Arc<dyn Pushes>>,
    pub(crate) reads: Reads,
    pub(crate) relief: Relief,
    pub(crate) combined: combined::Results,
    /// The default environment's runtime cache, or `None` if it is disabled.
    pub(crate) runtime_cache: Option<Arc<RuntimeCache>>,
    /// Whether alerts can have mail recipients.
    pub(crate) sends_mail: bool,
    /// `None` if the store cannot be shared.
    pub(crate) peers: Option<Arc<Peers>>,
    /// The number of synchronous database standbys that a send needs.
    pub(crate) required_sync: u32,
    pub(crate) shutdown: ShutdownWatch,
    /// The environment of each Vercel region.
    pub(crate) vercel_regions: BTreeMap<String, Arc<Environment>>,
    /// `None` without `--region`.
    pub(crate) regions: Option<Regions>,
}

impl App {
    /// Creates the state for an engine. Paths such as `/v1/queues` address `default_environment`.
    pub fn new(
        engine: Engine,
        hosts: AllowedHosts,
        default_environment: EnvironmentName,
        shutdown: ShutdownWatch,
    ) -> Self {
        let metrics = Metrics::default();
        let observer = Arc::new(Observer::new(Arc::clone(&metrics.http)));
        Self {
            access: AccessControl::open(),
            responses: ResponseBudget::default(),
            backups: None,
            bodies: Bodies::new(Arc::clone(&metrics.http)),
            data_bytes_max: BINARY_BODY_BYTES_MAX,
            engine,
            group_listings: groups::Listings::default(),
            hosts,
            default_environment: Arc::new(Environment::new(default_environment)),
            metrics,
            observer,
            payloads: Payloads::default(),
            pushes: None,
            reads: Reads::default(),
            relief: Relief::default(),
            combined: combined::Results::default(),
            runtime_cache: None,
            sends_mail: false,
            peers: None,
            required_sync: 0,
            shutdown,
            vercel_regions: BTreeMap::new(),
            regions: None,
        }
    }

    /// Sets the credentials that the server accepts. By default it requires none.
    #[must_use]
    pub fn with_access(mut self, access: AccessControl) -> Self {
        self.access = access;
        self
    }

    /// Sets the payload limit in binary mode. The default and maximum is [`BINARY_BODY_BYTES_MAX`].
    #[must_use]
    pub fn with_data_bytes(mut self, most: usize) -> Self {
        self.data_bytes_max = most.min(BINARY_BODY_BYTES_MAX);
        self
    }

    /// Sets how many queues get their own metric series. Default [`METRICS_QUEUES`](crate::METRICS_QUEUES),
    /// at most [`METRICS_QUEUES_MAX`](crate::METRICS_QUEUES_MAX).
    #[must_use]
    pub fn with_metrics_queues(mut self, most: usize) -> Self {
        self.metrics.queues_max = most;
        self
    }

    /// Enables the runtime cache, with a capacity from
    /// [`RUNTIME_CACHE_BYTES_MIN`](crate::RUNTIME_CACHE_BYTES_MIN) to
    /// [`RUNTIME_CACHE_BYTES_MAX`](crate::RUNTIME_CACHE_BYTES_MAX).
    #[must_use]
    pub fn with_runtime_cache(mut self, bytes: usize) -> Self {
        self.runtime_cache = Some(Arc::new(RuntimeCache::new(bytes)));
        self
    }

    /// Enables backups, which are written to `directory`. Without a `retention`, none is ever deleted.
    #[must_use]
    pub fn with_backups(mut self, directory: PathBuf, retention: Option<BackupRetention>) -> Self {
        self.backups = Some(Arc::new(Backups::new(directory, retention)));
        self
    }

    /// Enables push delivery. Without it, triggers are stored but inactive.
    #[must_use]
    pub fn with_pushes(mut self, pushes: Arc<dyn Pushes>) -> Self {
        self.pushes = Some(pushes);
        self
    }

    /// Sets whether alerts accept mail recipients. By default they do not, since nothing would deliver to them.
    #[must_use]
    pub fn with_mail(mut self, sends_mail: bool) -> Self {
        self.sends_mail = sends_mail;
        self
    }

    /// Maps the regions in Vercel paths to environments. By default, all use the default environment.
    #[must_use]
    pub fn with_vercel_regions(
        mut self,
        regions: impl IntoIterator<Item = (String, EnvironmentName)>,
    ) -> Self {
        let regions = regions.into_iter();
        self.vercel_regions =
            regions.map(|(region, name)| (region, Arc::new(Environment::new(name)))).collect();
        self
    }

    /// Makes this server one of several regions. The engine must have their holding environment.
    #[must_use]
    pub fn with_regions(mut self, settings: &RegionSettings, trust: &Trust) -> Self {
        self.regions = Some(Regions::start(settings, trust, &self.engine, &self.shutdown));
        self
    }

    /// Makes this the local service of `front`. Sends then need `required_sync` synchronous database standbys.
    #[must_use]
    pub fn behind(mut self, front: &Front, required_sync: u32) -> Self {
        self.observer = Arc::clone(&front.peers.observer);
        self.metrics.http = Arc::clone(&front.peers.observer.http);
        self.bodies = Bodies::new(Arc::clone(&front.peers.observer.http));
        self.peers = Some(Arc::clone(&front.peers));
        self.required_sync = required_sync;
        self
    }

    /// Returns the servers that share the store, if it can be shared.
    pub(crate) fn servers(&self) -> Option<&dyn Servers> {
        self.peers.as_ref().map(|peers| &*peers.servers)
    }

    /// Refuses a send that too few database standbys would confirm.
    pub(crate) fn check_durability(&self) -> Result<(), ApiError> {
        let required = self.required_sync;
        let Some(servers) = self.servers().filter(|_| required > 0) else { return Ok(()) };
        let found = match servers.synchronous_standbys() {
            Some(count) if count >= required => return Ok(()),
            Some(count) => count.to_string(),
            None => "unknown".to_owned(),
        };
        let detail = format!("the number of synchronous standbys is {found}, and sends require {required}");
        Err(ApiError::retryable(ErrorCode::DurabilityLost, detail))
    }

    /// Returns a connection limiter that admits at most `most` connections at once.
    pub fn connections(&self, most: usize) -> Connections {
        Connections::new(most, Arc::clone(&self.observer))
    }

    /// Determines a request's environment, without checking that it exists.
    pub(crate) fn target<'a>(
        &self,
        parameters: Parameters<'a>,
        caller: &Caller,
    ) -> Result<Target<'a>, ApiError> {
        let is_real = |name| self.regions.as_ref().is_some_and(|regions| regions.contains(name));
        let environment = match ["org", "project", "env", "region"].map(|name| parameters.get(name)) {
            [Some(org), Some(project), Some(env), _] => {
                Arc::new(Environment::new(EnvironmentName::new(org, project, env)?))
            }
            [.., Some(region)] if self.vercel_regions.contains_key(region) => {
                Arc::clone(&self.vercel_regions[region])
            }
            [.., Some(region)] if !self.vercel_regions.is_empty() && !is_real(region) => {
                let detail = format!("region {region} has no environment; map it with --vercel-region");
                return Err(ApiError::field("region", region, detail));
            }
            _ => Arc::clone(caller.environment.as_ref().unwrap_or(&self.default_environment)),
        };
        Ok(Target { environment, parameters })
    }

    /// Returns the default environment and those of Vercel regions.
    pub(crate) fn configured_environments(&self) -> impl Iterator<Item = &Arc<Environment>> {
        std::iter::once(&self.default_environment).chain(self.vercel_regions.values())
    }
}

impl Host for App {
    fn engine(&self) -> &Engine {
        &self.engine
    }

    fn is_shared(&self) -> bool {
        self.servers().is_some()
    }

    fn push_verifier(&self, environment: &str) -> Option<&dyn Pushes> {
        let is_configured = self.configured_environments().any(|own| own.text == environment);
        // After a handover, the new owner may not have opened the environment and found its triggers yet.
        let may_be_new = self.servers().is_some_and(Servers::has_changed_lately);
        self.pushes.as_deref().filter(|pushes| is_configured || may_be_new || pushes.knows(environment))
    }
}

/// Builds the HTTP service, which can also be called without a socket.
pub fn app(app: App) -> Router {
    // `router` does the matching. axum sets `Content-Length` and strips the body of a `HEAD` response.
    Router::new().fallback(envelope::serve).with_state(Arc::new(app))
}
