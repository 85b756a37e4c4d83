//! Settings for authentication and TLS, and the reading of the files that they name.

use std::path::{Path, PathBuf};

use millpond_api::access::Scope;

use super::SettingsError;
use crate::access::OidcSettings;
use crate::http::tls::{TlsFiles, Trust};
use crate::text::read_text;

/// The length of an admin key, in characters.
const ADMIN_KEY_CHARS: std::ops::RangeInclusive<usize> = 16..=512;

/// A value that must not appear in logs or debug output.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl std::fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Secret")
    }
}

/// Unvalidated settings for authentication and TLS.
#[derive(Clone, Debug, Default)]
pub struct RawAccess {
    /// The admin key.
    pub admin_key: Option<Secret>,
    /// A file that holds the admin key.
    pub admin_key_file: Option<PathBuf>,
    /// The OIDC issuer to trust.
    pub oidc: Option<RawOidc>,
    /// The server's certificate and key.
    pub tls: Option<TlsFiles>,
    /// Additional certificate authorities for push targets, the mail server and the OIDC issuer.
    pub ca_file: Option<PathBuf>,
}

/// Unvalidated [`OidcSettings`].
#[derive(Clone, Debug, Default)]
pub struct RawOidc {
    /// See [`OidcSettings::issuer`].
    pub issuer: String,
    /// See [`OidcSettings::audience`].
    pub audience: String,
    /// See [`OidcSettings::jwks`].
    pub jwks: Option<String>,
    /// See [`OidcSettings::environment`].
    pub environment: String,
    /// The names of the scopes to grant. Empty grants `events:publish` and `events:write`.
    pub scopes: Vec<String>,
    /// See [`OidcSettings::scope_claim`].
    pub scope_claim: Option<String>,
    /// Required claims, each as `NAME=VALUE` or a comma-separated list of those.
    pub required_claims: Vec<String>,
}

/// Validated settings for authentication and TLS.
#[derive(Clone, Debug)]
pub struct Access {
    /// The key with every scope on the whole server.
    pub admin_key: Option<Secret>,
    /// The OIDC issuer to trust.
    pub oidc: Option<OidcSettings>,
    /// The server's certificate and key.
    pub tls: Option<TlsFiles>,
    /// The certificate authorities for outgoing connections.
    pub trust: Trust,
}

impl RawAccess {
    pub(super) fn resolve(self) -> Result<Access, SettingsError> {
        let resolve = || {
            let trust = self.ca_file.as_deref().map_or_else(|| Ok(Trust::default()), Trust::with_file)?;
            Ok(Access {
                admin_key: read_key(
                    ("MILLPOND_ADMIN_KEY", self.admin_key),
                    ("admin-key-file", self.admin_key_file.as_deref()),
                )?,
                oidc: self.oidc.map(|oidc| oidc.resolve(trust.clone())).transpose()?,
                tls: self.tls,
                trust,
            })
        };
        resolve().map_err(SettingsError::Access)
    }
}

impl RawOidc {
    fn resolve(self, trust: Trust) -> Result<OidcSettings, String> {
        for (flag, value) in [("oidc-issuer", &self.issuer), ("oidc-audience", &self.audience)] {
            if value.trim().is_empty() {
                return Err(format!("{flag} is empty, expected the value of the tokens' claim"));
            }
        }
        let scope = |name: &String| {
            let names = Scope::ALL.map(|(name, _)| name).join(", ");
            Scope::named(name).ok_or_else(|| format!("oidc-scope is {name:?}, expected one of {names}"))
        };
        let claim = |text: String| match text.split_once('=') {
            Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
            _ => Err(format!("oidc-require is {text:?}, expected CLAIM=VALUE")),
        };
        let scopes: Vec<_> = self.scopes.iter().map(scope).collect::<Result<_, _>>()?;
        let settings = OidcSettings {
            issuer: self.issuer,
            audience: self.audience,
            jwks: self.jwks,
            environment: self.environment,
            scopes: if scopes.is_empty() { vec![Scope::Publish, Scope::Write] } else { scopes },
            scope_claim: self.scope_claim,
            required_claims: self
                .required_claims
                .iter()
                .flat_map(|list| split_claims(list))
                .map(claim)
                .collect::<Result<_, _>>()?,
            trust,
        };
        settings.check().map(|()| settings)
    }
}

/// Splits a list of claims at its commas. A comma belongs to a value if it is escaped as `\,`, or if the text up to the
/// next comma has no `=`.
fn split_claims(list: &str) -> Vec<String> {
    let mut claims: Vec<String> = Vec::new();
    for part in list.split(',') {
        match claims.last_mut() {
            Some(last) if last.ends_with('\\') || !part.contains('=') => {
                *last = format!("{},{part}", last.strip_suffix('\\').unwrap_or(last));
            }
            _ => claims.push(part.to_owned()),
        }
    }
    claims
}

/// An empty key is an error rather than no key, so that a failed secret lookup cannot leave the server open.
pub(super) fn read_key(
    (variable, given): (&str, Option<Secret>),
    (flag, file): (&str, Option<&Path>),
) -> Result<Option<Secret>, String> {
    let (source, text) = match (given, file) {
        (None, None) => return Ok(None),
        (Some(_), Some(_)) => {
            return Err(format!("both {variable} and {flag} are set, expected one"));
        }
        (Some(Secret(text)), None) => (variable.to_owned(), text),
        (None, Some(path)) => {
            let source = format!("{flag} {}", path.display());
            let text = read_text(path).map_err(|error| format!("cannot read {source}: {error}"))?;
            (source, text)
        }
    };
    let key = text.trim();
    let (least, most) = ADMIN_KEY_CHARS.into_inner();
    let problem = match key.chars().count() {
        _ if !key.bytes().all(|byte| byte.is_ascii_graphic()) => {
            "contains whitespace or non-ASCII characters".to_owned()
        }
        _ if key.starts_with(['"', '\'']) || key.starts_with(&format!("{variable}=")) => {
            "starts with a quote or a variable name".to_owned()
        }
        length if !ADMIN_KEY_CHARS.contains(&length) => format!("has {length} characters"),
        _ => return Ok(Some(Secret(key.to_owned()))),
    };
    Err(format!(
        "{source} {problem}, expected one key of {least} to {most} printable ASCII characters; \
         generate one with `openssl rand -hex 32`"
    ))
}

#[cfg(test)]
mod tests {
    use super::split_claims;

    #[test]
    fn a_required_claim_can_contain_a_comma() {
        assert_eq!(split_claims("a=1,b=2"), ["a=1", "b=2"]);
        assert_eq!(split_claims("team=Acme, Inc.,b=2"), ["team=Acme, Inc.", "b=2"]);
        assert_eq!(split_claims(r"sub=CN=ci\,O=acme,b=2"), ["sub=CN=ci,O=acme", "b=2"]);
    }
}
