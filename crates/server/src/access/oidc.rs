//! OIDC bearer tokens: verifies a JWT from one issuer and maps its claims to an environment and scopes.
//!
//! Only asymmetric algorithms are accepted, so a public key can never be used as an HMAC secret. Times are checked
//! against the engine's clock. Clients reuse one token for many requests, so verified tokens are cached briefly.

use std::sync::Arc;
use std::time::Duration;

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Algorithm, Validation};
use millpond_api::access::{Parent, Scope};
use millpond_api::name::{EnvironmentName, check_id};
use millpond_runtime::Engine;
use quick_cache::sync::Cache;
use serde_json::{Map, Value};

use super::jwks::{Jwks, KeySource};
use super::{Caller, Kind, SecretHash, hash, invalid};
use crate::error::ApiError;
use crate::http::tls::Trust;

/// The allowance for clock skew between the issuer and this server.
const LEEWAY_MS: i64 = 60_000;
/// How long a verified token is accepted without checking its signing key again.
const VERIFIED_FOR: Duration = Duration::from_secs(60);
const VERIFIED_TOKENS_MAX: usize = 10_000;

type Claims = Map<String, Value>;

/// The OIDC issuer to trust, and the access that its tokens grant.
#[derive(Clone, Debug)]
pub struct OidcSettings {
    /// The required `iss`.
    pub issuer: String,
    /// The required `aud`.
    pub audience: String,
    /// The URL or file of the issuer's JWKS. `None` uses the issuer's discovery document.
    pub jwks: Option<String>,
    /// An environment name in which each `{claim}` is replaced by that claim's value.
    pub environment: String,
    /// The scopes to grant.
    pub scopes: Vec<Scope>,
    /// A claim that lists scopes. If set, a token gets only those of `scopes` that it lists.
    pub scope_claim: Option<String>,
    /// Required claims. A name that appears several times may have any of its values.
    pub required_claims: Vec<(String, String)>,
    /// The certificate authorities for fetching the keys.
    pub trust: Trust,
}

impl OidcSettings {
    /// Checks the settings. The error names the flag, its value and what is expected.
    pub(crate) fn check(&self) -> Result<(), String> {
        if fill(&self.environment, |_| Some("x")).is_err() {
            let expected = "a name such as orgs/acme/projects/{project}/envs/{environment}";
            return Err(format!("oidc-environment is {:?}, expected {expected}", self.environment));
        }
        KeySource::of(self).check()
    }

    /// Returns the environment, if it does not depend on any claim.
    #[must_use]
    pub fn fixed_environment(&self) -> Option<EnvironmentName> {
        fill(&self.environment, |_| None).ok()
    }
}

pub(super) struct Oidc {
    settings: OidcSettings,
    jwks: Arc<Jwks>,
    verified: Cache<SecretHash, (Duration, Arc<Caller>)>,
}

impl Oidc {
    pub(super) fn new(settings: OidcSettings) -> Self {
        let jwks = Arc::new(Jwks::new(KeySource::of(&settings), &settings.trust));
        Self { settings, jwks, verified: Cache::new(VERIFIED_TOKENS_MAX) }
    }

    /// The caller checks the expiry of the result, which may come from the cache.
    pub(super) async fn verify(&self, token: &str, engine: &Engine) -> Result<Arc<Caller>, ApiError> {
        let (hash, now) = (hash(token), engine.monotonic());
        if let Some((_, caller)) = self.verified.get(&hash).filter(|(until, _)| now < *until) {
            return Ok(caller);
        }
        let claims = self.signed_claims(token).await?;
        let caller = Arc::new(self.caller_of(&claims, engine.now().as_millis()).map_err(refused)?);
        self.verified.insert(hash, (now + VERIFIED_FOR, Arc::clone(&caller)));
        Ok(caller)
    }

    async fn signed_claims(&self, token: &str) -> Result<Claims, ApiError> {
        let header = jsonwebtoken::decode_header(token).map_err(|_| refused("it is not a signed JWT"))?;
        if matches!(header.alg, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512) {
            return Err(refused("it is not signed with a public-key algorithm"));
        }
        let mut validation = Validation::new(header.alg);
        validation.validate_exp = false;
        validation.set_issuer(&[&self.settings.issuer]);
        validation.set_audience(&[&self.settings.audience]);
        validation.set_required_spec_claims(&["aud", "exp", "iss"]);
        let mut reason = "the issuer has not published its signing key".to_owned();
        for key in self.jwks.keys_for(header.kid.as_deref()).await? {
            reason = match jsonwebtoken::decode::<Claims>(token, &key, &validation)
                .map_err(|error| error.into_kind())
            {
                Ok(data) => return Ok(data.claims),
                Err(ErrorKind::InvalidIssuer) => {
                    return Err(refused("its iss claim is not the configured issuer"));
                }
                Err(ErrorKind::InvalidAudience) => {
                    return Err(refused("its aud claim is not the configured audience"));
                }
                Err(ErrorKind::MissingRequiredClaim(name)) => {
                    return Err(refused(format!("it has no {name} claim")));
                }
                Err(_) => "its signature is invalid".to_owned(),
            };
        }
        Err(refused(reason))
    }

    fn caller_of(&self, claims: &Claims, now_ms: i64) -> Result<Caller, String> {
        let settings = &self.settings;
        let text = |name: &str| claims.get(name)?.as_str();
        let millis = |name: &str| {
            let seconds = claims
                .get(name)
                .map(|value| value.as_f64().ok_or(format!("its {name} claim is not a number")));
            seconds.transpose().map(|seconds| seconds.map(|seconds| (seconds * 1_000.0) as i64))
        };
        if millis("nbf")?.is_some_and(|at| at > now_ms.saturating_add(LEEWAY_MS)) {
            return Err("it is not valid yet".to_owned());
        }
        for (name, _) in &settings.required_claims {
            if !settings.required_claims.iter().any(|(own, value)| own == name && text(name) == Some(value)) {
                return Err(format!("its {name} claim does not have a required value"));
            }
        }
        let mut scopes = settings.scopes.clone();
        if let Some(name) = &settings.scope_claim {
            let listed =
                claims.get(name).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
            let listed: Vec<_> = listed.chain(text(name).unwrap_or_default().split(' ')).collect();
            scopes.retain(|scope| listed.contains(&scope.name()));
        }
        let parent = Parent::from(&fill(&settings.environment, text)?);
        let mut caller =
            Caller::new(Kind::Key, format!("oidc:{}", text("sub").unwrap_or_default()), parent, scopes);
        caller.expires_at_ms = Some(millis("exp")?.ok_or("it has no exp claim")?.saturating_add(LEEWAY_MS));
        Ok(caller)
    }
}

/// Replaces each `{claim}`. Values must be valid IDs as they are: normalizing could map two tenants to one name.
fn fill<'a>(template: &str, claim: impl Fn(&str) -> Option<&'a str>) -> Result<EnvironmentName, String> {
    let mut parts = template.split('{');
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (claim_name, rest) = part.split_once('}').ok_or("a { is not closed")?;
        let value = claim(claim_name).ok_or_else(|| format!("it has no {claim_name} claim"))?;
        check_id(value)
            .map_err(|fault| format!("its {claim_name} claim is {value:?}, expected {}", fault.expected))?;
        name.extend([value, rest]);
    }
    EnvironmentName::parse("environment", &name).map_err(|error| error.to_string())
}

fn refused(reason: impl std::fmt::Display) -> ApiError {
    invalid(format!("the OIDC token was refused: {reason}"))
}
