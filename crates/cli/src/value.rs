//! Parsers for argument values: durations, timestamps, leases and assignments.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

use millpond_client::Lease;
use serde_json::{Map, Value};

/// Parses a duration such as `30s`, `5m` or `1h 30m`, or fractional seconds as in the API, such as `1.5s`.
pub(crate) fn duration(text: &str) -> Result<Duration, String> {
    if let Some(seconds) = text.strip_suffix('s').and_then(|number| number.parse::<f64>().ok()) {
        return Duration::try_from_secs_f64(seconds).map_err(|error| error.to_string());
    }
    humantime::parse_duration(text)
        .map_err(|error| format!("{error}; expected a duration like 30s, 5m or 1h"))
}

/// Parses the address of a server that has no access keys of its own.
pub(crate) fn loopback(text: &str) -> Result<SocketAddr, &'static str> {
    let text =
        text.strip_prefix("localhost:").map_or_else(|| text.to_owned(), |port| format!("127.0.0.1:{port}"));
    let address = text.parse().ok().filter(|address: &SocketAddr| address.ip().is_loopback());
    address.ok_or(
        "expected a loopback address and a port like 127.0.0.1:8401, because this command has no access keys",
    )
}

/// Parses an RFC 3339 time. Without an offset it is in UTC.
pub(crate) fn time(text: &str) -> Result<SystemTime, String> {
    let with_offset = || SystemTime::try_from(text.parse::<jiff::Timestamp>().ok()?).ok();
    let time = humantime::parse_rfc3339_weak(text).ok().or_else(with_offset);
    time.ok_or_else(|| {
        "expected a timestamp like 2026-10-07T12:30:00Z or 2026-10-07T14:30:00+02:00".to_owned()
    })
}

/// Parses an RFC 3339 time, or a duration that is subtracted from the current time.
pub(crate) fn moment(text: &str) -> Result<SystemTime, String> {
    if let Ok(time) = time(text) {
        return Ok(time);
    }
    let expected = || format!("{text} is neither a timestamp like 2026-10-07T12:30:00Z nor an age like 2h");
    let ago = duration(text).map_err(|_| expected())?;
    SystemTime::now().checked_sub(ago).ok_or_else(expected)
}

/// Parses `MESSAGE_ID@GENERATION`, followed by `@DELIVERY` for a group's lease, as `lease` prints it.
pub(crate) fn lease(text: &str) -> Result<Lease, String> {
    let parts: Vec<&str> = text.split('@').collect();
    let number = |text: &str| text.parse::<u64>().ok();
    let found = match parts[..] {
        [message_id, generation] => number(generation).map(|generation| (message_id, generation, None)),
        [message_id, generation, delivery] => number(generation)
            .zip(number(delivery))
            .map(|(generation, delivery)| (message_id, generation, Some(delivery))),
        _ => None,
    };
    match found {
        Some((message_id, lease_generation, delivery)) if !message_id.is_empty() => {
            Ok(Lease { message_id: message_id.to_owned(), lease_generation, delivery })
        }
        _ => Err(format!(
            "{text} is not a lease, expected MESSAGE_ID@GENERATION[@DELIVERY] as printed by `millpond lease`"
        )),
    }
}

/// Formats a lease in the form that [`lease`] parses.
pub(crate) fn show_lease(lease: &Lease) -> String {
    let delivery = lease.delivery.map(|delivery| format!("@{delivery}")).unwrap_or_default();
    format!("{}@{}{delivery}", lease.message_id, lease.lease_generation)
}

/// Refuses a blank value, which is usually an unset shell variable.
pub(crate) fn not_blank(text: &str) -> Result<String, String> {
    if text.trim().is_empty() { Err("it is empty".to_owned()) } else { Ok(text.to_owned()) }
}

/// Parses `KEY=VALUE`.
pub(crate) fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err(format!("{text} is not an assignment, expected KEY=VALUE")),
    }
}

/// A `FIELD=VALUE` assignment to a spec: a dotted path, and JSON or else a string.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Assignment {
    /// The path, from the outermost field.
    pub(crate) path: Vec<String>,
    /// The new value; `None` removes the field.
    pub(crate) value: Option<Value>,
}

/// Formats a duration as the API does: `90s`, `3.47s`.
pub(crate) fn seconds(length: Duration) -> String {
    // `as_secs_f64` rounds twice, which turns 3.47 into 3.4699999999999998.
    format!("{}s", length.as_nanos() as f64 / 1e9)
}

/// The policies that are durations. They accept `5m`, like other command-line durations, as well as the API's
/// `300s`.
const DURATIONS: [&str; 6] =
    ["backoff.initial", "backoff.max", "delay", "finished_retention", "retention", "visibility_timeout"];

/// Parses an [`Assignment`].
pub(crate) fn assignment(text: &str) -> Result<Assignment, String> {
    let (path, value) = pair(text)?;
    let value = match DURATIONS.contains(&path.as_str()).then(|| duration(&value)) {
        Some(Ok(duration)) => Value::String(seconds(duration)),
        // An invalid duration is rejected later, with the name of its field.
        _ => serde_json::from_str(&value).unwrap_or(Value::String(value)),
    };
    Ok(Assignment { value: Some(value), ..removal(&path)? })
}

/// Parses the path of a field to reset to its default.
pub(crate) fn removal(path: &str) -> Result<Assignment, String> {
    let path: Vec<String> = path.split('.').map(str::to_owned).collect();
    if path.iter().any(String::is_empty) {
        return Err(format!("{} is not a field path, expected names separated by dots", path.join(".")));
    }
    Ok(Assignment { path, value: None })
}

impl Assignment {
    /// Returns the outermost field.
    pub(crate) fn field(&self) -> &str {
        self.path.first().map_or("", String::as_str)
    }

    /// Applies the assignment to `object`.
    pub(crate) fn apply(&self, object: &mut Map<String, Value>) {
        let Some((last, outer)) = self.path.split_last() else { return };
        let mut place = object;
        for name in outer {
            if self.value.is_none() && !place.contains_key(name) {
                return;
            }
            let inner = place.entry(name.clone()).or_insert_with(|| Value::Object(Map::new()));
            if !inner.is_object() {
                *inner = Value::Object(Map::new());
            }
            let Value::Object(inner) = inner else { return };
            place = inner;
        }
        match &self.value {
            Some(value) => drop(place.insert(last.clone(), value.clone())),
            None => drop(place.remove(last)),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn durations_are_read_in_units_or_as_the_api_writes_them() {
        for (text, millis) in
            [("30s", 30_000), ("1.5s", 1_500), ("5m", 300_000), ("1h 30m", 5_400_000), ("0s", 0)]
        {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "5", "-1s", "soon", "infs", "NaNs"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_assigned_duration_keeps_its_digits() {
        for text in ["3.47s", "3s 470ms"] {
            let assigned = assignment(&format!("visibility_timeout={text}")).expect("it is valid");
            assert_eq!(assigned.value, Some(json!("3.47s")));
        }
    }

    #[test]
    fn a_moment_is_a_timestamp_or_an_age() {
        let at = SystemTime::UNIX_EPOCH + Duration::from_secs(1_791_375_000);
        assert_eq!(moment("2026-10-07T12:10:00Z"), Ok(at));
        let now = SystemTime::now();
        let ago = moment("2h").expect("a moment");
        assert!(ago < now && now.duration_since(ago).is_ok_and(|past| past <= Duration::from_secs(7_200)));
        assert!(moment("yesterday").is_err());
    }

    #[test]
    fn a_lease_is_read_as_it_is_shown() {
        for delivery in [None, Some(u64::MAX)] {
            let known = Lease { message_id: "msg_1".to_owned(), lease_generation: u64::MAX, delivery };
            assert_eq!(lease(&show_lease(&known)), Ok(known));
        }
        for text in ["", "msg_1", "@1", "msg_1@", "msg_1@x", "msg_1@-1", "msg_1@1@", "msg_1@1@2@3", "@1@2"] {
            assert!(lease(text).is_err(), "{text}");
        }
    }

    #[test]
    fn policies_that_are_durations_are_read_in_units() {
        let value = |text| assignment(text).expect("an assignment").value;
        for (text, expected) in [
            ("retention=4h", json!("14400s")),
            ("backoff.max=1.5s", json!("1.5s")),
            ("delay=20ms", json!("0.02s")),
            ("delay=soon", json!("soon")),
            ("dead_letter_queue=5m", json!("5m")),
        ] {
            assert_eq!(value(text), Some(expected), "{text}");
        }
    }

    #[test]
    fn assignments_set_and_remove_nested_fields() {
        let mut spec = Map::new();
        for text in
            ["max_deliveries=3", "backoff.initial=1s", "backoff.factor=1.5", "order=\"sent\"", "a.b.c=true"]
        {
            assignment(text).expect("an assignment").apply(&mut spec);
        }
        let expected = json!({"max_deliveries": 3, "backoff": {"initial": "1s", "factor": 1.5}, "order": "sent",
            "a": {"b": {"c": true}}});
        assert_eq!(Value::Object(spec.clone()), expected);
        for path in ["backoff.factor", "a", "nothing.at.all"] {
            removal(path).expect("a path").apply(&mut spec);
        }
        assert_eq!(spec["backoff"], json!({"initial": "1s"}));
        assert!(!spec.contains_key("a") && !spec.contains_key("nothing"));
        for text in ["", "x", "=1", ".a=1", "a..b=1"] {
            assert!(assignment(text).is_err(), "{text}");
        }
    }
}
