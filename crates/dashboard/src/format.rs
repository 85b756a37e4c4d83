//! The template filters that format counts, sizes, durations and times.

use std::time::{SystemTime, UNIX_EPOCH};

use millpond_api::{duration, time};
use minijinja::{Environment, State, Value};

use crate::zone::Zone;

pub(crate) fn add_filters(templates: &mut Environment<'_>) {
    let count = |value: Value| value.to_string().parse::<u64>().unwrap_or_default();
    templates.add_filter("number", move |value| number(count(value)));
    templates.add_filter("counted", move |value, noun: &str| counted(count(value), noun));
    templates.add_filter("bytes", move |value| bytes(count(value)));
    templates.add_filter("seconds", seconds);
    templates.add_filter("duration", |text: String| readable_duration(&text));
    templates.add_filter("relative", |text: &str| {
        time::parse(text).map_or(String::new(), |at| relative(at, now()))
    });
    templates.add_filter("elapsed", |start: &str, end: Option<&str>| {
        match (time::parse(start), end.map_or(Ok(now()), time::parse)) {
            (Ok(start), Ok(end)) => seconds((end - start).max(0) as f64 / 1e3),
            _ => String::new(),
        }
    });
    templates.add_filter("readable_times", |state: &State, text: String| {
        let zone = Zone::named(state.lookup("zone").unwrap_or_default().as_str().unwrap_or_default());
        readable_times(&text, now(), &zone)
    });
    templates.add_filter("compact", compact);
    templates.add_filter("sentence", |text: String| sentence(&text));
}

/// Returns the current time in milliseconds.
pub(crate) fn now() -> i64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX)
}

pub(crate) fn number(count: u64) -> String {
    if count < 1_000 { count.to_string() } else { format!("{},{:03}", number(count / 1_000), count % 1_000) }
}

pub(crate) fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", number(count), if count == 1 { "" } else { "s" })
}

/// Writes `value` in the largest unit that it reaches, with one decimal if it is small.
fn scaled(value: f64, units: &[(f64, &str)]) -> String {
    let (size, unit) = units.iter().rfind(|(size, _)| value >= *size).unwrap_or(&units[0]);
    let amount = value / size;
    format!("{}{unit}", if amount < 100.0 { (amount * 10.0).round() / 10.0 } else { amount.round() })
}

pub(crate) fn compact(value: f64) -> String {
    scaled(value, &[(1.0, ""), (1e3, "k"), (1e6, "M"), (1e9, "G")])
}

fn bytes(count: u64) -> String {
    scaled(count as f64, &[(1.0, " B"), (1_024.0, " KiB"), (1_048_576.0, " MiB")])
}

const TIME_UNITS: [(f64, &str); 5] =
    [(0.001, " ms"), (1.0, " s"), (60.0, " min"), (3_600.0, " h"), (86_400.0, " d")];

pub(crate) fn seconds(seconds: f64) -> String {
    scaled(seconds, &TIME_UNITS)
}

/// Writes one of the API's durations without rounding, in the largest unit that divides it. Other text is unchanged.
pub(crate) fn readable_duration(text: &str) -> String {
    let Some(parsed) = duration::parse(text).ok().filter(|_| text.ends_with('s')) else {
        return text.to_owned();
    };
    // `as_secs_f64` rounds twice, which turns 3.47 into 3.4699999999999998.
    let seconds = parsed.as_nanos() as f64 / 1e9;
    let unit = TIME_UNITS[1..].iter().rfind(|(size, _)| seconds >= *size && seconds % size == 0.0);
    let (size, unit) = unit.unwrap_or(&TIME_UNITS[1]);
    format!("{}{unit}", seconds / size)
}

fn relative(at: i64, now: i64) -> String {
    let distance = at.abs_diff(now) as f64 / 1e3;
    match TIME_UNITS[1..].iter().rfind(|(size, _)| distance >= *size) {
        None => "now".to_owned(),
        Some((size, unit)) if at > now => format!("in {}{unit}", (distance / size).round()),
        Some((size, unit)) => format!("{}{unit} ago", (distance / size).floor()),
    }
}

/// Shortens the RFC 3339 times and the retention in one of the API's sentences, omitting today's date.
fn readable_times(text: &str, now: i64, zone: &Zone) -> String {
    let today = zone.format(now, "%F");
    let mut previous = String::new();
    let shorten = |word: &str| {
        let stamp = word.trim_end_matches(['.', ',', ';', ':', ')']);
        if std::mem::replace(&mut previous, word.to_owned()) == "for" {
            return readable_duration(stamp) + &word[stamp.len()..];
        }
        let Ok(at) = time::parse(stamp) else { return word.to_owned() };
        let pattern = if zone.format(at, "%F") == today { "%T %Z" } else { "%F %T %Z" };
        zone.format(at, pattern) + &word[stamp.len()..]
    };
    text.split(' ').map(shorten).collect::<Vec<_>>().join(" ")
}

/// Capitalizes the first letter, and leaves the others as they are.
fn sentence(text: &str) -> String {
    let mut characters = text.chars();
    characters.next().into_iter().flat_map(char::to_uppercase).chain(characters).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_have_separators_and_units() {
        assert_eq!(number(10_002_030), "10,002,030");
        assert_eq!([counted(1, "job"), counted(0, "job")], ["1 job", "0 jobs"]);
        assert_eq!([compact(0.0), compact(1_500.0), bytes(2_048)], ["0", "1.5k", "2 KiB"]);
        assert_eq!([seconds(0.25), seconds(90.0)], ["250 ms", "1.5 min"]);
        assert_eq!(readable_duration("3.470s"), "3.47 s");
        assert_eq!(["1.500s", "90s", "345600s", "0"].map(readable_duration), ["1.5 s", "90 s", "4 d", "0"]);
    }

    #[test]
    fn times_are_relative_or_short() {
        assert_eq!([0, 200_000, 7_400_000].map(|at| relative(at, 200_000)), ["3 min ago", "now", "in 2 h"]);
        assert_eq!(readable_times("retained for 21600s.", 0, &Zone::default()), "retained for 6 h.");
        assert_eq!(
            readable_times("1970-01-01T23:00:00Z", 86_400_000, &Zone::named("Asia/Tokyo")),
            "08:00:00 JST"
        );
        assert_eq!(
            readable_times(
                "between 1970-01-01T23:00:00Z and 1970-01-02T00:00:01.500Z.",
                86_400_000,
                &Zone::named("unknown")
            ),
            "between 1970-01-01 23:00:00 UTC and 00:00:01 UTC."
        );
    }
}
