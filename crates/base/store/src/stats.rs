//! Counters of requests to the object store.

use millstream_telemetry::catalogue::TIER_REQUESTS;
use millstream_telemetry::{Counter, Metrics};
use serde::Serialize;
use std::sync::atomic::{AtomicU64, Ordering};

/// Requests and bytes since the process started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Stats {
    /// Reads of objects and ranges.
    pub gets: u64,
    /// Written objects and parts.
    pub puts: u64,
    /// List and head requests.
    pub lists: u64,
    /// Requests that delete objects.
    pub deletes: u64,
    pub bytes_fetched: u64,
    pub bytes_put: u64,
    /// Chunks served from the local cache.
    pub cache_hits: u64,
    /// Failed requests.
    pub failures: u64,
}

#[derive(Default)]
pub struct Counters {
    gets: AtomicCount,
    puts: AtomicCount,
    lists: AtomicCount,
    deletes: AtomicCount,
    bytes_fetched: AtomicCount,
    bytes_put: AtomicCount,
    cache_hits: AtomicCount,
    failures: AtomicCount,
    exported: Option<[Counter; 4]>,
}

#[derive(Default)]
struct AtomicCount(AtomicU64);

impl AtomicCount {
    fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl Counters {
    pub fn new(metrics: &Metrics) -> Self {
        let counter = |operation| metrics.counter(&TIER_REQUESTS, &[operation]);
        Self {
            exported: Some([
                counter("get"),
                counter("put"),
                counter("list"),
                counter("delete"),
            ]),
            ..Self::default()
        }
    }

    fn export(&self, which: usize) {
        if let Some(counters) = &self.exported {
            counters[which].inc();
        }
    }

    pub fn fetched(&self, bytes: usize) {
        self.gets.add(1);
        self.bytes_fetched.add(bytes as u64);
        self.export(0);
    }

    pub fn put(&self, bytes: usize) {
        self.puts.add(1);
        self.bytes_put.add(bytes as u64);
        self.export(1);
    }

    pub fn listed(&self) {
        self.lists.add(1);
        self.export(2);
    }

    pub fn deleted(&self) {
        self.deletes.add(1);
        self.export(3);
    }

    pub fn hit(&self) {
        self.cache_hits.add(1);
    }

    pub fn failed(&self) {
        self.failures.add(1);
    }

    pub fn stats(&self) -> Stats {
        Stats {
            gets: self.gets.value(),
            puts: self.puts.value(),
            lists: self.lists.value(),
            deletes: self.deletes.value(),
            bytes_fetched: self.bytes_fetched.value(),
            bytes_put: self.bytes_put.value(),
            cache_hits: self.cache_hits.value(),
            failures: self.failures.value(),
        }
    }
}
