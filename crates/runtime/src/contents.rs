//! A size-bounded cache of recently sent contents, which saves a read when a lease soon follows. Uncommitted
//! contents are never evicted, because the store does not have them yet. For the same reason, an uncommitted copy
//! of a content that is not cached is tracked with its source.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use millpond_rules::MessageCopy;
use millpond_rules::id::{CommitSequence, Sequence};
use millpond_rules::queue::MessageContent;
use millpond_store::checksum::damaged_content;

#[derive(Debug, Default)]
pub(crate) struct Contents {
    map: HashMap<Sequence, Arc<MessageContent>>,
    /// The entries in insertion order, each with the commit that stores it.
    order: VecDeque<(CommitSequence, Sequence)>,
    bytes: usize,
    /// Placeholders for messages with a damaged chunk, which a read of their content does not detect.
    damaged: HashMap<Sequence, Arc<MessageContent>>,
    /// The commit and the source of each uncommitted copy that is not cached. An entry outlives the deletion of
    /// its copy, which can be the source of a later one.
    sources: BTreeMap<Sequence, (CommitSequence, Sequence)>,
}

/// The overhead per entry.
const ENTRY_BYTES: usize = 128;
/// The number of stale entries in `order` that does not yet justify compaction.
const COMPACT_ENTRIES: usize = 4_096;

fn cost(content: &MessageContent) -> usize {
    content.held_bytes() + ENTRY_BYTES
}

impl Contents {
    pub(crate) fn insert(
        &mut self,
        commit: CommitSequence,
        sequence: Sequence,
        content: Arc<MessageContent>,
    ) {
        self.bytes += cost(&content);
        self.order.push_back((commit, sequence));
        if let Some(old) = self.map.insert(sequence, content) {
            self.bytes -= cost(&old);
        }
    }

    /// Caches a copy if its source is cached, and otherwise records the source until `commit` is durable.
    pub(crate) fn insert_copy(&mut self, commit: CommitSequence, copy: MessageCopy) {
        match self.get(copy.from).cloned() {
            Some(content) => self.insert(commit, copy.to, content),
            None => _ = self.sources.insert(copy.to, (commit, copy.from)),
        }
    }

    /// Returns the source of a copy that is neither cached nor durable.
    pub(crate) fn source_of(&self, copy: Sequence) -> Option<Sequence> {
        self.sources.get(&copy).map(|(_, source)| *source)
    }

    /// Forgets the sources of the copies that the store now has.
    pub(crate) fn forget_sources(&mut self, durable: CommitSequence) {
        self.sources.retain(|_, (commit, _)| *commit > durable);
    }

    pub(crate) fn get(&self, sequence: Sequence) -> Option<&Arc<MessageContent>> {
        self.damaged.get(&sequence).or_else(|| self.map.get(&sequence))
    }

    pub(crate) fn mark_damaged(&mut self, sequence: Sequence) {
        self.damaged.insert(sequence, damaged_content());
    }

    /// Removes a deleted message.
    pub(crate) fn remove(&mut self, sequence: Sequence) {
        if !self.damaged.is_empty() {
            self.damaged.remove(&sequence);
        }
        self.evict(sequence);
    }

    fn evict(&mut self, sequence: Sequence) {
        if let Some(old) = self.map.remove(&sequence) {
            self.bytes -= cost(&old);
        }
    }

    /// Evicts the oldest durable contents until at most `most` bytes remain.
    pub(crate) fn shrink(&mut self, most: usize, durable: CommitSequence) {
        self.compact();
        while let Some(&(commit, sequence)) = self.order.front() {
            let gone = !self.map.contains_key(&sequence);
            if !gone && (self.bytes <= most || commit > durable) {
                return;
            }
            self.order.pop_front();
            self.evict(sequence);
        }
    }

    /// Drops stale entries from `order` once they are the majority. Otherwise one long-lived content at the
    /// front would retain every entry after it.
    fn compact(&mut self) {
        if self.order.len() > 2 * self.map.len() + COMPACT_ENTRIES {
            self.order.retain(|(_, sequence)| self.map.contains_key(sequence));
        }
    }
}

#[cfg(test)]
mod tests {
    use millpond_rules::queue::DataKind;

    use super::*;

    #[test]
    fn a_long_lived_content_does_not_retain_stale_entries() {
        let content = Arc::new(MessageContent {
            attributes: "{}".into(),
            data_kind: DataKind::None,
            data: Vec::new().into(),
        });
        let mut contents = Contents::default();
        for number in 1..=100_000 {
            contents.insert(CommitSequence(number), Sequence(number), Arc::clone(&content));
            if number > 1 {
                contents.remove(Sequence(number));
            }
            contents.shrink(1 << 20, CommitSequence(number));
        }
        assert!(contents.get(Sequence(1)).is_some());
        assert!(contents.order.len() <= COMPACT_ENTRIES + 2, "{}", contents.order.len());
    }
}
