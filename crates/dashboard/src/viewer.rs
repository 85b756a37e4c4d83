//! How a browser sees the dashboard: under which path, and in which time zone.

use axum::http::HeaderMap;
use serde::Serialize;

use crate::api::with_query;
use crate::error::{Error, Result};
use crate::resource::id;
use crate::session::cookie_value;
use crate::zone::Zone;

const PREFIX_BYTES_MAX: usize = 200;

#[derive(Clone, Default, Serialize)]
pub(crate) struct Viewer {
    /// The path that a proxy has removed from the request, such as `/queues`, or empty.
    pub(crate) prefix: String,
    pub(crate) zone: Zone,
}

impl Viewer {
    /// Any client can send `X-Forwarded-Prefix`. It changes only that client's response, which is never cached.
    pub(crate) fn of(headers: &HeaderMap) -> Result<Self> {
        let sent = headers
            .get("x-forwarded-prefix")
            .map(|value| String::from_utf8_lossy(value.as_bytes()))
            .unwrap_or_default();
        let prefix = sent.strip_suffix('/').unwrap_or(&sent);
        let mut segments = prefix.split('/');
        if prefix.len() > PREFIX_BYTES_MAX
            || segments.next() != Some("")
            || segments.any(|own| id("", own).is_err())
        {
            let expected =
                format!("a path such as /queues, of up to {PREFIX_BYTES_MAX} letters, digits, _, ., ~ and -");
            return Err(Error::invalid(format!("X-Forwarded-Prefix is {sent:?}, expected {expected}")));
        }
        Ok(Self {
            prefix: prefix.to_owned(),
            zone: Zone::named(cookie_value(headers, "millpond_zone").unwrap_or_default()),
        })
    }

    /// Returns the path of a page.
    pub(crate) fn path(&self, page: &str) -> String {
        page_url(&self.prefix, page, "")
    }

    /// Returns `target` if it is a page of the dashboard, so that a redirect cannot leave it.
    pub(crate) fn local<'a>(&self, target: &'a str) -> Option<&'a str> {
        let path = target.strip_prefix(&self.prefix)?;
        let is_page = path == "/" || path.starts_with("/?") || path.starts_with("/ui/");
        let is_plain = path.bytes().all(|byte| byte.is_ascii_graphic() && !b"\\#".contains(&byte));
        (is_page && is_plain).then_some(target)
    }
}

pub(crate) fn page_url(prefix: &str, page: &str, environment: &str) -> String {
    let path = if page.is_empty() { format!("{prefix}/") } else { format!("{prefix}/ui/{page}") };
    with_query(&path, &[("env", environment)])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn under(prefix: &str) -> Result<Viewer> {
        let mut headers = HeaderMap::new();
        headers.insert("x-forwarded-prefix", prefix.parse().expect("a header value"));
        Viewer::of(&headers)
    }

    #[test]
    fn a_prefix_is_a_plain_path_on_the_same_host() {
        for (prefix, path) in [("", "/ui/jobs"), ("/", "/ui/jobs"), ("/a/b-c/", "/a/b-c/ui/jobs")] {
            assert_eq!(under(prefix).expect("it is valid").path("jobs"), path);
        }
        for prefix in
            ["a", "//other.test", "/\\other.test", "/a/..", "/a; Domain=b", "/a?b", "https://other.test"]
        {
            assert!(under(prefix).is_err(), "{prefix}");
        }
    }

    #[test]
    fn redirects_stay_in_the_dashboard() {
        let (root, nested) = (Viewer::default(), under("/q").expect("it is valid"));
        for target in ["/", "/?env=a/b/c", "/ui/queues/mail?state=dead"] {
            assert_eq!((root.local(target), nested.local(target)), (Some(target), None));
            assert!(nested.local(&format!("/q{target}")).is_some());
        }
        for target in ["", "//other.test", "/\\other.test", "https://other.test/ui/", "/ui/\r\nx", "/v1/keys"]
        {
            assert_eq!(root.local(target), None, "{target}");
        }
    }
}
