//! Request bodies that are declared as tables. One table gives both the parser and the JSON Schema.

use std::time::Duration;

use serde_json::{Map, Value, json};

use crate::event::portable;
use crate::input_error::{Fault, InputError};
use crate::json_schema::{self, about};
use crate::name::{check_id, check_job_queue_id};
use crate::reader::Node;

const COUNTER_MAX: i64 = (1 << 53) - 1;

/// The type and limits of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shape {
    /// The body of another request, which its own shape checks.
    Body,
    /// `true` or `false`.
    Boolean,
    /// An integer from 1 to 2^53 - 1, which JavaScript holds exactly.
    Counter,
    /// A duration from the first to the second number of seconds.
    Duration(u64, u64),
    /// A lease generation, as a string or number.
    Generation,
    /// An integer in this inclusive range.
    Integer(u32, u32),
    /// JSON of at most this many bytes that any parser can read, kept as it was sent.
    Json(usize),
    /// An array whose length is in this inclusive range.
    List(&'static Shape, usize, usize),
    /// An object with at most this many members of any name.
    Map(&'static Shape, usize),
    /// As [`Self::Counter`], but from 0.
    Natural,
    /// An object with the fields of these tables.
    Object(&'static [&'static [Field]]),
    /// The id of a plain queue.
    PlainQueueId,
    /// The name of a job queue or a limit.
    QueueId,
    /// A 32-bit signed integer.
    Signed,
    /// An [`Self::Object`], or `true` for one without fields. `false` clears the value, as null does.
    Switch(&'static [&'static [Field]]),
    /// A string whose length in bytes is in this inclusive range.
    Text(usize, usize),
    /// An RFC 3339 time.
    Time,
    /// A UUID.
    Uuid,
    /// As [`Self::Integer`], for a range beyond 32 bits.
    WideInteger(i64, i64),
    /// One of these words.
    Word(&'static [&'static str]),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Presence {
    /// Null is the same as absent.
    Optional,
    /// Null clears the value.
    Clearable,
    /// Null is refused.
    Filter,
    Required,
}

/// A field of an object.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Field {
    name: &'static str,
    shape: Shape,
    presence: Presence,
    description: &'static str,
}

pub(crate) const fn optional(name: &'static str, shape: Shape, description: &'static str) -> Field {
    Field { name, shape, presence: Presence::Optional, description }
}

pub(crate) const fn clearable(name: &'static str, shape: Shape, description: &'static str) -> Field {
    Field { presence: Presence::Clearable, ..optional(name, shape, description) }
}

pub(crate) const fn required(name: &'static str, shape: Shape, description: &'static str) -> Field {
    Field { presence: Presence::Required, ..optional(name, shape, description) }
}

/// Makes optional fields the filters of a destructive call, which can be omitted but not null.
pub(crate) const fn filters<const N: usize>(mut fields: [Field; N]) -> [Field; N] {
    let mut index = 0;
    while index < N {
        fields[index].presence = Presence::Filter;
        index += 1;
    }
    fields
}

/// A validated value. Each accessor returns `None` or nothing for a value of another shape.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Parsed<'a> {
    /// A field that was omitted.
    Absent,
    /// A boolean.
    Boolean(bool),
    /// JSON text.
    Json(&'a str),
    /// An array.
    List(Vec<Parsed<'a>>),
    /// A map.
    Map(Vec<(String, Parsed<'a>)>),
    /// A null that clears a value.
    Null,
    /// An integer, or a time or duration in milliseconds.
    Number(i64),
    /// An object, with the fields that it has and those of its shape.
    Object(Vec<(&'static str, Parsed<'a>)>, &'static [&'static [Field]]),
    /// A string.
    Text(String),
    /// A UUID.
    Uuid(u128),
}

impl<'a> Parsed<'a> {
    /// Returns a field of an object. Every field of an absent object is absent.
    pub fn get(&self, name: &str) -> &Self {
        let Self::Object(present, tables) = self else { return &Parsed::Absent };
        debug_assert!(fields(tables).any(|field| field.name == name), "the shape has no field {name}");
        present.iter().find(|(own, _)| *own == name).map_or(&Parsed::Absent, |(_, value)| value)
    }

    /// Returns `None` if the field was omitted, and otherwise `read(self)`, which is `None` for null.
    pub fn change<T>(&self, read: impl FnOnce(&Self) -> Option<T>) -> Option<Option<T>> {
        (*self != Self::Absent).then(|| read(self))
    }

    /// Returns a boolean.
    pub fn boolean(&self) -> Option<bool> {
        if let Self::Boolean(value) = self { Some(*value) } else { None }
    }

    /// Returns whether it is `true`.
    pub fn flag(&self) -> bool {
        self.boolean() == Some(true)
    }

    /// Returns an integer, or a time or duration in milliseconds.
    pub fn number<T: TryFrom<i64>>(&self) -> Option<T> {
        if let Self::Number(value) = self { T::try_from(*value).ok() } else { None }
    }

    /// Returns a string or JSON text.
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Json(text) => Some(text),
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Returns a copy of a string or JSON text.
    pub fn boxed(&self) -> Option<Box<str>> {
        self.text().map(Into::into)
    }

    /// Returns a UUID.
    pub fn uuid(&self) -> Option<u128> {
        if let Self::Uuid(value) = self { Some(*value) } else { None }
    }

    /// Returns the items of an array.
    pub fn items(&self) -> &[Self] {
        if let Self::List(items) = self { items } else { &[] }
    }

    /// Returns the members of a map.
    pub fn members(&self) -> Option<&[(String, Self)]> {
        if let Self::Map(members) = self { Some(members) } else { None }
    }
}

/// Parses a UUID in its hyphenated form, or as 32 hexadecimal digits like a step's idempotency key.
pub fn parse_uuid(text: &str) -> Result<u128, Fault> {
    let id = uuid::Uuid::try_parse(text).ok().filter(|_| matches!(text.len(), 32 | 36));
    id.map(|id| id.as_u128()).ok_or_else(|| Fault::new("a UUID"))
}

impl Shape {
    /// Parses a body whose size the caller has limited. An empty one stands for `{}`.
    pub fn parse<'a>(&self, body: &'a [u8]) -> Result<Parsed<'a>, InputError> {
        let text = std::str::from_utf8(if body.trim_ascii().is_empty() { b"{}" } else { body });
        let text = text.map_err(|error| {
            InputError::malformed(format_args!("not utf-8 at byte {}", error.valid_up_to()))
        })?;
        self.read(&Node::text_root(text)?)
    }

    fn read<'a>(&self, node: &Node<'_, 'a>) -> Result<Parsed<'a>, InputError> {
        let refuse = |fault| node.refuse(fault);
        Ok(match *self {
            Self::Body => Parsed::Json(node.text()),
            Self::Boolean => Parsed::Boolean(node.boolean()?),
            Self::Counter => read_wide_integer(1, COUNTER_MAX, node)?,
            Self::Duration(least, most) => {
                let millis =
                    node.duration(Duration::from_secs(least)..=Duration::from_secs(most))?.as_millis();
                Parsed::Number(i64::try_from(millis).unwrap_or(i64::MAX))
            }
            Self::Generation => Parsed::Number(i64::try_from(node.unsigned64()?).unwrap_or(i64::MAX)),
            Self::Integer(least, most) => Parsed::Number(node.integer(least..=most)?.into()),
            Self::Json(most) if node.text().len() > most => {
                return Err(InputError::too_large(node.path(), node.text().len(), most));
            }
            Self::Json(_) => {
                portable::check(node.text()).map(|()| Parsed::Json(node.text())).map_err(refuse)?
            }
            Self::List(item, least, most) => {
                Parsed::List(node.list(least..=most)?.map(|own| item.read(&own)).collect::<Result<_, _>>()?)
            }
            Self::Map(member, most) => {
                let read = |(name, own): (&str, Node<'_, 'a>)| Ok((name.to_owned(), member.read(&own)?));
                Parsed::Map(node.map(most)?.rest().map(read).collect::<Result<_, InputError>>()?)
            }
            Self::Natural => read_wide_integer(0, COUNTER_MAX, node)?,
            Self::Object(tables) => read_object(tables, node)?,
            Self::PlainQueueId | Self::QueueId => {
                let (id, is_plain) = (node.string()?, matches!(self, Self::PlainQueueId));
                if is_plain { check_id(&id) } else { check_job_queue_id(&id) }.map_err(refuse)?;
                Parsed::Text(id.into_owned())
            }
            Self::Signed => Parsed::Number(node.signed()?.into()),
            Self::Switch(tables) => match node.text() {
                "true" => Parsed::Object(Vec::new(), tables),
                "false" => Parsed::Null,
                text if text.starts_with('{') => read_object(tables, node)?,
                _ => return Err(refuse(Fault::new("true, false or an object"))),
            },
            Self::Text(least, most) => Parsed::Text(node.string_of(least..=most)?),
            Self::Time => Parsed::Number(node.time()?),
            Self::Uuid => Parsed::Uuid(parse_uuid(&node.string()?).map_err(refuse)?),
            Self::WideInteger(least, most) => read_wide_integer(least, most, node)?,
            Self::Word(words) => {
                let words: Vec<_> = words.iter().map(|word| (*word, *word)).collect();
                Parsed::Text(node.word(&words)?.to_owned())
            }
        })
    }

    /// Returns its JSON Schema.
    pub fn schema(&self) -> Value {
        match *self {
            Self::Boolean => json_schema::boolean(),
            Self::Counter => json_schema::integer(1..=COUNTER_MAX),
            Self::Duration(least, most) => {
                json_schema::duration_in(Duration::from_secs(least)..=Duration::from_secs(most))
            }
            Self::Generation => json_schema::count_input(),
            Self::Integer(least, most) => json_schema::integer(least..=most),
            Self::Body | Self::Json(_) => json!({}),
            Self::List(item, least, most) => json_schema::list(item.schema(), least..=most),
            Self::Map(member, most) => {
                json!({ "type": "object", "additionalProperties": member.schema(), "maxProperties": most })
            }
            Self::Natural => json_schema::integer(0..=COUNTER_MAX),
            Self::Object(tables) => object_schema(tables),
            Self::PlainQueueId => json_schema::id(),
            Self::QueueId => json_schema::job_queue_id(),
            Self::Signed => json_schema::integer(i32::MIN..=i32::MAX),
            Self::Switch(tables) => {
                let mut schema = object_schema(tables);
                schema["type"] = json!(["object", "boolean"]);
                schema
            }
            Self::Text(least, most) => json_schema::text(least..=most),
            Self::Time => json_schema::time(),
            Self::Uuid => json_schema::uuid(),
            Self::WideInteger(least, most) => json_schema::integer(least..=most),
            Self::Word(words) => json_schema::words(words.iter().copied()),
        }
    }
}

fn fields(tables: &'static [&'static [Field]]) -> impl Iterator<Item = &'static Field> {
    tables.iter().copied().flatten()
}

fn read_wide_integer<'a>(least: i64, most: i64, node: &Node<'_, 'a>) -> Result<Parsed<'a>, InputError> {
    let value = node.text().parse().ok().filter(|value| (least..=most).contains(value));
    let refusal = || node.refuse(Fault::beyond(most, format!("an integer from {least} to {most}")));
    value.map(Parsed::Number).ok_or_else(refusal)
}

fn read_object<'a>(
    tables: &'static [&'static [Field]],
    node: &Node<'_, 'a>,
) -> Result<Parsed<'a>, InputError> {
    const NAMES_MAX: usize = 64;
    let mut object = node.map(NAMES_MAX)?;
    if let Some((name, _)) = object.rest().find(|(name, _)| fields(tables).all(|field| field.name != *name)) {
        let known: Vec<_> = fields(tables).map(|field| field.name).collect();
        return Err(InputError::unknown(node.path_of(name), &known));
    }
    let mut present = Vec::new();
    for field in fields(tables) {
        let value = match (field.presence, object.take_nullable(field.name)) {
            (_, Some(own)) if !own.is_null() => field.shape.read(&own)?,
            (Presence::Required, _) => return Err(InputError::missing(node.path_of(field.name))),
            (Presence::Clearable, Some(_)) => Parsed::Null,
            (Presence::Filter, Some(own)) => return Err(own.refuse_null_filter()),
            _ => continue,
        };
        present.push((field.name, value));
    }
    Ok(Parsed::Object(present, tables))
}

fn object_schema(tables: &'static [&'static [Field]]) -> Value {
    let property = |field: &Field| {
        let own = field.shape.schema();
        let range = own.get("description").and_then(Value::as_str).unwrap_or_default();
        let description = format!("{} {range}", field.description);
        let own = about(own, description.trim_end());
        let own = match field.presence {
            Presence::Optional | Presence::Clearable => json_schema::nullable(own),
            Presence::Filter | Presence::Required => own,
        };
        (field.name.to_owned(), own)
    };
    let properties: Map<_, _> = fields(tables).map(property).collect();
    let mut object = json!({ "type": "object", "properties": properties, "additionalProperties": false });
    let required: Vec<_> =
        fields(tables).filter(|field| field.presence == Presence::Required).map(|field| field.name).collect();
    if !required.is_empty() {
        object["required"] = json!(required);
    }
    object
}
