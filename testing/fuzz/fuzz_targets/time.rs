//! Timestamps: accepted values round-trip.
#![no_main]

use libfuzzer_sys::fuzz_target;
use millpond_api::time;

fuzz_target!(|text: &str| {
    if let Ok(millis) = time::parse(text) {
        assert_eq!(time::parse(&time::render(millis)), Ok(millis));
    }
});
