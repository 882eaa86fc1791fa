//! Handle of cold storage and its shared state.

use crate::blocks::Blocks;
use crate::config::{Config, TOTAL_UPLOAD_BYTES_MAX, UPLOAD_BYTES_MAX};
use crate::entry::Entry;
use crate::error::Error;
use crate::fetch::Index;
use crate::layout::Kind;
use crate::manifest::{Manifest, TopicDescription};
use crate::ownership::Ownership;
use crate::read_ahead::Replays;
use crate::state::{Partition, PartitionStatus, Work};
use crate::tables::KeptTable;
use millstream_runtime::Runtime;
use millstream_store::{Cache, Counters, CountingStore, Guard, Lru, Stats, TierStore};
use millstream_telemetry::Metrics;
use millstream_telemetry::catalogue::{
    TIER_FETCH_ERRORS, TIER_FETCHED, TIER_UPLOAD_ERRORS, TIER_UPLOADED,
};
use millstream_types::{Offset, TimestampMs, TopicId, TopicPartition};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Semaphore;
use uuid::Uuid;

/// Cold storage. Clones share their state.
#[derive(Clone)]
pub struct Tier(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub runtime: Runtime,
    pub config: Config,
    pub store: Arc<CountingStore>,
    pub ownership: Arc<Ownership>,
    pub cache: Arc<Cache>,
    pub indexes: Mutex<Lru<Uuid, Arc<Index>>>,
    pub blocks: Mutex<Blocks>,
    pub replays: Mutex<Replays>,
    pub partitions: Mutex<BTreeMap<TopicPartition, Arc<Partition>>>,
    /// Topics as in their last written manifest.
    pub topics: Mutex<BTreeMap<TopicId, TopicDescription>>,
    pub kept_tables: Mutex<BTreeMap<TopicId, KeptTable>>,
    /// One permit for each byte.
    pub uploads: Semaphore,
    pub reads: Semaphore,
    pub reads_ahead: Semaphore,
    pub instruments: Instruments,
}

impl Tier {
    /// Creates cold storage in `store` without sending a request.
    #[must_use]
    pub fn new(runtime: Runtime, metrics: &Metrics, store: TierStore, config: Config) -> Self {
        let disk = runtime.disk.clone();
        let ownership = Arc::new(Ownership::new(runtime.clock.clone()));
        let guard: Arc<dyn Guard> = ownership.clone();
        let upload_bytes = runtime.memory.size().scale(TOTAL_UPLOAD_BYTES_MAX);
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
            uploads: Semaphore::new(upload_bytes.max(UPLOAD_BYTES_MAX as usize)),
            reads: Semaphore::new(config.reads_max.max(1)),
            reads_ahead: Semaphore::new(config.reads_max.max(1)),
            blocks: Mutex::new(Blocks::new(config.chunk_cache_bytes_max)),
            replays: Mutex::default(),
            instruments: Instruments {
                metrics: metrics.clone(),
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
        outcome.inspect_err(|error| self.0.read_failed(&partition, error))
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

    /// Full object name of a segment's log, or `None` if the partition is not registered.
    #[must_use]
    pub fn log_object(&self, partition: TopicPartition, segment: &Entry) -> Option<String> {
        let partition = self.0.partition(partition)?;
        Some(
            self.0
                .object_path(&partition, &segment.object(Kind::Log))
                .to_string(),
        )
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

    pub fn registered(&self, partition: TopicPartition) -> Result<Arc<Partition>, Error> {
        self.partition(partition)
            .ok_or(Error::Unregistered { partition })
    }

    /// Records a failed read for the status. A consumer only retries, so this logs it too.
    pub fn read_failed(&self, partition: &Partition, error: &Error) {
        self.instruments.fetch_failed(&partition.topic);
        let now = self.runtime.clock.elapsed();
        if partition.failed(Work::Read, error, now, &self.config.backoff) {
            tracing::warn!(partition = partition.name, %error, "could not read from the object store");
        }
    }

    pub fn unique_id(&self) -> Uuid {
        Uuid::from_u128(self.runtime.random.next_u128())
    }

    /// Returns the present, or a time at which nothing is old if the clock is not trusted.
    pub fn retention_time(&self) -> TimestampMs {
        self.runtime.clock.trusted_now().unwrap_or(TimestampMs(0))
    }
}

pub(crate) struct Instruments {
    metrics: Metrics,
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SegmentSource;

    /// Compile-time check: callers move these futures into tasks, so they must be `Send`.
    fn assert_send<T: Send>(_: T) {}

    #[expect(dead_code, reason = "it is checked by being compiled")]
    fn futures_can_be_sent(tier: &Tier, id: TopicPartition, source: &dyn SegmentSource) {
        assert_send(tier.read(id, Offset(0), 1));
        assert_send(tier.offset_for_time(id, Offset(0), TimestampMs(0)));
        assert_send(tier.load("t", id));
        assert_send(tier.maintain(source));
        assert_send(tier.offload(source));
        assert_send(tier.drop_local(source));
        assert_send(tier.stored_topic("t"));
        assert_send(tier.delete_topic("t", id.topic));
    }
}
