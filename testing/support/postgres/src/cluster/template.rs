//! Creates a cluster's data directory by copying a template, which is several times faster than `initdb`.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::atomic::{AtomicBool, Ordering};

use super::{Cluster, INITDB_OPTIONS, copy};

impl Cluster {
    pub(super) fn initialize(&self) -> anyhow::Result<()> {
        // Copies share a system identifier, by which the store tells clusters apart. A test's second cluster needs its own.
        static USED: AtomicBool = AtomicBool::new(false);
        if USED.swap(true, Ordering::Relaxed) {
            return self.initialize_with(&[]);
        }
        let version =
            self.installation.command("initdb").current_dir(&self.directory).arg("--version").output()?;
        let mut key = DefaultHasher::new();
        (version.stdout, INITDB_OPTIONS, rustix::process::geteuid()).hash(&mut key);
        // In `target/PROFILE`, so that all test binaries share it and `cargo clean` removes it.
        let program = std::env::current_exe()?;
        let lock_of_profile =
            program.ancestors().map(|directory| directory.join(".cargo-lock")).find(|file| file.exists());
        let template = lock_of_profile
            .unwrap_or(program)
            .with_file_name(format!("postgres-template-{:x}", key.finish()));
        let lock = File::create(template.with_extension("lock"))?;
        lock.lock()?;
        if template.exists() {
            drop(lock);
            return copy(&template, &self.data);
        }
        self.initialize_with(&[])?;
        let partial = template.with_extension(crate::unique_name());
        copy(&self.data, &partial)?;
        Ok(fs::rename(partial, template)?)
    }
}
