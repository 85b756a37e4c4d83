//! The conformance suite for the [`millpond_store::Store`] contract.
//!
//! A backend's tests implement [`Place`] and call [`exercise`]. Each rule is a function named for its
//! requirement and runs on fresh storage. [`lifecycle`] is the workload for benchmarking backends.
//!
//! Each backend must test the following itself:
//! - power loss and torn writes, since dropping a store leaves the page cache intact;
//! - a full disk and the reserve, unreachable or damaged storage, and real `Unknown` outcomes (the suite
//!   calls [`Store::resolve`](millpond_store::Store::resolve) only after commits with a known outcome);
//! - bounds on memory, log size and latency;
//! - that the cost of scanning the first page does not grow with the rows deleted before it;
//! - wake-up latency, what `complete` waits for, non-default isolation levels, and snapshots older than a
//!   claim;
//! - simultaneous commits by two owners, which take turns here;
//! - extreme values: sequences above 2^40, and counters and log numbers above 2^63.

#![warn(missing_docs)]

mod app_transaction;
pub mod lifecycle;
pub mod rows;
mod rules;

use millpond_store::{Snapshots, StoreFactory};

pub use app_transaction::AppTransaction;
use rows::ENVIRONMENT;
pub use rules::{Rule, rules};

/// A backend's storage for one rule. It starts empty and is cleaned up when dropped.
pub trait Place {
    /// Opens a factory on the current data. Calling it again after all earlier handles are dropped simulates
    /// a restart.
    fn factory(&mut self) -> Box<dyn StoreFactory>;

    /// Copies the data as a backup would. No store is open.
    fn back_up(&mut self);

    /// Replaces the data with the copy. No store is open.
    fn restore(&mut self);

    /// Opens the data for export. No store is open. The default, `None`, skips the rule about snapshots.
    fn snapshots(&mut self) -> Option<Box<dyn Snapshots>> {
        None
    }

    /// Begins an application transaction in an existing environment. Several can be open at once. Returns
    /// `None` if the backend does not support external commands.
    fn app_transaction(&mut self, environment: &str) -> Option<Box<dyn AppTransaction>> {
        let _ = environment;
        None
    }
}

/// Runs every rule on fresh storage. Returns the names of the skipped rules: those about external commands,
/// if the backend does not support them.
///
/// # Panics
/// Panics if a rule fails. The last name printed identifies it.
pub fn exercise(new_place: impl Fn() -> Box<dyn Place>) -> Vec<&'static str> {
    let mut probe = new_place();
    probe.factory().create_environment(ENVIRONMENT).expect("an environment can be made");
    let has_transactions = probe.app_transaction(ENVIRONMENT).is_some();
    drop(probe);
    let mut left_out = Vec::new();
    for rule in rules() {
        if rule.is_external && !has_transactions {
            println!("left out: {}", rule.name);
            left_out.push(rule.name);
            continue;
        }
        println!("{}", rule.name);
        (rule.check)(new_place().as_mut());
    }
    left_out
}
