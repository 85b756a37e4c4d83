//! Parses `--route`, which sets the URL path of one function.

use super::app;
use super::vercel_json::Function;
use crate::exit::{Failure, Outcome};

/// The URL path for a key of `functions`.
#[derive(Clone, Debug)]
pub(super) struct RouteOverride {
    /// `KEY` or `SERVICE~KEY`.
    name: String,
    path: String,
}

/// Parses `[SERVICE~]KEY=PATH`. A key can contain `=`, as in SvelteKit's `[id=integer]`.
pub(super) fn parse(text: &str) -> Result<RouteOverride, String> {
    match text.split_once("=/") {
        Some((name, path)) if !name.is_empty() => {
            Ok(RouteOverride { name: name.to_owned(), path: app::path(&format!("/{path}"))? })
        }
        _ => Err(format!("{text} is not a route, expected KEY=/PATH, such as api/orders.ts=/queue/orders")),
    }
}

/// Checks that each override names a function that has triggers, and that no function has two.
pub(super) fn check(routes: &[RouteOverride], functions: &[Function]) -> Outcome<()> {
    let names: Vec<String> = functions.iter().map(Function::name).collect();
    for (index, RouteOverride { name, path }) in routes.iter().enumerate() {
        if !names.contains(name) {
            let advice = match names.is_empty() {
                true => "remove it; for Python subscribers, use --subscriber-path".to_owned(),
                false => format!("use one of {}", names.join(", ")),
            };
            let why = format!("{name} is not a function with a queue trigger");
            return Err(Failure::usage("cannot use --route", why).advise(advice));
        }
        if let Some(earlier) = routes.iter().take(index).find(|other| other.name == *name) {
            let why = format!("{name} has two routes, {} and {path}", earlier.path);
            return Err(Failure::usage("cannot use --route", why).advise("pass only one of them"));
        }
    }
    Ok(())
}

/// Returns the path that was given for a function.
pub(super) fn path_of<'a>(routes: &'a [RouteOverride], function: &Function) -> Option<&'a str> {
    let name = function.name();
    routes.iter().find(|route| route.name == name).map(|route| route.path.as_str())
}
