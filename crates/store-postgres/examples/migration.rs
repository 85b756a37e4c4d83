//! Copies source files from `sql/` into the newest migration, unless that is released.

#[path = "../tests/it/migration_text.rs"]
mod migration_text;

use std::path::Path;

fn main() {
    if let Some((path, text)) = migration_text::stale_migration(Path::new(env!("CARGO_MANIFEST_DIR"))) {
        std::fs::write(path, text).expect("the migration can be written");
    }
}
