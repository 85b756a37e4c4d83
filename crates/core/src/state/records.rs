//! Loads records when an environment opens, and adds changed ones to a commit.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::change::ChangeSet;
use crate::planted;
use crate::record::{Record, RecordKey};
use crate::state::Core;

impl Core {
    /// Supplies the stored records. Call it before the first command; without it, the core assumes that the store
    /// cannot keep records and refuses to create subscriptions.
    pub fn load_records(&mut self, records: Vec<Record>) {
        self.keeps_records = true;
        for record in records {
            match record {
                Record::FanOut(_) if planted!(FanOutForgotten) => {}
                Record::FanOut(row) => self.fan_outs.put(row),
                Record::Subscription(row) => self.subscriptions.put(row),
            }
        }
    }

    pub(super) fn seal_records(&self, touched: BTreeSet<RecordKey>, changes: &mut ChangeSet) {
        for key in touched {
            let record = match &key {
                RecordKey::FanOut(entered) => self.fan_outs.get(*entered).cloned().map(Record::FanOut),
                RecordKey::Subscription(id) => {
                    self.subscriptions.get(id).map(Arc::clone).map(Record::Subscription)
                }
            };
            match record {
                Some(record) => changes.records_put.push(record),
                None => changes.records_removed.push(key),
            }
        }
    }
}
