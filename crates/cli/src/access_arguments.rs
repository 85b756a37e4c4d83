//! The options of `millpond serve` for authentication and TLS.

use std::path::PathBuf;

use clap::Args;
use millpond_server::TlsFiles;
use millpond_server::config::{RawAccess, RawOidc, Secret};

/// There is no flag for this, because other users can read a process's arguments.
pub(crate) const ADMIN_KEY: &str = "MILLPOND_ADMIN_KEY";

#[derive(Debug, Args)]
#[command(next_help_heading = "Authentication and TLS")]
pub(crate) struct AccessArguments {
    /// File that holds the admin key, instead of MILLPOND_ADMIN_KEY; with either, every request needs a key
    #[arg(long, env = "MILLPOND_ADMIN_KEY_FILE", value_name = "FILE")]
    admin_key_file: Option<PathBuf>,

    /// Serve HTTPS with this PEM certificate chain; reloaded when it changes
    #[arg(long, env = "MILLPOND_TLS_CERT", value_name = "FILE", requires = "tls_key")]
    tls_cert: Option<PathBuf>,

    /// PEM private key of --tls-cert
    #[arg(long, env = "MILLPOND_TLS_KEY", value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,

    /// PEM file of private certificate authorities to trust for push targets, the mail server, the OIDC issuer and other servers
    #[arg(long, env = "MILLPOND_CA_FILE", value_name = "FILE")]
    ca_file: Option<PathBuf>,

    /// Accept OIDC tokens from this issuer
    #[arg(long, env = "MILLPOND_OIDC_ISSUER", value_name = "URL", requires = "oidc_audience")]
    oidc_issuer: Option<String>,

    /// Audience that OIDC tokens must have
    #[arg(long, env = "MILLPOND_OIDC_AUDIENCE", value_name = "AUDIENCE", requires = "oidc_issuer")]
    oidc_audience: Option<String>,

    /// URL or file of the issuer's signing keys [default: from the issuer's discovery document]
    #[arg(long, env = "MILLPOND_OIDC_JWKS", value_name = "URL|FILE", requires = "oidc_issuer")]
    oidc_jwks: Option<String>,

    /// Environment that a token may use; {CLAIM} is replaced by the claim's value [default: the default environment]
    #[arg(long, env = "MILLPOND_OIDC_ENVIRONMENT", value_name = "NAME", requires = "oidc_issuer")]
    oidc_environment: Option<String>,

    /// Scope to grant to tokens; can be repeated [default: events:publish and events:write]
    #[arg(
        long,
        env = "MILLPOND_OIDC_SCOPE",
        value_delimiter = ',',
        value_name = "SCOPE",
        requires = "oidc_issuer"
    )]
    oidc_scope: Vec<String>,

    /// Grant only those scopes that this claim also lists
    #[arg(long, env = "MILLPOND_OIDC_SCOPE_CLAIM", value_name = "CLAIM", requires = "oidc_issuer")]
    oidc_scope_claim: Option<String>,

    /// Claim that tokens must have; repeat a claim to allow several values; write a comma in a value as \,
    #[arg(long, env = "MILLPOND_OIDC_REQUIRE", value_name = "CLAIM=VALUE", requires = "oidc_issuer")]
    oidc_require: Vec<String>,
}

impl AccessArguments {
    pub(crate) fn settings(self, default_environment: &str) -> RawAccess {
        RawAccess {
            admin_key: std::env::var_os(ADMIN_KEY).map(|key| Secret(key.to_string_lossy().into_owned())),
            admin_key_file: self.admin_key_file,
            oidc: self.oidc_issuer.zip(self.oidc_audience).map(|(issuer, audience)| RawOidc {
                issuer,
                audience,
                jwks: self.oidc_jwks,
                environment: self.oidc_environment.unwrap_or_else(|| default_environment.to_owned()),
                scopes: self.oidc_scope,
                scope_claim: self.oidc_scope_claim,
                required_claims: self.oidc_require,
            }),
            tls: self.tls_cert.zip(self.tls_key).map(|(certificate, key)| TlsFiles { certificate, key }),
            ca_file: self.ca_file,
        }
    }
}
