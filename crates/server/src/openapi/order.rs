//! The order in which the document's members are written: sorted, except that `application/json` comes first.
//!
//! Client generators take the type of a body from its first media type, but send and accept `application/json`. In
//! sorted order, they would take the types of the CloudEvents formats.

use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::operation::JSON;

/// A value that is serialized in that order.
pub(super) struct JsonFirst<'a>(pub(super) &'a Value);

impl Serialize for JsonFirst<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Object(members) => {
                let others = members.iter().filter(|(name, _)| *name != JSON);
                let ordered = members.get_key_value(JSON).into_iter().chain(others);
                serializer.collect_map(ordered.map(|(name, member)| (name, JsonFirst(member))))
            }
            Value::Array(items) => serializer.collect_seq(items.iter().map(JsonFirst)),
            scalar => scalar.serialize(serializer),
        }
    }
}
