//! Message ids: the parser never panics, and accepted ids round-trip.
#![no_main]

use libfuzzer_sys::fuzz_target;
use millpond_rules::id::MessageId;

fuzz_target!(|text: &str| {
    if let Ok(id) = text.parse::<MessageId>() {
        assert_eq!(id.to_string(), text);
    }
});
