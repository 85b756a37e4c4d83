//! The HTTP API, the `--json` output and the SQL objects of each release since 0.2.0 have lost nothing.
//!
//! The first two are compared as schemas. The tests of the server and the CLI check real responses and output against
//! the current schemas.

use std::collections::BTreeSet;

use millpond_test_postgres::Cluster;
use serde_json::{Map, Value};

use crate::contents::compare;
use crate::corrections::corrected;
use crate::shape::{Direction, Shape, words};
use crate::{Release, repository};

#[track_caller]
fn assert_none(breaks: &[String]) {
    assert!(breaks.is_empty(), "these changes break programs:\n{}", breaks.join("\n"));
}

fn entries(object: &Value) -> &Map<String, Value> {
    object.as_object().unwrap()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}

/// The recorded routes and the current OpenAPI document.
struct Routes {
    released: Value,
    current: Value,
}

impl Routes {
    /// Returns the entry of one of the fixture's tables of repeated values.
    fn shared(&self, table: &str, index: &Value) -> &Value {
        &self.released[table][usize::try_from(index.as_u64().unwrap()).unwrap()]
    }

    fn resolve<'a>(&'a self, value: &'a Value) -> &'a Value {
        value["$ref"].as_str().map_or(value, |reference| self.current.pointer(&reference[1..]).unwrap())
    }

    fn schema(&self, old: &Value, new: &Value, direction: Direction, path: &str) -> Vec<String> {
        let new = Shape::of(new, &self.current["components"]["schemas"]);
        Shape::of(old, &self.released["schemas"]).breaks(&new, direction, path)
    }

    fn bodies(&self, old: &Value, new: &Value, direction: Direction, path: &str) -> Vec<String> {
        let compare = |(media_type, schema): (&String, _)| match new["content"].get(media_type) {
            Some(body) => self.schema(schema, &body["schema"], direction, path),
            None => vec![format!("{path}: {media_type} is gone")],
        };
        entries(&old["content"]).iter().flat_map(compare).collect()
    }

    fn request(&self, old: &Value, new: &Value) -> Vec<String> {
        let mut breaks = self.bodies(&old["body"], &new["requestBody"], Direction::Input, "request");
        if new["requestBody"]["required"] == true && old["body"]["required"] == false {
            breaks.push("a body became required".to_owned());
        }
        let scopes = items(&new["security"]).flat_map(|alternative| items(&alternative["bearer"]));
        let added = scopes.filter(|scope| !items(&old["scopes"]).any(|known| known == *scope));
        breaks.extend(added.map(|scope| format!("the scope {scope} became required")));

        let mut remaining = entries(&old["parameters"]).clone();
        for parameter in items(&new["parameters"]).filter(|parameter| parameter["in"] != "path") {
            let name = ["in", "name"].map(|field| parameter[field].as_str().unwrap()).join(" ");
            let known = remaining.remove(&name).map(|index| self.shared("parameters", &index));
            if parameter["required"] == true && known.is_none_or(|known| known["required"] == false) {
                breaks.push(format!("{name} became required"));
            }
            if let Some(known) = known {
                breaks.extend(self.schema(&known["schema"], &parameter["schema"], Direction::Input, &name));
            }
        }
        breaks.extend(remaining.keys().map(|name| format!("{name} is gone")));
        breaks
    }

    fn responses(&self, old: &Value, new: &Value) -> Vec<String> {
        let mut breaks = Vec::new();
        for (status, response) in entries(&old["responses"]) {
            let Some(now) = new["responses"].get(status).map(|now| self.resolve(now)) else {
                breaks.push(format!("the status {status} is gone"));
                continue;
            };
            breaks.extend(self.bodies(response, now, Direction::Output, "response"));
            let lost = words(&response["headers"]).into_iter().filter(|name| now["headers"][name].is_null());
            breaks.extend(lost.map(|name| format!("the header {name} is gone")));
        }
        for error in items(&old["errors"]).map(|index| self.shared("errors", index).as_str().unwrap()) {
            let (status, code) = error.split_once(' ').unwrap();
            let schema =
                &self.resolve(&new["responses"][status])["content"]["application/problem+json"]["schema"];
            if !items(&schema["allOf"]).any(|part| words(&part["properties"]["code"]["enum"]).contains(code))
            {
                breaks.push(format!("the error {error} is gone"));
            }
        }
        breaks
    }
}

#[test]
fn released_routes_keep_their_fields_and_error_codes() {
    Release::WITH_SCHEMAS.iter().copied().for_each(assert_routes);
}

fn assert_routes(release: Release) {
    let routes = Routes {
        released: corrected(release.json("routes.json")),
        current: millpond_server::openapi::document(),
    };
    let [old, new] = [&routes.released, &routes.current["components"]].map(|all| &all["schemas"]["Problem"]);
    let mut breaks = routes.schema(old, new, Direction::Output, "Problem");
    for old in routes.released["operations"].as_array().unwrap() {
        for route in words(&old["routes"]) {
            let (method, path) = route.split_once(' ').unwrap();
            let found = match routes.current["paths"][path].get(method.to_lowercase()) {
                Some(new) => [routes.request(old, new), routes.responses(old, new)].concat(),
                None => vec!["the route is gone".to_owned()],
            };
            breaks.extend(found.iter().map(|what| format!("{route}: {what}")));
        }
    }
    assert_none(&breaks);
}

#[test]
fn released_commands_keep_their_json_output() {
    Release::WITH_SCHEMAS.iter().copied().for_each(assert_outputs);
}

fn assert_outputs(release: Release) {
    let read = |name: &str| -> Value {
        let path = repository(&format!("docs/schemas/{name}.json"));
        std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path}: {error}")).parse().unwrap()
    };
    let released = release.json("outputs.json");
    let shared = read("definitions")["$defs"].take();
    let mut breaks = Vec::new();
    for (command, old) in entries(&released["commands"]) {
        let (new, mut definitions) = (read(command), entries(&shared).clone());
        definitions.extend(new["$defs"].as_object().cloned().unwrap_or_default());
        let new = Shape::of(&new, &definitions.into());
        breaks.extend(Shape::of(old, &released["schemas"]).breaks(&new, Direction::Output, command));
    }
    assert_none(&breaks);
}

fn first_column(cluster: &Cluster, sql: &str) -> Vec<String> {
    cluster.sql("postgres", sql).unwrap().into_iter().map(|mut row| row.remove(0).unwrap()).collect()
}

/// Checks the functions and views of a schema that the current version has created or migrated.
pub(crate) fn assert_sql_objects(cluster: &Cluster) {
    let current = first_column(cluster, include_str!("../../fixtures/record/sql-objects.sql"));
    let current: BTreeSet<_> = current.iter().map(|line| line.trim_end_matches(" [shortened]")).collect();
    let released: String = Release::WITH_SCHEMAS.iter().map(|release| release.text("sql.txt")).collect();
    let lost = released.lines().filter(|line| !current.contains(line));
    assert_none(&lost.map(|line| format!("{line} is gone")).collect::<Vec<_>>());
}

/// Checks that the views show the rows of a migrated dump as the release did, to a role that was granted access then.
pub(crate) fn assert_view_rows(cluster: &Cluster, release: Release) {
    let sql = concat!("set role app;", include_str!("../../fixtures/record/view-rows.sql"));
    let mut rows = first_column(cluster, sql);
    if release >= Release::V0_3 {
        let sql = concat!("set role app;", include_str!("../../fixtures/record/pg-boss-rows.sql"));
        rows.extend(first_column(cluster, sql));
    }
    let current: Vec<Value> = rows.iter().map(|row| row.parse().unwrap()).collect();
    let released = release.text("view-rows.jsonl");
    let is_shown = |row: &Value| current.iter().any(|now| compare(now, row, &[]).is_ok());
    let lost = released.lines().filter(|row| !is_shown(&row.parse().unwrap()));
    assert_none(&lost.map(|row| format!("no view shows {row}")).collect::<Vec<_>>());
    let jobs = current.iter().filter(|row| row[0] == "jobs").count();
    assert_eq!(jobs, released.lines().filter(|row| row.starts_with(r#"["jobs""#)).count());
}
