//! Runs the conformance suite on the in-memory store.

use millpond_store::{MemoryDisk, Snapshots, StoreFactory};
use millpond_store_conformance::{AppTransaction, Place, exercise};

#[derive(Default)]
struct Memory {
    disk: MemoryDisk,
    copy: MemoryDisk,
}

impl Place for Memory {
    fn factory(&mut self) -> Box<dyn StoreFactory> {
        Box::new(self.disk.clone())
    }

    fn back_up(&mut self) {
        self.copy = self.disk.copy();
    }

    fn restore(&mut self) {
        self.disk.restore(&self.copy);
    }

    fn snapshots(&mut self) -> Option<Box<dyn Snapshots>> {
        Some(Box::new(self.disk.clone()))
    }

    fn app_transaction(&mut self, environment: &str) -> Option<Box<dyn AppTransaction>> {
        Some(Box::new(self.disk.app_transaction(environment)))
    }
}

#[test]
fn the_memory_store_passes_the_conformance_suite() {
    assert_eq!(exercise(|| Box::<Memory>::default()), [""; 0]);
}

#[test]
fn a_copy_on_a_separate_disk_opens_as_a_restore() {
    let disk = MemoryDisk::new();
    drop(disk.open("e").expect("it opens"));
    let (_, opened) = disk.copy().open("e").expect("it opens");
    assert_eq!(opened.lineage, millpond_store::Lineage::Restored);
    assert_eq!(disk.open("e").expect("it opens").1.lineage, millpond_store::Lineage::Restarted);
}
