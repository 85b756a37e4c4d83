//! The cookie that holds the user's key, and the checks that keep other sites from using it.
//!
//! The cookie is `SameSite=Lax`, so that a link from a chat or an alert opens signed in. That is safe because a
//! `GET` changes nothing, and a `POST` must prove its origin whether or not the server has keys.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::header::{COOKIE, HOST, ORIGIN};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::error::{Error, Result};
use crate::viewer::Viewer;
use crate::visit::Parameters;

/// The longest key whose cookie fits in the 4,096 bytes that browsers store.
const KEY_BYTES_MAX: usize = 3_000;
const FORM_TIMEOUT: Duration = Duration::from_secs(30);

fn header(headers: &HeaderMap, name: impl axum::http::header::AsHeaderName) -> Option<&str> {
    headers.get(name).map(|value| value.to_str().unwrap_or_default())
}

/// Browsers share cookies between the ports of a host, so the name includes the port.
fn cookie_name(headers: &HeaderMap) -> String {
    let port = header(headers, HOST).and_then(|host| host.rsplit_once(':')?.1.parse::<u16>().ok());
    port.map_or_else(|| "millpond_key".to_owned(), |port| format!("millpond_key_{port}"))
}

pub(crate) fn cookie_value<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let mut cookies =
        headers.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    cookies.find_map(|cookie| str::from_utf8(cookie).ok()?.trim().strip_prefix(name)?.strip_prefix('='))
}

/// Returns the key that the user signed in with.
pub(crate) fn key(headers: &HeaderMap) -> Option<String> {
    String::from_utf8(URL_SAFE_NO_PAD.decode(cookie_value(headers, &cookie_name(headers))?).ok()?).ok()
}

/// Returns the `Set-Cookie` value that stores `key` until the browser closes, or with `None` removes it.
pub(crate) fn cookie(headers: &HeaderMap, key: Option<&str>) -> Result<HeaderValue> {
    if let Some(length) = key.map(str::len).filter(|length| *length > KEY_BYTES_MAX) {
        return Err(Error::invalid(format!("key has {length} bytes, expected at most {KEY_BYTES_MAX}")));
    }
    // Other applications behind the same proxy must not receive the key.
    let path = Viewer::of(headers)?.path("");
    // `Origin` has the scheme that the browser uses, also behind a proxy that terminates TLS.
    let is_https = header(headers, ORIGIN).is_some_and(|origin| origin.starts_with("https://"));
    HeaderValue::try_from(format!(
        "{}={}; Path={path}; HttpOnly; SameSite=Lax{}{}",
        cookie_name(headers),
        URL_SAFE_NO_PAD.encode(key.unwrap_or_default()),
        if is_https { "; Secure" } else { "" },
        if key.is_none() { "; Max-Age=0" } else { "" },
    ))
    .map_err(Error::internal)
}

/// Refuses a request unless the browser states that it comes from one of the dashboard's own pages.
pub(crate) fn check_same_origin(headers: &HeaderMap) -> Result<()> {
    // Browsers send `Sec-Fetch-Site` only to HTTPS and loopback addresses.
    let is_own = match (header(headers, "sec-fetch-site"), header(headers, ORIGIN), header(headers, HOST)) {
        (Some(site), ..) => site == "same-origin",
        (None, Some(origin), Some(host)) => {
            origin.split_once("://").is_some_and(|(_, authority)| authority.eq_ignore_ascii_case(host))
        }
        _ => false,
    };
    let detail = "this form was not submitted from the dashboard, so nothing was changed";
    if is_own { Ok(()) } else { Err(Error::new(StatusCode::FORBIDDEN, detail)) }
}

pub(crate) async fn read_form(body: Body, bytes_max: usize) -> Result<Parameters> {
    match tokio::time::timeout(FORM_TIMEOUT, to_bytes(body, bytes_max)).await {
        Ok(Ok(bytes)) => Ok(Parameters::parse(&bytes)),
        Ok(Err(_)) => {
            let detail = format!("the form is incomplete or larger than {bytes_max} bytes");
            Err(Error::new(StatusCode::PAYLOAD_TOO_LARGE, detail))
        }
        Err(_) => Err(Error::new(StatusCode::REQUEST_TIMEOUT, "the form did not arrive in time")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        let pair = |(name, value): &(&str, &str)| {
            (name.parse().expect("a header name"), value.parse().expect("a header value"))
        };
        pairs.iter().chain(&[("host", "queue.test:8400")]).map(pair).collect()
    }

    #[test]
    fn a_post_must_prove_its_origin() {
        let passes = |pairs: &[_]| check_same_origin(&headers(pairs)).is_ok();
        assert!(passes(&[("sec-fetch-site", "same-origin")]));
        assert!(passes(&[("origin", "http://queue.test:8400")]));
        assert!(!passes(&[]));
        for site in ["same-site", "cross-site", "none", ""] {
            assert!(!passes(&[("sec-fetch-site", site), ("origin", "http://queue.test:8400")]), "{site}");
        }
        for origin in ["null", "http://queue.test", "http://queue.test:84000", "http://other.test:8400"] {
            assert!(!passes(&[("origin", origin)]), "{origin}");
        }
    }

    #[test]
    fn the_cookie_holds_any_key_and_is_secure_on_https() {
        let set = |origin| {
            let value = cookie(&headers(&[("origin", origin)]), Some("a;b\"c")).expect("the key is short");
            value.to_str().expect("ASCII").to_owned()
        };
        assert!(set("https://queue.test:8400").ends_with("; HttpOnly; SameSite=Lax; Secure"));
        let plain = set("http://queue.test:8400");
        assert!(plain.ends_with("; HttpOnly; SameSite=Lax"));
        let sent = format!("millpond_key_1=eA; {}", plain.split(';').next().expect("a pair"));
        assert_eq!(key(&headers(&[("cookie", &sent)])).as_deref(), Some("a;b\"c"));
        assert!(cookie(&headers(&[]), Some(&"k".repeat(KEY_BYTES_MAX + 1))).is_err());
    }
}
