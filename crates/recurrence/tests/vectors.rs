//! Checks `vectors.json`, which the TypeScript SDK checks too. Each vector lists the first occurrences after
//! `from`, and matches the output of `previewSchedule` in pg-boss 12.38.0.

use millpond_recurrence::Recurrence;

#[derive(Debug, serde::Deserialize)]
struct Vector {
    expression: String,
    time_zone: String,
    from: String,
    occurrences: Vec<String>,
    /// Replaces them where pg-boss skips a time that daylight saving leaves out.
    server_occurrences: Option<Vec<String>>,
}

fn at(text: &str) -> i64 {
    text.parse::<jiff::Timestamp>().unwrap().as_millisecond()
}

#[test]
fn both_searches_return_the_occurrences_of_every_vector() {
    let vectors: Vec<Vector> = serde_json::from_str(include_str!("vectors.json")).unwrap();
    assert!(!vectors.is_empty());
    for vector in vectors {
        let recurrence = Recurrence::parse(&vector.expression, &vector.time_zone).unwrap();
        let from = at(&vector.from);
        let mut previous = None;
        for text in vector.server_occurrences.as_ref().unwrap_or(&vector.occurrences) {
            let expected = at(text);
            assert_eq!(recurrence.next_after(previous.unwrap_or(from)), Some(expected), "{text} {vector:?}");
            assert_eq!(recurrence.latest_in(from, expected), Some(expected), "{text} {vector:?}");
            assert_eq!(recurrence.latest_in(from, expected - 1), previous, "{text} {vector:?}");
            previous = Some(expected);
        }
    }
}
