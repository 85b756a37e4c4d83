//! An environment's subscriptions, indexed by topic, event type and source.
//!
//! Each subscription has a slot, and each type and source maps to a bit set of slots. Matching intersects those
//! sets, so it never visits a subscription that does not match.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::record::SubscriptionRow;

#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    /// The slot of each ID.
    slots: BTreeMap<Box<str>, usize>,
    rows: Vec<Option<Arc<SubscriptionRow>>>,
    /// The subscriptions that are not paused, by topic ID.
    topics: BTreeMap<Box<str>, Filters>,
}

#[derive(Debug, Default)]
struct Filters {
    types: Index,
    /// Type prefixes by their length. An empty list of types is the empty prefix.
    prefixes: BTreeMap<usize, Index>,
    /// An empty list of sources is the empty source, which no subscription can name.
    sources: Index,
}

/// A bit set of slots for each key.
#[derive(Debug, Default)]
struct Index(BTreeMap<Box<str>, Vec<u64>>);

impl Index {
    fn set(&mut self, key: &str, slot: usize, present: bool) {
        let words = self.0.entry(key.into()).or_default();
        words.resize(words.len().max(slot / 64 + 1), 0);
        if let Some(word) = words.get_mut(slot / 64) {
            *word = *word & !(1 << (slot % 64)) | u64::from(present) << (slot % 64);
        }
        if words.iter().all(|word| *word == 0) {
            self.0.remove(key);
        }
    }
}

impl Subscriptions {
    pub(crate) fn get(&self, id: &str) -> Option<&Arc<SubscriptionRow>> {
        self.at(*self.slots.get(id)?)
    }

    fn at(&self, slot: usize) -> Option<&Arc<SubscriptionRow>> {
        self.rows.get(slot)?.as_ref()
    }

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    /// Iterates in the order of the IDs.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<SubscriptionRow>> {
        self.slots.values().filter_map(|slot| self.at(*slot))
    }

    /// Returns the IDs of a topic's subscriptions, including paused ones.
    pub(crate) fn of_topic(&self, topic: &str) -> Vec<Box<str>> {
        self.iter().filter(|row| *row.spec.topic == *topic).map(|row| row.id.clone()).collect()
    }

    pub(crate) fn is_listening(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    pub(crate) fn put(&mut self, row: Arc<SubscriptionRow>) {
        self.remove(&row.id);
        let slot = self.rows.iter().position(Option::is_none).unwrap_or(self.rows.len());
        self.index(&row, slot, true);
        self.slots.insert(row.id.clone(), slot);
        match self.rows.get_mut(slot) {
            Some(free) => *free = Some(row),
            None => self.rows.push(Some(row)),
        }
    }

    pub(crate) fn remove(&mut self, id: &str) {
        if let Some(slot) = self.slots.remove(id)
            && let Some(row) = self.rows.get_mut(slot).and_then(Option::take)
        {
            self.index(&row, slot, false);
        }
    }

    fn index(&mut self, row: &SubscriptionRow, slot: usize, present: bool) {
        let spec = &row.spec;
        if spec.paused {
            return;
        }
        let filters = self.topics.entry(spec.topic.clone()).or_default();
        for pattern in or_else(&spec.types, "*") {
            match pattern.strip_suffix('*') {
                Some(prefix) => filters.prefixes.entry(prefix.len()).or_default().set(prefix, slot, present),
                None => filters.types.set(pattern, slot, present),
            }
        }
        filters.prefixes.retain(|_, index| !index.0.is_empty());
        for source in or_else(&spec.sources, "") {
            filters.sources.set(source, slot, present);
        }
        if filters.sources.0.is_empty() {
            self.topics.remove(&spec.topic);
        }
    }

    /// Returns the active subscriptions that match, once each and ordered by ID.
    pub(crate) fn matching(&self, topic: &str, kind: &str, source: &str) -> Vec<&SubscriptionRow> {
        let Some(filters) = self.topics.get(topic) else { return Vec::new() };
        let prefixes = filters.prefixes.range(..=kind.len());
        let prefixes = prefixes.filter_map(|(length, index)| index.0.get(kind.get(..*length)?));
        let by_type: Vec<_> = prefixes.chain(filters.types.0.get(kind)).collect();
        let by_source: Vec<_> =
            [source, ""].into_iter().filter_map(|key| filters.sources.0.get(key)).collect();
        let union = |sets: &[&Vec<u64>], at: usize| {
            sets.iter().filter_map(|set| set.get(at)).fold(0, |all, word| all | word)
        };
        let mut rows = Vec::new();
        for at in 0..self.rows.len().div_ceil(64) {
            let mut word: u64 = union(&by_type, at) & union(&by_source, at);
            while word != 0 {
                rows.extend(self.at(at * 64 + word.trailing_zeros() as usize).map(|row| &**row));
                word &= word - 1;
            }
        }
        rows.sort_unstable_by_key(|row| &row.id);
        rows
    }
}

/// Iterates over a list, or over `fallback` if the list is empty.
fn or_else<'a>(list: &'a [Box<str>], fallback: &'a str) -> impl Iterator<Item = &'a str> {
    list.iter().map(|item| &**item).chain(list.is_empty().then_some(fallback))
}
