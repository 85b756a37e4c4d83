//! Serde adapters that the stored JSON formats share.

use std::convert::Infallible;
use std::time::Duration;

use millpond_rules::id::{LogNumber, QueueNumber, Sequence, Uid};
use millpond_rules::time::Timestamp;
use serde_with::serde_conv;

/// Lets a `#[serde(remote)]` definition be used inside `Option`, `Vec` and `Box`.
macro_rules! nestable {
    ($definition:ty, $remote:ty) => {
        impl serde_with::SerializeAs<$remote> for $definition {
            fn serialize_as<S: serde::Serializer>(value: &$remote, to: S) -> Result<S::Ok, S::Error> {
                Self::serialize(value, to)
            }
        }

        impl<'de> serde_with::DeserializeAs<'de, $remote> for $definition {
            fn deserialize_as<D: serde::Deserializer<'de>>(from: D) -> Result<$remote, D::Error> {
                Self::deserialize(from)
            }
        }
    };
}
pub(super) use nestable;

/// The result of a conversion that cannot fail.
pub(super) type Always<T> = Result<T, Infallible>;

serde_conv!(pub(super) Millis, Timestamp, |at: &Timestamp| at.as_millis(), |ms| Always::Ok(Timestamp::from_millis(ms)));
serde_conv!(pub(super) StoredLogNumber, LogNumber, |n: &LogNumber| n.0, |n| Always::Ok(LogNumber(n)));
serde_conv!(pub(super) StoredQueueNumber, QueueNumber, |n: &QueueNumber| n.0, |n| Always::Ok(QueueNumber(n)));
serde_conv!(pub(super) StoredSequence, Sequence, |n: &Sequence| n.0, |n| Always::Ok(Sequence(n)));
serde_conv!(pub(super) Hex, Uid, |uid: &Uid| format!("{:032x}", uid.0), |hex: String| u128::from_str_radix(&hex, 16).map(Uid));
serde_conv!(pub(super) Seconds, Duration, format_seconds, |text: String| parse_seconds(&text).ok_or("not a duration"));

/// Formats decimal seconds with an `s`, exact to the nanosecond.
fn format_seconds(duration: &Duration) -> String {
    let decimal = format!("{}.{:09}", duration.as_secs(), duration.subsec_nanos());
    format!("{}s", decimal.trim_end_matches('0').trim_end_matches('.'))
}

fn parse_seconds(text: &str) -> Option<Duration> {
    let text = text.strip_suffix('s')?;
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    if fraction.len() > 9 {
        return None;
    }
    Some(Duration::new(seconds.parse().ok()?, format!("{fraction:0<9}").parse().ok()?))
}
