//! Released files that must never change: PostgreSQL migrations, and programs that the tests compile and run.

use base16ct::HexDisplay;

use sha2::{Digest as _, Sha256};

use crate::{Release, repository};

#[test]
fn released_files_are_unedited() {
    for line in Release::ALL.map(|release| release.text("SHA256SUMS")).concat().lines() {
        let (expected, path) = line.split_once("  ").unwrap();
        let bytes = std::fs::read(repository(path)).unwrap();
        assert_eq!(
            format!("{:x}", HexDisplay(&Sha256::digest(bytes))),
            expected,
            "{path} is released: restore it and add a new file"
        );
    }
}
