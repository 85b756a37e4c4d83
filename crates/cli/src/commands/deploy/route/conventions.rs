//! The file routing rules of Next.js, SvelteKit, Nitro and Vercel's `api/` directory.

use super::UrlStyle;

const SCRIPT_EXTENSIONS: [&str; 8] = ["ts", "mts", "cts", "js", "mjs", "cjs", "tsx", "jsx"];
/// The other languages of Vercel's functions.
const RUNTIME_EXTENSIONS: [&str; 6] = ["py", "go", "rb", "rs", "php", "sh"];
/// Nitro's file name suffixes that restrict a handler to a method or an environment.
const METHODS: [&str; 9] = ["connect", "delete", "get", "head", "options", "patch", "post", "put", "trace"];
const ENVIRONMENTS: [&str; 3] = ["dev", "prod", "prerender"];

/// The segments of a URL path, before percent-encoding.
pub(super) type Segments = Vec<String>;
/// A route, or why the file cannot receive a push.
type Routed = Result<Segments, String>;

/// A file's path from the root of its app.
#[derive(Debug)]
pub(super) struct File<'a> {
    directories: &'a [&'a str],
    name: &'a str,
    stem: &'a str,
    extension: &'a str,
}

impl<'a> File<'a> {
    pub(super) fn of(segments: &'a [&'a str]) -> Self {
        let (name, directories) = segments.split_last().map_or(("", segments), |(name, rest)| (*name, rest));
        let (stem, extension) = name.rsplit_once('.').unwrap_or((name, ""));
        Self { directories, name, stem, extension }
    }

    fn is_script(&self) -> bool {
        SCRIPT_EXTENSIONS.contains(&self.extension)
    }
}

/// Returns the route of a file that is in a framework's layout.
pub(super) fn framework(file: &File, is_nitro: bool) -> Option<Routed> {
    if !file.is_script() {
        return None;
    }
    // With `pageExtensions`, a Next.js handler can be named like `route.api.ts`.
    let is_handler = file.stem.split('.').next() == Some("route");
    match file.directories.strip_prefix(&["src"]).unwrap_or(file.directories) {
        ["app", rest @ ..] if is_handler => Some(next_app(rest)),
        ["pages", rest @ ..] => Some(Ok(with_stem(rest.iter().copied(), file.stem))),
        ["routes", rest @ ..] if file.stem == "+server" => Some(Ok(sveltekit(rest))),
        ["server", "routes", rest @ ..] => Some(nitro(rest, file.stem)),
        ["server", rest @ ..] if rest.first() == Some(&"api") => Some(nitro(rest, file.stem)),
        ["routes", rest @ ..] if is_nitro => Some(nitro(rest, file.stem)),
        all @ ["api", ..] if is_nitro => Some(nitro(all, file.stem)),
        _ => None,
    }
}

fn next_app(directories: &[&str]) -> Routed {
    if let Some(private) = directories.iter().find(|name| name.starts_with('_')) {
        return Err(format!("Next.js does not serve the private folder {private}"));
    }
    let visible = directories.iter().filter(|name| !is_group(name) && !name.starts_with('@'));
    Ok(visible.map(|name| name.replace("%5F", "_")).collect())
}

fn sveltekit(directories: &[&str]) -> Segments {
    let is_optional = |name: &str| name.starts_with("[[") && name.ends_with("]]");
    let visible = directories.iter().filter(|name| !is_group(name) && !is_optional(name));
    visible.map(|name| unescape(name)).collect()
}

/// Decodes SvelteKit's `[x+2e]` and `[u+00e9]` escapes.
fn unescape(name: &str) -> String {
    let decode = |part: &str| {
        let (code, rest) = part.strip_prefix("x+").or_else(|| part.strip_prefix("u+"))?.split_once(']')?;
        let character = char::from_u32(u32::from_str_radix(code, 16).ok()?)?;
        Some(format!("{character}{rest}"))
    };
    let mut parts = name.split('[');
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| text + &decode(part).unwrap_or_else(|| format!("[{part}")))
}

fn nitro(directories: &[&str], stem: &str) -> Routed {
    let (stem, _) = split_suffix(stem, &ENVIRONMENTS);
    match split_suffix(stem, &METHODS) {
        (stem, None | Some("post")) => {
            Ok(with_stem(directories.iter().copied().filter(|name| !is_group(name)), stem))
        }
        (_, Some(method)) => Err(format!("it handles only {}, and pushes use POST", method.to_uppercase())),
    }
}

fn split_suffix<'a>(stem: &'a str, suffixes: &[&str]) -> (&'a str, Option<&'a str>) {
    let split = stem.rsplit_once('.').filter(|(_, suffix)| suffixes.contains(suffix));
    split.map_or((stem, None), |(rest, suffix)| (rest, Some(suffix)))
}

/// Returns the route of a file in Vercel's `api/` directory. Vercel also serves the longer forms that [`guess`]
/// returns, such as `/api/c/index.go`, unless a URL setting redirects them.
pub(super) fn vercel_function(file: &File, style: UrlStyle) -> Option<Routed> {
    let is_code = file.is_script() || RUNTIME_EXTENSIONS.contains(&file.extension);
    if file.directories.first() != Some(&"api") || !is_code {
        return None;
    }
    let mut segments = match style.clean_urls || style.trailing_slash {
        true => with_stem(file.directories.iter().copied(), file.stem),
        false => guess(file),
    };
    segments.extend(style.trailing_slash.then(String::new));
    Some(Ok(segments))
}

/// Returns the path that `@vercel/queue` assumes in development, which applies to any file.
pub(super) fn guess(file: &File) -> Segments {
    let directories = match file.directories {
        ["src", "app" | "pages" | "server" | "routes", rest @ ..]
        | ["app" | "pages" | "server", rest @ ..] => rest,
        all => all,
    };
    if file.is_script() && !file.directories.is_empty() && matches!(file.stem, "route" | "+server") {
        return directories.iter().filter(|name| !is_group(name)).map(|&name| name.to_owned()).collect();
    }
    let last = if file.is_script() || file.extension == "py" { file.stem } else { file.name };
    directories.iter().copied().chain([last]).map(str::to_owned).collect()
}

/// Appends a file's stem to its directories, unless it is their index.
fn with_stem<'a>(directories: impl Iterator<Item = &'a str>, stem: &'a str) -> Segments {
    directories.chain((stem != "index").then_some(stem)).map(str::to_owned).collect()
}

fn is_group(name: &str) -> bool {
    name.starts_with('(') && name.ends_with(')')
}
