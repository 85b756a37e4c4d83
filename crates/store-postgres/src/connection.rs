//! The database that a libpq connection string describes.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `syntax` | Parsing URLs and `key=value` strings |
//! | `parameters`, `keywords` | Typed access to the values; which keywords are supported |
//! | `hosts` | The list of hosts and ports |
//! | `tls`, `verifier`, `certificate` | TLS settings and certificate checks |
//! | `connect` | Trying each host and address in turn |
//! | `psql` | The same connection for `psql` |
//!
//! Invariants: a keyword that affects security is honoured or rejected, never ignored, and no error contains
//! the password.

mod certificate;
mod connect;
mod hosts;
mod keywords;
mod parameters;
mod psql;
mod syntax;
pub(crate) mod tls;
mod verifier;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use millpond_store::{StoreError, StoreErrorKind};
use tokio_postgres::Config;
use tokio_postgres::config::ChannelBinding;

use self::connect::Wanted;
pub(crate) use self::hosts::Endpoint;
pub use self::keywords::unused_keywords;
pub(crate) use self::parameters::Parameters;
pub use self::psql::PsqlConnection;
pub(crate) use self::syntax::is_url;
use self::tls::Tls;
use crate::password::PasswordFile;

/// The default of `keepalives_idle`.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
/// The default of `tcp_user_timeout`.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(20);

/// A validated connection string.
#[derive(Clone)]
pub(crate) struct Target {
    /// The driver's settings that all hosts share.
    config: Config,
    /// `None` if the string has a password, or names no file.
    password_file: Option<Arc<PasswordFile>>,
    endpoints: Vec<Endpoint>,
    /// The index of the endpoint that accepted the last connection.
    current: Arc<AtomicUsize>,
    /// `None` if TLS is disabled or every host is a Unix socket.
    tls: Option<Arc<Tls>>,
    wanted: Wanted,
    connect_timeout: Option<Duration>,
    shuffles_addresses: bool,
}

impl std::fmt::Debug for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Target").field("endpoints", &self.endpoints).finish_non_exhaustive()
    }
}

impl Target {
    /// Returns the hosts and ports, for logs.
    pub(crate) fn hosts(&self) -> String {
        self.endpoints.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    /// Validates a connection string and reads the files that it names.
    pub(crate) fn parse(url: &str) -> Result<Self, StoreError> {
        let parameters = Parameters::parse(url)?;
        let mut endpoints = parameters.endpoints()?;
        keywords::check(&parameters, &endpoints)?;
        let config = driver_config(&parameters)?;
        let balancing = [("disable", false), ("random", true)];
        let shuffles_addresses = parameters.choice("load_balance_hosts", &balancing)?.unwrap_or(false);
        if shuffles_addresses {
            fastrand::shuffle(&mut endpoints);
        }
        Ok(Self {
            config,
            password_file: PasswordFile::of(&parameters)?,
            tls: Tls::of(&parameters, endpoints.iter().any(|endpoint| endpoint.socket().is_none()))?,
            endpoints,
            current: Arc::default(),
            wanted: parameters.choice("target_session_attrs", &Wanted::NAMES)?.unwrap_or(Wanted::Any),
            connect_timeout: parameters.seconds("connect_timeout")?,
            shuffles_addresses,
        })
    }

    /// Selects a writable host among several, unless `target_session_attrs` requires something else.
    pub(crate) fn for_writing(mut self) -> Self {
        if self.endpoints.len() > 1 && matches!(self.wanted, Wanted::Any | Wanted::PreferStandby) {
            self.wanted = Wanted::ReadWrite;
        }
        self
    }
}

fn driver_config(parameters: &Parameters) -> Result<Config, StoreError> {
    let mut config = Config::new();
    config.user(parameters.get("user").ok_or_else(|| invalid("the connection string names no user"))?);
    config.dbname(parameters.database());
    if let Some(password) = parameters.password() {
        config.password(password);
    }
    if let Some(options) = parameters.get("options") {
        config.options(options);
    }
    let name = parameters.get("application_name").or(parameters.get("fallback_application_name"));
    config.application_name(name.unwrap_or("millpond"));
    let bindings = [
        ("disable", ChannelBinding::Disable),
        ("prefer", ChannelBinding::Prefer),
        ("require", ChannelBinding::Require),
    ];
    config
        .channel_binding(parameters.choice("channel_binding", &bindings)?.unwrap_or(ChannelBinding::Prefer));

    config.keepalives(parameters.integer("keepalives")? != Some(0));
    config.keepalives_idle(parameters.seconds("keepalives_idle")?.unwrap_or(KEEPALIVE_IDLE));
    if let Some(interval) = parameters.seconds("keepalives_interval")? {
        config.keepalives_interval(interval);
    }
    if let Some(count) = parameters.positive("keepalives_count")? {
        config.keepalives_retries(count);
    }
    let millis = parameters.positive("tcp_user_timeout")?;
    config.tcp_user_timeout(millis.map_or(TCP_USER_TIMEOUT, |millis| Duration::from_millis(millis.into())));
    Ok(config)
}

/// Returns a description of the database in a connection string, without the user and password.
///
/// # Errors
/// Fails if the connection string is invalid.
pub fn database_of(url: &str) -> Result<String, StoreError> {
    let parameters = Parameters::parse(url)?;
    let hosts: Vec<String> = parameters.endpoints()?.iter().map(ToString::to_string).collect();
    Ok(format!("{} at {}", parameters.database(), hosts.join(", ")))
}

pub(crate) fn invalid(what: &str) -> StoreError {
    StoreError::new(StoreErrorKind::Unavailable, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(options: &str) -> Target {
        Target::parse(&format!("host=h port=1 user=u {options}")).expect(options)
    }

    #[test]
    fn a_database_is_described_without_its_user() {
        for (url, described) in [
            ("postgres://u:secret@h/d?sslmode=require", "d at h:5432"),
            ("host=/run,::1 port=1,2 user=u password=secret dbname=d", "d at /run/.s.PGSQL.1, [::1]:2"),
            ("postgres://u@a:1,[::1],c:3/d", "d at a:1, [::1]:5432, c:3"),
            ("postgres://u@localhost/d?host=/cloudsql/p:r:i", "d at /cloudsql/p:r:i/.s.PGSQL.5432"),
            ("hostaddr=10.0.0.1,10.0.0.2 port=7 user=u", "u at 10.0.0.1:7, 10.0.0.2:7"),
            ("user=u", "u at 127.0.0.1:5432"),
        ] {
            assert_eq!(database_of(url).expect(url), described);
        }
    }

    #[test]
    fn tcp_settings_override_the_defaults_in_the_units_of_libpq() {
        let given = "keepalives_idle=3 keepalives_interval=4 keepalives_count=5 tcp_user_timeout=1500";
        let config = target(given).config;
        assert_eq!(config.get_keepalives_idle(), Duration::from_secs(3));
        assert_eq!(config.get_keepalives_interval(), Some(Duration::from_secs(4)));
        assert_eq!(config.get_keepalives_retries(), Some(5));
        assert_eq!(config.get_tcp_user_timeout(), Some(&Duration::from_millis(1_500)));
        assert_eq!(target("keepalives_retries=6").config.get_keepalives_retries(), Some(6));
        assert_eq!(target("tcp_user_timeout=0").config.get_tcp_user_timeout(), Some(&TCP_USER_TIMEOUT));
        assert!(target("").config.get_keepalives() && !target("keepalives=0").config.get_keepalives());
        assert_eq!(target("fallback_application_name=f").config.get_application_name(), Some("f"));
    }

    #[test]
    fn the_server_looks_for_a_writable_host_among_several() {
        let wanted = |options| target(options).for_writing().wanted;
        assert_eq!(wanted(""), Wanted::Any);
        assert_eq!(wanted("host=a,b"), Wanted::ReadWrite);
        assert_eq!(wanted("host=a,b target_session_attrs=prefer-standby"), Wanted::ReadWrite);
        assert_eq!(wanted("host=a,b target_session_attrs=read-only"), Wanted::ReadOnly);
    }

    #[test]
    fn an_invalid_string_is_rejected_without_showing_the_password() {
        for (url, named) in [
            ("", "no user"),
            ("postgres://h/d", "no user"),
            ("http://u:secret@h/d?a=b", "postgres://"),
            ("postgres://u:secret/d", "port"),
            ("postgres://u:a@secret@h/d", "%40"),
            ("host=h user=u password=a secret", "keyword=value"),
            ("host=h user=u password='secret", "quote"),
            ("host=a,b port=1,2,3 user=u", "3 ports for 2 hosts"),
            ("host=a,b hostaddr=10.0.0.1 user=u", "hostaddr"),
            ("postgres://u:secret@h/d?sslmode=verify-ful", "sslmode"),
            ("postgres://u:secret@h/d?sslmode=", "sslmode"),
            ("postgres://u:secret@h/d?sslmode=require&sslrootcert=system", "verify-full"),
            ("postgres://u:secret@h/d?sslrootcert=/not/there", "/not/there"),
            ("postgres://u:secret@h/d?sslnegotiation=direct", "sslnegotiation"),
            ("postgres://u:secret@h/d?connect_timeout=5s", "connect_timeout"),
        ] {
            let error = Target::parse(url).expect_err(url);
            let text = format!("{error} {error:?}");
            assert!(text.contains(named) && !text.contains("secret"), "{url}: {text}");
        }
        assert!(!format!("{:?}", target("password=secret")).contains("secret"));
    }
}
