//! Handle of cold storage and its shared state.

use crate::chunks::ChunkIndex;
use crate::config::Config;
use crate::error::Error;
use crate::layout::Kind;
use crate::manifest::{Manifest, Segment, TopicDescription};
use crate::ownership::Ownership;
use crate::state::{Partition, PartitionStatus};
use crate::tables::KeptTable;
use millstream_runtime::Runtime;
use millstream_store::{Cache, Counters, CountingStore, Guard, Lru, Stats, TierStore};
use millstream_telemetry::catalogue::{
    TIER_CACHE, TIER_FETCH_ERRORS, TIER_FETCHED, TIER_LAG, TIER_UPLOAD_ERRORS, TIER_UPLOADED,
};
use millstream_telemetry::{Gauge, Metrics};
use millstream_types::{Offset, TopicId, TopicPartition};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};
use uuid::Uuid;

/// Number of locks for readers of the same range. Different ranges can share a lock, which only
/// delays them.
const FETCH_LOCKS: usize = 1024;

/// Cold storage. Clones share their state.
#[derive(Clone)]
pub struct Tier(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub runtime: Runtime,
    pub config: Config,
    pub store: Arc<CountingStore>,
    pub ownership: Arc<Ownership>,
    pub cache: Arc<Cache>,
    pub indexes: Mutex<Lru<Uuid, Arc<ChunkIndex>>>,
    pub partitions: Mutex<BTreeMap<TopicPartition, Arc<Partition>>>,
    /// Topics as in their last written manifest.
    pub topics: Mutex<BTreeMap<TopicId, TopicDescription>>,
    pub kept_tables: Mutex<BTreeMap<TopicId, KeptTable>>,
    pub uploads: Semaphore,
    reads: Semaphore,
    fetch_locks: Vec<tokio::sync::Mutex<()>>,
    pub instruments: Instruments,
}

impl Tier {
    /// Creates cold storage in `store` without sending a request.
    #[must_use]
    pub fn new(runtime: Runtime, metrics: &Metrics, store: TierStore, config: Config) -> Self {
        let disk = runtime.disk.clone();
        let ownership = Arc::new(Ownership::new(runtime.clock.clone()));
        let guard: Arc<dyn Guard> = ownership.clone();
        Self(Arc::new(Shared {
            cache: Arc::new(Cache::new(
                disk.clone(),
                config.cache_dir.clone(),
                config.cache_bytes_max,
            )),
            indexes: Mutex::new(Lru::new(config.index_bytes_max)),
            partitions: Mutex::default(),
            topics: Mutex::default(),
            kept_tables: Mutex::default(),
            uploads: Semaphore::new(config.total_uploads_max.max(1)),
            reads: Semaphore::new(config.reads_max.max(1)),
            fetch_locks: (0..FETCH_LOCKS)
                .map(|_| tokio::sync::Mutex::new(()))
                .collect(),
            instruments: Instruments {
                metrics: metrics.clone(),
                cache: metrics.gauge(&TIER_CACHE, &[]),
            },
            store: Arc::new(CountingStore::new(
                store,
                Counters::new(metrics),
                disk,
                Some(guard),
            )),
            ownership,
            config,
            runtime,
        }))
    }

    /// Registers a partition, so that it can be read. The first read or maintenance round loads its
    /// manifest. Has no effect on a registered partition.
    pub fn register(&self, topic: &str, partition: TopicPartition) {
        self.0.register(topic, partition);
    }

    /// Registers a partition and loads its manifest if necessary. A partition without cold data has
    /// manifest number 0.
    ///
    /// # Errors
    /// Errors of the store; [`Error::Corrupt`] and [`Error::NewerFormat`] name the manifest.
    pub async fn load(
        &self,
        topic: &str,
        partition: TopicPartition,
    ) -> Result<Arc<Manifest>, Error> {
        let partition = self.0.register(topic, partition);
        let outcome = self.0.manifest(&partition).await;
        if let Err(error) = &outcome {
            partition.failed(
                error,
                self.0.runtime.clock.elapsed(),
                &self.0.config.backoff,
            );
        }
        outcome
    }

    /// Removes a partition from memory. Its objects stay.
    pub fn forget(&self, partition: TopicPartition) {
        self.0.partitions.lock().remove(&partition);
    }

    /// First cold offset from memory, or `None` without cold data or before the manifest was
    /// loaded.
    #[must_use]
    pub fn log_start(&self, partition: TopicPartition) -> Option<Offset> {
        self.0.partition(partition)?.manifest()?.start()
    }

    /// Offset after the last cold record, under the same conditions as [`Tier::log_start`].
    #[must_use]
    pub fn log_end(&self, partition: TopicPartition) -> Option<Offset> {
        self.0.partition(partition)?.manifest()?.end()
    }

    /// Manifest in memory, or `None` before it was loaded.
    #[must_use]
    pub fn manifest(&self, partition: TopicPartition) -> Option<Arc<Manifest>> {
        self.0.partition(partition)?.manifest()
    }

    /// Full object name of a segment's log. Returns `None` if the partition is not registered or
    /// the segment belongs to another one.
    #[must_use]
    pub fn log_object(&self, partition: TopicPartition, segment: &Segment) -> Option<String> {
        let partition = self.0.partition(partition)?;
        let log = segment.object(Kind::Log)?;
        Some(self.0.object_path(&partition, &log.name).to_string())
    }

    /// Status of every registered partition, by topic id and partition.
    #[must_use]
    pub fn status(&self) -> Vec<PartitionStatus> {
        self.0
            .partitions
            .lock()
            .values()
            .map(|partition| partition.status())
            .collect()
    }

    /// Status of one partition, or `None` if it is not registered.
    #[must_use]
    pub fn status_of(&self, partition: TopicPartition) -> Option<PartitionStatus> {
        self.0
            .partition(partition)
            .map(|partition| partition.status())
    }

    /// Counters since the process started.
    #[must_use]
    pub fn stats(&self) -> Stats {
        self.0.store.counters.stats()
    }

    /// Returns the object store. It refuses changes in a rehearsal, and if another cluster owns it.
    #[must_use]
    pub fn store(&self) -> Arc<CountingStore> {
        self.0.store.clone()
    }

    #[must_use]
    pub fn cache(&self) -> Arc<Cache> {
        self.0.cache.clone()
    }

    /// Name of the store in messages.
    #[must_use]
    pub fn store_name(&self) -> &str {
        self.0.store.store.name()
    }
}

impl Shared {
    pub fn register(&self, topic: &str, id: TopicPartition) -> Arc<Partition> {
        self.partitions
            .lock()
            .entry(id)
            .or_insert_with(|| Arc::new(Partition::new(topic, id)))
            .clone()
    }

    pub fn partition(&self, id: TopicPartition) -> Option<Arc<Partition>> {
        self.partitions.lock().get(&id).cloned()
    }

    /// Records the result of a maintenance round for the status and the retry delay.
    pub fn record_outcome<T>(&self, partition: &Partition, outcome: &Result<T, Error>) {
        match outcome {
            Ok(_) => partition.succeeded(),
            Err(error) => {
                partition.failed(error, self.runtime.clock.elapsed(), &self.config.backoff);
            }
        }
    }

    /// Lock that readers of the same range share.
    pub fn fetch_lock(&self, segment: u128, group: usize) -> &tokio::sync::Mutex<()> {
        let mixed = segment
            .wrapping_add(group as u128 + 1)
            .wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835);
        let fetch_lock = usize::try_from(mixed >> 100).unwrap_or(0) % FETCH_LOCKS;
        &self.fetch_locks[fetch_lock]
    }

    /// Waits for permission to read from the store.
    pub async fn permit(&self) -> Option<SemaphorePermit<'_>> {
        // The semaphore is never closed.
        self.reads.acquire().await.ok()
    }
}

pub(crate) struct Instruments {
    metrics: Metrics,
    pub cache: Gauge,
}

impl Instruments {
    pub fn uploaded(&self, topic: &str, bytes: u64) {
        self.metrics.counter(&TIER_UPLOADED, &[topic]).add(bytes);
    }

    pub fn upload_failed(&self, topic: &str) {
        self.metrics.counter(&TIER_UPLOAD_ERRORS, &[topic]).inc();
    }

    pub fn fetched(&self, topic: &str, bytes: usize) {
        self.metrics
            .counter(&TIER_FETCHED, &[topic])
            .add(bytes as u64);
    }

    pub fn fetch_failed(&self, topic: &str) {
        self.metrics.counter(&TIER_FETCH_ERRORS, &[topic]).inc();
    }

    pub fn waiting(&self, topic: &str, bytes: u64) {
        self.metrics
            .gauge(&TIER_LAG, &[topic])
            .set(i64::try_from(bytes).unwrap_or(i64::MAX));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SegmentSource;
    use millstream_types::TimestampMs;

    /// Compile-time check: callers move these futures into tasks, so they must be `Send`.
    fn assert_send<T: Send>(_: T) {}

    #[expect(dead_code, reason = "it is checked by being compiled")]
    fn futures_can_be_sent(tier: &Tier, id: TopicPartition, source: &dyn SegmentSource) {
        assert_send(tier.read(id, Offset(0), 1));
        assert_send(tier.offset_for_time(id, TimestampMs(0)));
        assert_send(tier.load("t", id));
        assert_send(tier.maintain(source));
        assert_send(tier.offload(source));
        assert_send(tier.drop_local(source));
        assert_send(tier.stored_topic("t"));
        assert_send(tier.delete_topic("t", id.topic));
    }
}
