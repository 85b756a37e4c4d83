//! Vercel paths, receipt handles and ids of duplicates: accepted values round-trip.
#![no_main]

use libfuzzer_sys::fuzz_target;
use millpond_api::vercel::handle::{ReceiptHandle, duplicate_id, original_of};
use millpond_api::vercel::path::{Names, VercelPath};

fuzz_target!(|text: &str| {
    if let Some(handle) = ReceiptHandle::parse(text) {
        assert_eq!(handle.render(), text);
    }
    if let Some(original) = original_of(text) {
        let salt = text.rsplit('_').next().and_then(|salt| u64::from_str_radix(salt, 16).ok());
        assert_eq!(duplicate_id(&original, salt.expect("hex digits")), text);
    }
    let _ = VercelPath::of(text).map(|path| path.region());
    let _ = (Names::decode(text, Some(text), text), Names::decode("t", None, text));
});
