//! Decides whether programs that were written for one JSON Schema work with another. Patterns and `not` are ignored.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

const LIMITS: [&str; 8] = [
    "minimum",
    "minLength",
    "minItems",
    "minProperties",
    "maximum",
    "maxLength",
    "maxItems",
    "maxProperties",
];

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Direction {
    /// Everything that was accepted must still be.
    Input,
    /// Everything that was returned must still be, with the same type.
    Output,
}

/// A schema without references or combinators. `None` allows anything.
#[derive(Default)]
pub(crate) struct Shape {
    types: Option<BTreeSet<String>>,
    values: Option<BTreeSet<String>>,
    format: Option<String>,
    required: BTreeSet<String>,
    limits: BTreeMap<&'static str, f64>,
    /// Properties, with `[]` for the items of an array and `*` for the values of a map.
    fields: BTreeMap<String, Shape>,
}

impl Shape {
    /// Looks references up by what follows `schemas` or `$defs`, in the object `definitions`.
    pub(crate) fn of(schema: &Value, definitions: &Value) -> Self {
        let of = |schema| Self::of(schema, definitions);
        let properties = schema["properties"].as_object().into_iter().flatten();
        let elements = [("[]", &schema["items"]), ("*", &schema["additionalProperties"])];
        let fields = properties
            .map(|(name, field)| (name.as_str(), field))
            .chain(elements.into_iter().filter(|(_, field)| field.is_object()));
        let own = Self {
            types: schema.get("type").map(words),
            values: schema.get("enum").or(schema.get("const")).map(words),
            format: schema["format"].as_str().map(str::to_owned),
            required: schema.get("required").map(words).unwrap_or_default(),
            limits: LIMITS.iter().filter_map(|name| Some((*name, schema[name].as_f64()?))).collect(),
            fields: fields.map(|(name, field)| (name.to_owned(), of(field))).collect(),
        };
        let parts = |keyword| schema[keyword].as_array().into_iter().flatten().map(of);
        let referenced = schema["$ref"].as_str().map(|reference| {
            let (_, pointer) = reference.split_once("/schemas").or(reference.split_once("/$defs")).unwrap();
            of(definitions.pointer(pointer).unwrap_or_else(|| panic!("{reference} is not defined")))
        });
        let alternatives = parts("anyOf").chain(parts("oneOf")).reduce(Self::or);
        parts("allOf").chain(referenced).chain(alternatives).fold(own, Self::and)
    }

    fn and(mut self, other: Self) -> Self {
        let both =
            |a: Option<BTreeSet<_>>, b: Option<BTreeSet<_>>| a.into_iter().chain(b).reduce(|a, b| &a & &b);
        self.types = both(self.types, other.types);
        self.values = both(self.values, other.values);
        self.format = self.format.or(other.format);
        self.required.extend(other.required);
        self.limits.extend(other.limits);
        self.fields = merge(self.fields, other.fields, Self::and);
        self
    }

    fn or(self, other: Self) -> Self {
        // `null` has no fields or limits, so it does not weaken those of the other alternative.
        let is_null = |shape: &Self| shape.types.as_ref().is_some_and(|types| types.iter().eq(["null"]));
        let (mut shape, other) = if is_null(&self) { (other, self) } else { (self, other) };
        let is_nullable = is_null(&other);
        shape.types = shape.types.zip(other.types).map(|(a, b)| &a | &b);
        if !is_nullable {
            shape.values = shape.values.zip(other.values).map(|(a, b)| &a | &b);
            shape.format = shape.format.filter(|format| Some(format) == other.format.as_ref());
            shape.required = &shape.required & &other.required;
            shape.limits.retain(|name, limit| other.limits.get(name) == Some(limit));
            shape.fields = merge(shape.fields, other.fields, Self::or);
        }
        shape
    }

    /// Lists the ways in which `current` breaks programs that were written for this shape.
    pub(crate) fn breaks(&self, current: &Self, direction: Direction, path: &str) -> Vec<String> {
        let mut found = Vec::new();
        let mut report = |what: String| found.push(format!("{path}: {what}"));
        let (narrow, wide) = if direction == Direction::Input { (self, current) } else { (current, self) };
        if !is_within(narrow.types.as_ref(), wide.types.as_ref()) {
            report(format!("the type was {:?} and is {:?}", self.types, current.types));
        }
        if wide.format.is_some() && wide.format != narrow.format {
            report(format!("the format was {:?} and is {:?}", self.format, current.format));
        }
        let is_listed = direction == Direction::Input || self.values.is_some();
        if is_listed && !is_within(self.values.as_ref(), current.values.as_ref()) {
            report(format!("the values were {:?} and are {:?}", self.values, current.values));
        }
        for name in wide.required.difference(&narrow.required) {
            report(format!(
                "{name} became {}",
                if direction == Direction::Input { "required" } else { "optional" }
            ));
        }
        for (name, limit) in current.limits.iter().filter(|_| direction == Direction::Input) {
            let is_kept = |old: &f64| if name.starts_with("min") { limit <= old } else { limit >= old };
            if !self.limits.get(name).is_some_and(is_kept) {
                report(format!("{name} was tightened to {limit}"));
            }
        }
        for (name, field) in &self.fields {
            match current.fields.get(name) {
                Some(now) => found.extend(field.breaks(now, direction, &format!("{path}.{name}"))),
                None => found.push(format!("{path}: {name} is gone")),
            }
        }
        found
    }
}

/// Returns one value or an array of values as text.
pub(crate) fn words(value: &Value) -> BTreeSet<String> {
    let values = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    values.iter().map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned)).collect()
}

fn is_within(narrow: Option<&BTreeSet<String>>, wide: Option<&BTreeSet<String>>) -> bool {
    wide.is_none_or(|wide| narrow.is_some_and(|narrow| narrow.is_subset(wide)))
}

fn merge(
    mut fields: BTreeMap<String, Shape>,
    others: BTreeMap<String, Shape>,
    combine: fn(Shape, Shape) -> Shape,
) -> BTreeMap<String, Shape> {
    for (name, other) in others {
        let field = match fields.remove(&name) {
            Some(own) => combine(own, other),
            None => other,
        };
        fields.insert(name, field);
    }
    fields
}

#[test]
fn losses_break_programs_and_additions_do_not() {
    let field = |schema: Value| json!({"items": {"properties": {"a": schema}}});
    let required = json!({"required": ["a"]});
    // The old schema, the new one, and whether inputs and outputs break.
    let cases = [
        (field(json!({})), json!({"items": {"properties": {"b": {}}}}), [true, true]),
        (field(json!({})), json!({"items": {"properties": {"a": {}, "b": {}}}}), [false, false]),
        (field(json!({"type": "string"})), field(json!({"type": "integer"})), [true, true]),
        (
            json!({"type": "string"}),
            json!({"anyOf": [{"$ref": "#/$defs/text"}, {"type": "null"}]}),
            [false, true],
        ),
        (json!({"type": "string"}), json!({"allOf": [{"$ref": "#/$defs/text"}]}), [false, false]),
        (json!({"enum": ["a", "b"]}), json!({"enum": ["a"]}), [true, true]),
        (json!({"enum": ["a"]}), json!({"enum": ["a", "b"]}), [false, false]),
        (json!({"format": "date-time"}), json!({}), [false, true]),
        (json!({"maximum": 9}), json!({"maximum": 8}), [true, false]),
        (json!({"minItems": 1}), json!({"minItems": 0}), [false, false]),
        (json!({}), required.clone(), [true, false]),
        (required, json!({}), [false, true]),
    ];
    for (old, new, expected) in cases {
        let [before, after] =
            [&old, &new].map(|schema| Shape::of(schema, &json!({"text": {"type": "string"}})));
        let breaks =
            [Direction::Input, Direction::Output].map(|way| !before.breaks(&after, way, "").is_empty());
        assert_eq!(breaks, expected, "{old} to {new}");
    }
}
