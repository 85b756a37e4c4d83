//! Protection against DNS rebinding and cross-site requests. A server without access keys must
//! refuse anything that a web page in the operator's browser can send.
//!
//! - `Host` must be allowed, or a page could resolve its own name to this address and read responses.
//!   Loopback names may have any port, so that port forwarding works. A page has no key, so a server
//!   that requires one checks `Host` only if it was given a list, and never for a health check.
//!   An HTTP/1.0 request may omit it, as load balancers' health checks do. Browsers always send it.
//! - `Origin`, if present, must match the host.
//! - `Sec-Fetch-Site` must not be `cross-site`.
//!
//! In addition, `extract` requires a JSON content type for every verb except `send`.

use std::net::{IpAddr, SocketAddr};

use axum::http::Version;
use axum::http::header::{HOST, ORIGIN};
use axum::http::request::Parts;
use millpond_api::ErrorCode;

use crate::error::ApiError;

/// The host names that the server accepts.
#[derive(Clone, Debug)]
pub struct AllowedHosts {
    listen: IpAddr,
    further: Vec<String>,
}

impl AllowedHosts {
    /// Allows the listen address, loopback names and the lower-case names in `further`. A name with a port
    /// matches only that port; one without matches any.
    pub fn new(listen: SocketAddr, further: Vec<String>) -> Self {
        Self { listen: listen.ip(), further }
    }

    /// Returns whether any names were configured.
    pub(crate) fn is_restricted(&self) -> bool {
        !self.further.is_empty()
    }

    /// Returns whether `host` or `host:port` is allowed.
    fn allows(&self, host: &str) -> bool {
        let Some((name, port)) = split_port(host) else { return false };
        if port.is_some_and(|port| port.parse::<u16>().is_err()) {
            return false;
        }
        let bare = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
        let is_ours = match bare.parse::<IpAddr>() {
            Ok(address) => address.is_loopback() || address == self.listen,
            Err(_) => name.eq_ignore_ascii_case("localhost"),
        };
        let named = |known: &String| known.eq_ignore_ascii_case(host) || known.eq_ignore_ascii_case(name);
        is_ours || self.further.iter().any(named)
    }
}

/// Splits `host:port` or `[v6]:port`. Returns `None` if the brackets do not match.
fn split_port(host: &str) -> Option<(&str, Option<&str>)> {
    if let Some(rest) = host.strip_prefix('[') {
        let end = rest.find(']')? + 2;
        let (name, port) = host.split_at_checked(end)?;
        return match port.strip_prefix(':') {
            Some(port) => Some((name, Some(port))),
            None => port.is_empty().then_some((name, None)),
        };
    }
    match host.split_once(':') {
        Some((name, port)) => Some((name, Some(port))),
        None => Some((host, None)),
    }
}

/// Checks the host and origin. With `hosts` as `None`, any host is allowed.
pub(crate) fn check(hosts: Option<&AllowedHosts>, parts: &Parts) -> Result<(), ApiError> {
    let Parts { uri, headers, version, .. } = parts;
    // The host in an absolute request URI takes precedence over the header.
    let authority = uri.authority().map(|authority| authority.as_str());
    let mut named = headers.get_all(HOST).iter();
    let header = named.next().and_then(|value| value.to_str().ok());
    let host = authority.or(header).unwrap_or_default();
    let is_omitted = *version == Version::HTTP_10 && authority.is_none() && !headers.contains_key(HOST);
    if named.next().is_some() || hosts.is_some_and(|hosts| !is_omitted && !hosts.allows(host)) {
        let detail = format!("host {host:?} is not allowed; add it with --allow-host");
        return Err(ApiError::new(ErrorCode::HostNotAllowed, detail));
    }
    let cross_origin = |detail: String| Err(ApiError::new(ErrorCode::CrossOrigin, detail));
    for origin in headers.get_all(ORIGIN) {
        let text = origin.to_str().unwrap_or_default();
        let own = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"));
        if !own.is_some_and(|own| own.eq_ignore_ascii_case(host)) {
            return cross_origin(format!("origin {text:?} does not match host {host:?}"));
        }
    }
    if headers.get_all("sec-fetch-site").iter().any(|site| site.as_bytes() == b"cross-site") {
        return cross_origin("sec-fetch-site is cross-site".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_listen_address_loopback_names_and_configured_hosts_are_allowed() {
        let further = vec!["queue.example.com".to_owned(), "proxy:8443".to_owned()];
        let hosts = AllowedHosts::new(SocketAddr::from(([127, 0, 0, 1], 8400)), further);
        for host in [
            "127.0.0.1:8400",
            "127.0.0.1",
            "localhost",
            "LOCALHOST:9000",
            "[::1]",
            "[::1]:8400",
            "queue.example.com",
            "Queue.Example.com:80",
            "proxy:8443",
        ] {
            assert!(hosts.allows(host), "{host}");
        }
        for host in [
            "",
            ":8400",
            "localhost.",
            "localhost:x",
            "localhost:",
            "localhost:8400:1",
            "localhost.example.com",
            "evil.example.com:8400",
            "10.0.0.1:8400",
            "0.0.0.0:8400",
            "[::1",
            "[::1]8400",
            "proxy",
            "proxy:8444",
            "user@localhost",
        ] {
            assert!(!hosts.allows(host), "{host}");
        }
    }

    #[test]
    fn the_origin_must_match_the_host() {
        let hosts = AllowedHosts::new(SocketAddr::from(([127, 0, 0, 1], 8400)), Vec::new());
        let check = |name: &'static str, value: &'static str| {
            let request = axum::http::Request::get("/").header(HOST, "localhost:8400").header(name, value);
            let (parts, ()) = request.body(()).expect("a request").into_parts();
            check(Some(&hosts), &parts).map_err(|error| error.code())
        };
        assert_eq!(check("origin", "http://localhost:8400"), Ok(()));
        assert_eq!(check("sec-fetch-site", "same-origin"), Ok(()));
        assert_eq!(check("sec-fetch-site", "none"), Ok(()));
        for origin in ["null", "http://localhost:3000", "http://127.0.0.1:8400", "http://evil.example", ""] {
            assert_eq!(check("origin", origin), Err(ErrorCode::CrossOrigin), "{origin}");
        }
        assert_eq!(check("sec-fetch-site", "cross-site"), Err(ErrorCode::CrossOrigin));
    }
}
