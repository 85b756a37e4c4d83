//! Released files that must never change: PostgreSQL migrations, and programs that the tests compile and run.

use sha2::{Digest as _, Sha256};

#[test]
fn released_files_are_unedited() {
    for line in crate::fixture("SHA256SUMS").lines() {
        let (expected, path) = line.split_once("  ").unwrap();
        let bytes = std::fs::read(format!("{}/../../{path}", env!("CARGO_MANIFEST_DIR"))).unwrap();
        assert_eq!(
            format!("{:x}", Sha256::digest(bytes)),
            expected,
            "{path} is released: restore it and add a new file"
        );
    }
}
