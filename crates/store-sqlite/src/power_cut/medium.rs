//! One simulated disk: its files, its directory and its scheduled faults.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Weak;

use super::fault::{Fault, Operation};
use super::image::Image;
use super::locks::FileLocks;
use super::shared_memory::SharedMemory;

/// Why an operation failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Failure {
    Full,
    Io,
    NotFound,
}

/// The state of a disk.
#[derive(Debug, Default)]
pub(super) struct Medium {
    /// Files by number, in creation order, so that a power cut is deterministic.
    files: BTreeMap<u64, File>,
    /// The visible directory, and the durable one.
    names: BTreeMap<String, u64>,
    durable_names: BTreeMap<String, u64>,
    next_file: u64,
    /// Incremented by each power cut or kill. Handles from an earlier generation only return errors.
    pub(super) generation: u64,
    pub(super) operations: u64,
    pub(super) operations_left: Option<u64>,
    pub(super) fault: Option<Fault>,
    pub(super) capacity: Option<u64>,
    pub(super) reserve: u64,
    /// Lineage and commit of each database (`lineage.rs`).
    pub(super) marks: BTreeMap<String, (String, u64)>,
}

/// One file and the state that its connections share.
#[derive(Debug, Default)]
pub(super) struct File {
    pub(super) image: Image,
    pub(super) locks: FileLocks,
    /// Lives while a connection uses it. Once it is gone, the next connection must recover the WAL.
    pub(super) shared_memory: Weak<SharedMemory>,
}

impl Medium {
    pub(super) fn used_bytes(&self) -> u64 {
        self.names
            .values()
            .filter_map(|number| self.files.get(number))
            .map(|file| file.image.len() as u64)
            .sum()
    }

    pub(super) fn exists(&self, name: &str) -> bool {
        self.names.contains_key(name)
    }

    /// Returns a file's number, creating the file if it is missing and `create` is set.
    pub(super) fn open(&mut self, name: &str, create: bool) -> Result<u64, Failure> {
        self.check_power()?;
        if let Some(number) = self.names.get(name) {
            return Ok(*number);
        }
        if !create {
            return Err(Failure::NotFound);
        }
        self.next_file += 1;
        self.files.insert(self.next_file, File::default());
        self.names.insert(name.to_owned(), self.next_file);
        Ok(self.next_file)
    }

    pub(super) fn delete(&mut self, name: &str, flush: bool) -> Result<(), Failure> {
        self.step()?;
        self.names.remove(name).ok_or(Failure::NotFound)?;
        if flush {
            if self.strikes(Operation::Flush, None) {
                return Err(Failure::Io);
            }
            self.durable_names.remove(name);
        }
        Ok(())
    }

    /// Returns a file, or fails if `generation` is not the current one.
    pub(super) fn file(&mut self, generation: u64, number: u64) -> Result<&mut File, Failure> {
        self.check_power()?;
        if generation != self.generation {
            return Err(Failure::Io);
        }
        self.files.get_mut(&number).ok_or(Failure::Io)
    }

    pub(super) fn write(
        &mut self,
        generation: u64,
        number: u64,
        offset: usize,
        data: &[u8],
    ) -> Result<(), Failure> {
        let length = self.file(generation, number)?.image.len();
        let growth = (offset + data.len()).saturating_sub(length) as u64;
        if growth > 0
            && let Some(capacity) = self.capacity
            && self.used_bytes() + self.reserve + growth > capacity
        {
            return Err(Failure::Full);
        }
        self.step()?;
        if self.strikes(Operation::Write, Some(number)) {
            let (written, _) = data.split_at(data.len() / 2);
            self.file(generation, number)?.image.write(offset, written);
            return Err(Failure::Io);
        }
        self.file(generation, number)?.image.write(offset, data);
        Ok(())
    }

    pub(super) fn truncate(&mut self, generation: u64, number: u64, length: usize) -> Result<(), Failure> {
        self.file(generation, number)?;
        self.step()?;
        if self.strikes(Operation::Write, Some(number)) {
            return Err(Failure::Io);
        }
        self.file(generation, number)?.image.truncate(length);
        Ok(())
    }

    /// Flushes a file and, as Linux file systems do, its directory entry.
    pub(super) fn flush(&mut self, generation: u64, number: u64) -> Result<(), Failure> {
        self.file(generation, number)?;
        self.step()?;
        if self.strikes(Operation::Flush, Some(number)) {
            let mut seed = self.operations;
            let mut random = || {
                seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
                seed >> 33
            };
            self.file(generation, number)?.image.flush_some(&mut random);
            return Err(Failure::Io);
        }
        self.file(generation, number)?.image.flush();
        for (name, &found) in &self.names {
            if found == number {
                self.durable_names.insert(name.clone(), number);
            }
        }
        Ok(())
    }

    pub(super) fn flush_directory_of(&mut self, file: &Path) -> Result<(), Failure> {
        self.step()?;
        if self.strikes(Operation::Flush, None) {
            return Err(Failure::Io);
        }
        let is_inside = |name: &String| Path::new(name).parent() == file.parent();
        self.durable_names.retain(|name, _| !is_inside(name));
        self.durable_names.extend(self.names.clone().into_iter().filter(|(name, _)| is_inside(name)));
        Ok(())
    }

    /// Returns whether an operation on a file, or on a directory for `None`, is scheduled to fail.
    fn strikes(&mut self, operation: Operation, file: Option<u64>) -> bool {
        let Some(fault) = &mut self.fault else { return false };
        let entry = self.names.iter().find(|(_, number)| Some(**number) == file);
        fault.strikes(operation, entry.map_or("", |(name, _)| name))
    }

    /// Writes a file's visible contents over themselves, and flushes them.
    pub(super) fn rewrite(&mut self, name: &str) -> Result<(), Failure> {
        let (generation, number) = (self.generation, self.open(name, false)?);
        let content = self.file(generation, number)?.image.content().to_vec();
        self.write(generation, number, 0, &content)?;
        self.flush(generation, number)
    }

    /// Invalidates all handles, and releases their locks and shared memory.
    pub(super) fn close_all(&mut self) {
        self.generation += 1;
        for file in self.files.values_mut() {
            file.locks = FileLocks::default();
            file.shared_memory = Weak::new();
        }
    }

    pub(super) fn power_cut(&mut self, random: &mut dyn FnMut() -> u64) {
        self.close_all();
        self.operations_left = None;
        self.fault = None;
        let seen = std::mem::take(&mut self.names);
        let durable = std::mem::take(&mut self.durable_names);
        let all: std::collections::BTreeSet<&String> = seen.keys().chain(durable.keys()).collect();
        // Sorted in creation order: names are random, and must not determine which random value a file gets.
        let mut all: Vec<(Option<u64>, Option<u64>, &String)> =
            all.into_iter().map(|name| (seen.get(name).copied(), durable.get(name).copied(), name)).collect();
        all.sort_unstable();
        for (seen, durable, name) in all {
            let kept = if seen == durable || random().is_multiple_of(2) { seen } else { durable };
            if let Some(number) = kept {
                self.names.insert(name.clone(), number);
            }
        }
        self.durable_names.clone_from(&self.names);
        let kept: std::collections::BTreeSet<u64> = self.names.values().copied().collect();
        self.files.retain(|number, _| kept.contains(number));
        for file in self.files.values_mut() {
            file.image.flush_some(random);
            file.image.forget_pending();
        }
    }

    pub(super) fn back_up(&self) -> BTreeMap<String, Vec<u8>> {
        let content = |number: &u64| self.files.get(number).map(|file| file.image.content().to_vec());
        let files = self.names.iter();
        files.filter_map(|(name, number)| content(number).map(|content| (name.clone(), content))).collect()
    }

    pub(super) fn restore(&mut self, backup: &BTreeMap<String, Vec<u8>>) {
        self.generation += 1;
        self.names.clear();
        self.files.clear();
        for (name, content) in backup {
            self.next_file += 1;
            self.files.insert(self.next_file, File { image: Image::of(content.clone()), ..File::default() });
            self.names.insert(name.clone(), self.next_file);
        }
        self.durable_names.clone_from(&self.names);
    }

    fn check_power(&self) -> Result<(), Failure> {
        if self.operations_left == Some(0) { Err(Failure::Io) } else { Ok(()) }
    }

    /// Counts a mutating operation, and fails if the power is off.
    fn step(&mut self) -> Result<(), Failure> {
        self.check_power()?;
        self.operations += 1;
        if let Some(left) = &mut self.operations_left {
            *left -= 1;
        }
        self.check_power()
    }
}
