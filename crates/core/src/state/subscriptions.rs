//! An environment's subscriptions, indexed by topic, event type and source.
//!
//! Matching looks up the candidates by type and by source and checks the smaller set, so subscriptions that
//! cannot match cost nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::event::SubscriptionSpec;
use crate::record::SubscriptionRow;

type Ids = BTreeSet<Box<str>>;

#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    rows: BTreeMap<Box<str>, Arc<SubscriptionRow>>,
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

#[derive(Debug, Default)]
struct Index(BTreeMap<Box<str>, Ids>);

impl Index {
    fn set(&mut self, key: &str, id: &str, present: bool) {
        let ids = self.0.entry(key.into()).or_default();
        if present {
            ids.insert(id.into());
        } else {
            ids.remove(id);
        }
        if ids.is_empty() {
            self.0.remove(key);
        }
    }
}

impl Subscriptions {
    pub(crate) fn get(&self, id: &str) -> Option<&Arc<SubscriptionRow>> {
        self.rows.get(id)
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<SubscriptionRow>> {
        self.rows.values()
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
        self.index(&row, true);
        self.rows.insert(row.id.clone(), row);
    }

    pub(crate) fn remove(&mut self, id: &str) {
        if let Some(row) = self.rows.remove(id) {
            self.index(&row, false);
        }
    }

    fn index(&mut self, row: &SubscriptionRow, present: bool) {
        let spec = &row.spec;
        if spec.paused {
            return;
        }
        let filters = self.topics.entry(spec.topic.clone()).or_default();
        for pattern in or_else(&spec.types, "*") {
            match pattern.strip_suffix('*') {
                Some(prefix) => {
                    filters.prefixes.entry(prefix.len()).or_default().set(prefix, &row.id, present)
                }
                None => filters.types.set(pattern, &row.id, present),
            }
        }
        filters.prefixes.retain(|_, index| !index.0.is_empty());
        for source in or_else(&spec.sources, "") {
            filters.sources.set(source, &row.id, present);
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
        let size = |sets: &[&Ids]| sets.iter().map(|ids| ids.len()).sum::<usize>();
        let candidates = if size(&by_type) <= size(&by_source) { by_type } else { by_source };
        let ids: BTreeSet<_> = candidates.into_iter().flatten().collect();
        let rows = ids.into_iter().filter_map(|id| self.rows.get(id));
        rows.map(|row| &**row).filter(|row| matches(&row.spec, kind, source)).collect()
    }
}

/// Iterates over a list, or over `fallback` if the list is empty.
fn or_else<'a>(list: &'a [Box<str>], fallback: &'a str) -> impl Iterator<Item = &'a str> {
    list.iter().map(|item| &**item).chain(list.is_empty().then_some(fallback))
}

fn matches(spec: &SubscriptionSpec, kind: &str, source: &str) -> bool {
    let fits =
        |pattern: &str| pattern.strip_suffix('*').map_or(pattern == kind, |prefix| kind.starts_with(prefix));
    or_else(&spec.types, "*").any(fits) && or_else(&spec.sources, source).any(|own| own == source)
}
