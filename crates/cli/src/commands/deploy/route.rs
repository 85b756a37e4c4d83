//! Maps a function's source file to its URL path, by the file routing of its framework.

mod conventions;

use std::path::Path;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use self::conventions::{File, Segments};
use super::files::{WORKSPACES, has_manifest, is_app};
use super::package::{ToolConfig, depends_on};

/// Settings that move routes, by the tool whose configuration program has them.
const URL_SETTINGS: [(&str, &[&str]); 5] = [
    ("next", &["basePath", "trailingSlash"]),
    ("nuxt", &["baseURL", "apiBaseURL"]),
    ("nitro", &["baseURL", "apiBaseURL"]),
    ("svelte", &["base"]),
    ("astro", &["base", "trailingSlash"]),
];
/// Characters that are percent-encoded in a path segment.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~')
    .remove(b'!')
    .remove(b'$')
    .remove(b'&')
    .remove(b'\'')
    .remove(b'(')
    .remove(b')')
    .remove(b'*')
    .remove(b'+')
    .remove(b',')
    .remove(b';')
    .remove(b'=')
    .remove(b':')
    .remove(b'@');

/// The settings in `vercel.json` that change the URLs of the functions in `api/`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct UrlStyle {
    pub(super) clean_urls: bool,
    pub(super) trailing_slash: bool,
}

/// The directories whose contents frameworks turn into routes.
const ROUTERS: [&str; 5] = ["api", "app", "pages", "routes", "server"];

/// A derived route.
#[derive(Debug)]
pub(super) struct Route {
    /// The percent-encoded path, with a leading slash.
    pub(super) path: String,
    /// Whether the file is in a known layout. Otherwise the path is a guess.
    pub(super) is_conventional: bool,
    /// A setting of the app that may change the path, as `SETTING in FILE`.
    pub(super) unevaluated: Option<String>,
}

impl Route {
    /// Returns whether the path contains a parameter's placeholder, such as `[id]`.
    pub(super) fn is_dynamic(&self) -> bool {
        self.path.contains("%5B") && self.path.contains("%5D")
    }
}

/// Returns the route of a file in `directory`, or why the file cannot receive a push.
pub(super) fn derive(directory: &Path, file: &str, style: UrlStyle) -> Result<Route, String> {
    let segments: Vec<&str> = file.split('/').filter(|segment| !segment.is_empty()).collect();
    let root = |depth: usize| directory.join(segments[..depth].join("/"));
    // Inside a router's directory, a name such as apps or services is part of a route.
    let is_in_router = |depth: usize| segments[..depth - 1].iter().any(|name| ROUTERS.contains(name));
    let is_root = |depth| if is_in_router(depth) { has_manifest(&root(depth)) } else { is_app(&root(depth)) };
    // The innermost app wins. A directory that is not recognizably an app counts only for a framework's layout,
    // since any directory can have a subdirectory named api.
    let apps = (1..segments.len()).rev().filter(|&depth| is_root(depth)).chain([0]);
    let others = (1..segments.len()).filter(|&depth| !WORKSPACES.contains(&segments[depth - 1]));
    for (depth, is_app) in apps.map(|depth| (depth, true)).chain(others.map(|depth| (depth, false))) {
        let (root, file) = (root(depth), File::of(&segments[depth..]));
        let plain = || conventions::vercel_function(&file, style).filter(|_| is_app);
        if let Some(segments) = conventions::framework(&file, is_nitro(&root)).or_else(plain) {
            return Ok(Route {
                path: encode(&segments?),
                is_conventional: true,
                unevaluated: url_setting(&root),
            });
        }
    }
    let path = encode(&conventions::guess(&File::of(&segments)));
    Ok(Route { path, is_conventional: false, unevaluated: None })
}

fn is_nitro(root: &Path) -> bool {
    ToolConfig::read(root, "nitro").is_some() || depends_on(root, "nitro") || depends_on(root, "nitropack")
}

fn url_setting(root: &Path) -> Option<String> {
    URL_SETTINGS.iter().find_map(|(tool, settings)| {
        let config = ToolConfig::read(root, tool)?;
        let setting = settings.iter().find(|setting| config.mentions(setting))?;
        Some(format!("{setting} in {}", config.name))
    })
}

fn encode(segments: &Segments) -> String {
    let encoded: Vec<String> =
        segments.iter().map(|segment| utf8_percent_encode(segment, ESCAPED).to_string()).collect();
    format!("/{}", encoded.join("/"))
}

#[cfg(test)]
mod tests;
