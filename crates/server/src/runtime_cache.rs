//! The in-memory runtime cache, in which Vercel applications keep task results. It is not persisted.
//!
//! Keys, values, tags and overhead count towards the capacity. `quick_cache` evicts unread entries first,
//! oldest first. Expiry uses the engine's clock and is lazy: an expired value takes space until it is read or
//! evicted.
//!
//! Invariant: usage never exceeds `bytes_max`, and a value of the maximum size always fits.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use millpond_api::limits::{
    VERCEL_CACHE_KEY_BYTES_MAX, VERCEL_CACHE_TAG_BYTES_MAX, VERCEL_CACHE_TAGS_MAX,
    VERCEL_CACHE_VALUE_BYTES_MAX,
};
use millpond_api::vercel::cache::CacheOptions;
use millpond_rules::time::Timestamp;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{DefaultHashBuilder, OptionsBuilder, Weighter};

/// The minimum capacity of the runtime cache, in bytes.
pub const RUNTIME_CACHE_BYTES_MIN: usize = 8 << 20;
/// The maximum capacity of the runtime cache, in bytes.
pub const RUNTIME_CACHE_BYTES_MAX: usize = 1 << 30;

/// The overhead charged per entry: its map slot, its allocations and the map's records of evicted keys.
const VALUE_COST_BYTES: usize = 256;
/// The overhead charged per tag.
const TAG_COST_BYTES: usize = 32;
/// The target shard size. Each shard has a lock and an equal part of the capacity; smaller shards would hold
/// too few large values.
const SHARD_BYTES: usize = 16 << 20;
/// The fraction of a shard for hot entries (inserted first, or read since); the rest is a queue of new
/// entries. Task results are read at most once, so new entries need more room than `quick_cache`'s default of
/// 3%.
const HOT_FRACTION: f64 = 0.5;
/// The assumed value size, used to estimate the number of entries and so how many evicted keys the map tracks.
const VALUE_BYTES_GUESS: usize = 4 << 10;

const _: () = {
    let tags = VERCEL_CACHE_TAGS_MAX * (VERCEL_CACHE_TAG_BYTES_MAX + TAG_COST_BYTES);
    let largest = VALUE_COST_BYTES + VERCEL_CACHE_KEY_BYTES_MAX + VERCEL_CACHE_VALUE_BYTES_MAX + tags;
    // The map refuses entries that are larger than a shard's hot fraction.
    assert!((largest as f64) < RUNTIME_CACHE_BYTES_MIN as f64 * HOT_FRACTION);
    assert!(RUNTIME_CACHE_BYTES_MIN <= SHARD_BYTES && SHARD_BYTES <= RUNTIME_CACHE_BYTES_MAX);
};

/// The cache.
pub(crate) struct RuntimeCache {
    values: Cache<Box<str>, Arc<CacheEntry>, Weights>,
    bytes_max: u64,
    hits: AtomicU64,
    misses: AtomicU64,
    /// The ownership generation in which the values were stored.
    generation: Mutex<u64>,
}

/// A value with its tags and expiry time.
struct CacheEntry {
    value: Bytes,
    tags: Box<[Box<str>]>,
    ends_at: Timestamp,
}

impl CacheEntry {
    fn is_expired(&self, now: Timestamp) -> bool {
        self.ends_at <= now
    }
}

#[derive(Clone)]
struct Weights;

impl Weighter<Box<str>, Arc<CacheEntry>> for Weights {
    fn weight(&self, key: &Box<str>, kept: &Arc<CacheEntry>) -> u64 {
        let tags: usize = kept.tags.iter().map(|tag| tag.len() + TAG_COST_BYTES).sum();
        count(VALUE_COST_BYTES + key.len() + kept.value.len() + tags)
    }
}

/// The cache's statistics, for metrics.
#[derive(Clone, Copy, Default)]
pub(crate) struct CacheReading {
    pub(crate) bytes: u64,
    pub(crate) bytes_max: u64,
    pub(crate) hits: u64,
    pub(crate) misses: u64,
    pub(crate) values: u64,
}

impl RuntimeCache {
    /// Creates an empty cache, clamping its capacity to between [`RUNTIME_CACHE_BYTES_MIN`] and
    /// [`RUNTIME_CACHE_BYTES_MAX`].
    pub(crate) fn new(bytes: usize) -> Self {
        let bytes = bytes.clamp(RUNTIME_CACHE_BYTES_MIN, RUNTIME_CACHE_BYTES_MAX);
        let shares = 1 << (bytes / SHARD_BYTES).max(1).ilog2();
        let options = OptionsBuilder::new()
            .shards(shares)
            .hot_allocation(HOT_FRACTION)
            .estimated_items_capacity(bytes / VALUE_BYTES_GUESS)
            .weight_capacity(count(bytes - bytes % shares))
            .build()
            .expect("both capacities are given");
        let values =
            Cache::with_options(options, Weights, DefaultHashBuilder::default(), DefaultLifecycle::default());
        let (hits, misses) = (AtomicU64::new(0), AtomicU64::new(0));
        Self { values, bytes_max: count(bytes), hits, misses, generation: Mutex::default() }
    }

    /// Empties the cache if it was filled in another generation, since another server may have invalidated its values.
    pub(crate) fn use_in(&self, generation: u64) {
        let mut own = self.generation.lock().unwrap_or_else(PoisonError::into_inner);
        if std::mem::replace(&mut *own, generation) != generation {
            self.values.clear();
        }
    }

    /// Returns a key's value, unless it has expired.
    pub(crate) fn get(&self, key: &str, now: Timestamp) -> Option<Bytes> {
        let found = self.values.get(key);
        let fresh = found.as_ref().filter(|kept| !kept.is_expired(now)).map(|kept| kept.value.clone());
        if found.is_some() && fresh.is_none() {
            // A concurrent request may have replaced the value.
            self.values.remove_if(key, |kept| kept.is_expired(now));
        }
        let counter = if fresh.is_some() { &self.hits } else { &self.misses };
        counter.fetch_add(1, Ordering::Relaxed);
        fresh
    }

    /// Inserts or replaces a value.
    pub(crate) fn set(&self, key: String, value: &[u8], options: CacheOptions, now: Timestamp) {
        // Copy, because the body may be a small slice that would keep the connection's whole read buffer alive.
        let value = Bytes::copy_from_slice(value);
        let tags = options.tags.into_iter().map(String::into_boxed_str).collect();
        let ends_at = options.time_to_live.map_or(Timestamp::NEVER, |time| now.plus(time));
        self.values.insert(key.into_boxed_str(), Arc::new(CacheEntry { value, tags, ends_at }));
    }

    pub(crate) fn delete(&self, key: &str) {
        self.values.remove(key);
    }

    /// Removes every value with any of these tags. It scans all entries, one shard at a time.
    pub(crate) fn revalidate(&self, tags: &[String]) {
        let is_named = |tag: &str| tags.iter().any(|named| named == tag);
        self.values.retain(|_, kept| !kept.tags.iter().any(|tag| is_named(tag)));
    }

    pub(crate) fn read(&self) -> CacheReading {
        CacheReading {
            bytes: self.values.weight(),
            bytes_max: self.bytes_max,
            hits: self.hits.load(Ordering::Relaxed),
            misses: self.misses.load(Ordering::Relaxed),
            values: count(self.values.len()),
        }
    }
}

fn count(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const NOW: Timestamp = Timestamp::from_millis(1_000);

    fn tagged(tags: &[&str]) -> CacheOptions {
        CacheOptions { tags: tags.iter().map(|&tag| tag.to_owned()).collect(), time_to_live: None }
    }

    #[test]
    fn an_entry_is_charged_and_released_in_full() {
        let cache = RuntimeCache::new(RUNTIME_CACHE_BYTES_MIN);
        cache.set("key".to_owned(), &[b'v'; 100], tagged(&["a", "bc"]), NOW);
        let bytes = count(VALUE_COST_BYTES + 3 + 100 + 3 + 2 * TAG_COST_BYTES);
        assert_eq!((cache.read().bytes, cache.read().values), (bytes, 1));
        cache.set("key".to_owned(), b"v", tagged(&[]), NOW);
        assert_eq!(cache.read().bytes, count(VALUE_COST_BYTES + 3 + 1));
        cache.delete("key");
        assert_eq!((cache.read().bytes, cache.read().values), (0, 0));
    }

    #[test]
    fn usage_stays_within_capacity_and_the_newest_value_is_kept() {
        for bytes in [RUNTIME_CACHE_BYTES_MIN, (48 << 20) + 1] {
            let cache = RuntimeCache::new(bytes);
            assert_eq!(cache.read().bytes_max, count(bytes));
            let value = vec![b'v'; VERCEL_CACHE_VALUE_BYTES_MAX];
            for number in 0..200usize {
                // Varied sizes, including the largest and the smallest.
                let size = if number % 3 == 0 { value.len() } else { number * number * 37 % value.len() };
                let key = format!("{number:0>width$}", width = 1 + number % VERCEL_CACHE_KEY_BYTES_MAX);
                cache.set(key.clone(), &value[..size], tagged(&["t"]), NOW);
                assert_eq!(cache.get(&key, NOW).map(|kept| kept.len()), Some(size), "{number}");
                assert!(cache.read().bytes <= count(bytes), "{number}: {} bytes", cache.read().bytes);
            }
            assert!((1..200).contains(&cache.read().values));
        }
    }

    #[test]
    fn frequently_read_values_outlive_unread_ones() {
        let cache = RuntimeCache::new(RUNTIME_CACHE_BYTES_MIN);
        cache.set("hot".to_owned(), &[b'v'; 1_000], tagged(&[]), NOW);
        for number in 0..20_000 {
            assert!(cache.get("hot", NOW).is_some(), "{number}");
            cache.set(format!("cold{number}"), &[b'v'; 1_000], tagged(&[]), NOW);
        }
        assert!(cache.read().values < 7_000);
    }

    #[test]
    fn new_unread_values_get_half_the_capacity() {
        let cache = RuntimeCache::new(RUNTIME_CACHE_BYTES_MIN);
        let (total, new) = (20_000, RUNTIME_CACHE_BYTES_MIN / 2 / (VALUE_COST_BYTES + 1_000 + 5));
        for number in 0..total {
            cache.set(format!("{number:05}"), &[b'v'; 1_000], tagged(&[]), NOW);
        }
        for number in total - new..total {
            assert!(cache.get(&format!("{number:05}"), NOW).is_some(), "{number}");
        }
        assert!(cache.read().values < 2 * count(new) + 2);
    }

    #[test]
    fn reading_an_expired_value_frees_its_space() {
        let cache = RuntimeCache::new(RUNTIME_CACHE_BYTES_MIN);
        let options = CacheOptions { tags: Vec::new(), time_to_live: Some(Duration::from_secs(1)) };
        cache.set("k".to_owned(), b"v", options, NOW);
        let last = NOW.plus(Duration::from_millis(999));
        assert_eq!(cache.get("k", last).as_deref(), Some(&b"v"[..]));
        assert!(cache.read().bytes > 0);
        assert_eq!(cache.get("k", last.plus(Duration::from_millis(1))), None);
        assert_eq!(cache.read().bytes, 0);
        assert_eq!((cache.read().hits, cache.read().misses), (1, 1));
    }
}
