//! The WAL index shared by a database's connections: memory regions with stable addresses, and their locks.
#![allow(unsafe_code, reason = "SQLite takes this memory by its address")]

use std::sync::{Mutex, PoisonError};

use super::locks::SlotLocks;

/// The region size that SQLite requests.
pub(super) const REGION_BYTES: usize = 32 << 10;

/// An array of words, so that the memory is aligned as SQLite expects.
type Region = [u64; REGION_BYTES / 8];

/// One WAL index. It lives as long as the last handle that uses it.
#[derive(Debug, Default)]
pub(super) struct SharedMemory {
    regions: Mutex<Vec<Address>>,
    pub(super) locks: Mutex<SlotLocks>,
}

#[derive(Debug)]
struct Address(*mut Region);

// Safety: the address is only passed to SQLite, which guards the memory with `locks`.
unsafe impl Send for Address {}

impl SharedMemory {
    /// Returns a region's address, or `None` if it does not exist and `extend` is not set.
    pub(super) fn region(&self, index: usize, extend: bool) -> Option<*mut u8> {
        let mut regions = self.regions.lock().unwrap_or_else(PoisonError::into_inner);
        while extend && regions.len() <= index {
            regions.push(Address(Box::into_raw(Box::new([0; REGION_BYTES / 8]))));
        }
        regions.get(index).map(|address| address.0.cast())
    }
}

impl Drop for SharedMemory {
    fn drop(&mut self) {
        let regions = self.regions.get_mut().unwrap_or_else(PoisonError::into_inner);
        for Address(region) in regions.drain(..) {
            // Safety: it came from `Box::into_raw` above, and no handle is left that could use it.
            drop(unsafe { Box::from_raw(region) });
        }
    }
}
