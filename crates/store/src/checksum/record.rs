//! Checksums of job entries. An entry is stored as `{"job":[KEY,VALUE]}`, and its checksum is a third element that
//! covers the text before it. So no table has a column for it, and the paths that SQL views read are unchanged.

use std::fmt::Write as _;

use millpond_rules::job::{JobEntry, JobKey, JobValue};
use millpond_rules::record::Record;

use crate::persisted::{record_from_text, record_to_text};

const END: &str = "]}";

/// Returns the text to store for a record, which has a checksum if its kind has one.
#[must_use]
pub fn with_checksum(record: &Record) -> String {
    let mut text = record_to_text(record);
    if matches!(record, Record::Job(entry) if entry.key.checked_part().is_some()) {
        text.truncate(text.len() - END.len());
        let checksum = crc32fast::hash(text.as_bytes());
        let _ = write!(text, ",{checksum}{END}");
    }
    text
}

/// Decodes the record that is stored under a key. Its text is `None` if it is not UTF-8. Returns `None` for a damaged
/// record of a kind without a checksum, since the rules cannot do without those.
#[must_use]
pub fn record_or_damaged(key: &str, text: Option<&str>) -> Option<Record> {
    if key.starts_with("job/") {
        job_entry_or_damaged(key, text).map(Record::Job)
    } else {
        record_from_text(text?)
    }
}

/// As [`record_or_damaged`], for a job entry.
#[must_use]
pub fn job_entry_or_damaged(key: &str, text: Option<&str>) -> Option<JobEntry> {
    let key = key.strip_prefix("job/")?;
    match text.and_then(intact_record) {
        Some(Record::Job(entry)) if *entry.key.0 == *key => Some(entry),
        _ => {
            let key = JobKey(key.into());
            key.checked_part().map(|_| JobEntry { key, value: JobValue::Damaged })
        }
    }
}

/// A value ends with a brace or a quotation mark, so only a checksum can parse as a number there. If damage hides the
/// checksum, what remains of it keeps the text from being decoded.
fn intact_record(text: &str) -> Option<Record> {
    let body = text.strip_suffix(END)?;
    let Some(covered) = body.trim_end_matches(|last: char| last.is_ascii_digit()).strip_suffix(',') else {
        return record_from_text(text);
    };
    let stored: u32 = body[covered.len() + 1..].parse().ok()?;
    (stored == crc32fast::hash(covered.as_bytes())).then(|| record_from_text(&[covered, END].concat()))?
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "job/00000001/output/000000000002";
    const UNCHECKED: &str = r#"{"job":["00000001/output/000000000002",{"text":"[1,234567]"}]}"#;
    /// The checksum is from Python's `zlib.crc32`.
    const CHECKED: &str = r#"{"job":["00000001/output/000000000002",{"text":"[1,234567]"},312587328]}"#;

    #[test]
    fn an_entry_keeps_its_stored_format_and_an_older_one_is_accepted() {
        let record = record_from_text(UNCHECKED).unwrap();
        assert_eq!(with_checksum(&record), CHECKED);
        for text in [CHECKED, UNCHECKED] {
            assert_eq!(record_or_damaged(KEY, Some(text)).as_ref(), Some(&record));
        }
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        for bit in 0..CHECKED.len() * 8 {
            let mut bytes = CHECKED.as_bytes().to_vec();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let entry = job_entry_or_damaged(KEY, std::str::from_utf8(&bytes).ok()).unwrap();
            assert_eq!((&*entry.key.0, entry.value), (&KEY[4..], JobValue::Damaged), "bit {bit}");
        }
    }

    #[test]
    fn a_copy_of_a_damaged_entry_stays_damaged() {
        let damaged = record_or_damaged(KEY, None).unwrap();
        assert_eq!(record_or_damaged(KEY, Some(&with_checksum(&damaged))), Some(damaged));
    }

    #[test]
    fn an_unreadable_entry_of_another_kind_is_not_passed_over() {
        assert_eq!(record_or_damaged("job/00000001/blocked/", Some("{")), None);
    }
}
