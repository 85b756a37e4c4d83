//! The committed form of the document. It lists an environment's operations under their short paths only, shares what
//! operations repeat, and has one line for each operation and component, so that a diff shows what changed.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::{Map, Value, json};

use super::document;
use super::order::JsonFirst;
use crate::operation::Mount;

const NOTE: &str = " This file lists only the paths directly below `/v1` for an environment's operations; \
    `GET /openapi.json` has both forms.";

/// Returns the text of `docs/openapi.json`.
pub fn compact_text() -> String {
    let mut text = String::new();
    write(&compact(), 0, &mut text);
    text + "\n"
}

fn compact() -> Value {
    let mut document = document();
    let mut paths: Map<_, _> =
        members(&mut document["paths"]).map(|(path, item)| (path.clone(), item.take())).collect();
    if let [(short, _), (long, _)] = Mount::Environment.prefixes() {
        let twins: Vec<_> =
            paths.keys().filter_map(|path| Some(format!("{long}{}", path.strip_prefix(short)?))).collect();
        paths.retain(|path, _| !twins.contains(path));
    }
    document["paths"] = paths.into();
    let parameters = operations(&mut document).filter_map(|own| own["parameters"].as_array_mut()).flatten();
    let parameters =
        share("parameters", parameters.map(|own| (own["name"].as_str().unwrap_or_default().to_owned(), own)));
    let successes = operations(&mut document).map(|own| &mut own["responses"]["200"]);
    let successes = share("responses", successes.map(|own| (response_name(own), own)));
    document["components"]["parameters"] = parameters.into();
    for (name, response) in successes {
        document["components"]["responses"][name] = response;
    }
    document["info"]["description"] = [super::DESCRIPTION, NOTE].concat().into();
    document
}

/// Names a response after its schema, so that adding one does not rename the others.
fn response_name(response: &Value) -> String {
    let schema = response["content"]["application/json"]["schema"]["$ref"].as_str();
    format!("success.{}", schema.and_then(|path| path.rsplit('/').next()).unwrap_or("other"))
}

fn members(object: &mut Value) -> impl Iterator<Item = (&String, &mut Value)> {
    object.as_object_mut().into_iter().flatten()
}

fn operations(document: &mut Value) -> impl Iterator<Item = &mut Value> {
    members(&mut document["paths"]).flat_map(|(_, item)| members(item)).map(|(_, operation)| operation)
}

/// Replaces each value that occurs more than once with a reference, and returns the components that they refer to.
fn share<'a>(kind: &str, values: impl Iterator<Item = (String, &'a mut Value)>) -> Map<String, Value> {
    let mut uses = BTreeMap::<_, Vec<_>>::new();
    for (name, value) in values {
        uses.entry((name, value.to_string())).or_default().push(value);
    }
    let mut components = Map::new();
    for ((name, _), places) in uses.into_iter().filter(|(_, places)| places.len() > 1) {
        let mut names = std::iter::once(name.clone()).chain((2..).map(|number| format!("{name}.{number}")));
        let name = names.find(|name| !components.contains_key(name)).unwrap_or_default();
        for place in places {
            let value = std::mem::replace(place, json!({ "$ref": format!("#/components/{kind}/{name}") }));
            components.insert(name.clone(), value);
        }
    }
    components
}

/// Indents the top three levels of objects, and writes whatever is deeper on one line.
fn write(value: &Value, depth: usize, text: &mut String) {
    let Some(members) = value.as_object().filter(|members| depth < 3 && !members.is_empty()) else {
        return text
            .push_str(&serde_json::to_string(&JsonFirst(value)).expect("it has only strings as keys"));
    };
    let indent = "  ".repeat(depth);
    for (index, (name, member)) in members.iter().enumerate() {
        let _ = write!(text, "{}\n{indent}  {}: ", if index == 0 { '{' } else { ',' }, json!(name));
        write(member, depth + 1, text);
    }
    let _ = write!(text, "\n{indent}}}");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(value: &mut Value, document: &Value) {
        if let Some(reference) = value["$ref"].as_str() {
            *value = document.pointer(&reference[1..]).expect("it resolves").clone();
        }
    }

    #[test]
    fn it_describes_each_operation_as_the_served_document_does() {
        let (served, compact): (_, Value) = (document(), compact_text().parse().expect("JSON"));
        for (path, item) in served["paths"].as_object().expect("an object") {
            let short = path.replace("/orgs/{org}/projects/{project}/envs/{env}/", "/");
            let short = if served["paths"].get(&short).is_some() { &short } else { path };
            assert!(compact["paths"].get(short).is_some(), "{path}");
            assert_eq!(compact["paths"].get(path).is_some(), short == path, "{path}");
            for (method, operation) in item.as_object().expect("an object").iter().filter(|_| short == path) {
                let mut own = compact["paths"][path][method].clone();
                own["parameters"]
                    .as_array_mut()
                    .expect("a list")
                    .iter_mut()
                    .for_each(|own| resolve(own, &compact));
                resolve(&mut own["responses"]["200"], &compact);
                assert_eq!(own, *operation, "{method} {path}");
            }
        }
    }
}
