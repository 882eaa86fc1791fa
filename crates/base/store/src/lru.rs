//! Least-recently-used eviction for entries of different sizes.

use lru::LruCache;
use std::hash::Hash;

/// Entries with a limit for the sum of their sizes. `LruCache` alone limits only their number.
pub struct Lru<K, V> {
    limit: u64,
    used: u64,
    entries: LruCache<K, (V, u64)>,
}

impl<K: Hash + Eq + Clone, V: Clone> Lru<K, V> {
    pub fn new(limit: u64) -> Self {
        Self {
            limit,
            used: 0,
            entries: LruCache::unbounded(),
        }
    }

    pub const fn used(&self) -> u64 {
        self.used
    }

    pub fn contains(&self, key: &K) -> bool {
        self.entries.contains(key)
    }

    /// Returns the value and marks it as recently used.
    pub fn get(&mut self, key: &K) -> Option<V> {
        self.entries.get(key).map(|(value, _)| value.clone())
    }

    /// Adds an entry and returns the evicted ones, including the new one if it exceeds the limit
    /// alone.
    pub fn insert(&mut self, key: K, value: V, size: u64) -> Vec<(K, V)> {
        self.remove(&key);
        self.entries.put(key, (value, size));
        self.used += size;
        let mut gone = Vec::new();
        while self.used > self.limit
            && let Some((key, (value, size))) = self.entries.pop_lru()
        {
            self.used -= size;
            gone.push((key, value));
        }
        gone
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (value, size) = self.entries.pop(key)?;
        self.used -= size;
        Some(value)
    }

    /// Removes all entries whose key satisfies `goes`, and returns them in the order of their use.
    pub fn remove_where(&mut self, goes: impl Fn(&K) -> bool) -> Vec<(K, V)> {
        let mut gone = Vec::new();
        self.entries.retain(|key, (value, size)| {
            let is_gone = goes(key);
            if is_gone {
                self.used -= *size;
                gone.push((key.clone(), value.clone()));
            }
            !is_gone
        });
        gone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recently_used_entries_stay() {
        let mut lru = Lru::new(10);
        assert!(lru.insert("a", 1, 4).is_empty());
        assert!(lru.insert("b", 2, 4).is_empty());
        assert_eq!(lru.get(&"a"), Some(1));
        assert_eq!(lru.insert("c", 3, 4), [("b", 2)]);
        assert_eq!((lru.used(), lru.get(&"b")), (8, None));
        assert_eq!(lru.insert("d", 4, 11), [("a", 1), ("c", 3), ("d", 4)]);
        assert_eq!(lru.used(), 0);
    }

    #[test]
    fn removed_entries_free_their_size() {
        let mut lru = Lru::new(10);
        for (key, size) in [("a", 1), ("b", 2), ("c", 4)] {
            lru.insert(key, size, size);
        }
        assert_eq!(lru.remove_where(|key| *key != "b"), [("c", 4), ("a", 1)]);
        assert_eq!((lru.used(), lru.contains(&"a")), (2, false));
    }

    #[test]
    fn replacing_counts_once() {
        let mut lru = Lru::new(10);
        lru.insert("a", 1, 6);
        assert!(lru.insert("a", 2, 7).is_empty());
        assert_eq!((lru.used(), lru.remove(&"a")), (7, Some(2)));
        assert_eq!(lru.used(), 0);
    }
}
