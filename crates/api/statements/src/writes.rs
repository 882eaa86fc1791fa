//! Writes the rows of a statement to a topic, all or none. They are collected first, so that a slow
//! query does not keep a transaction open, which would hold back the topic's readers.

use arrow::array::RecordBatch;
use futures::TryStreamExt;
use millstream_access::{Caller, Transfer};
use millstream_record::Columns;
use millstream_runtime::Runtime;
use millstream_sql::{Engine, Error, Limits, RecordWriter, Rows, Spool};
use millstream_task::{Error as TaskError, TopicView, Topics, partition_of};
use millstream_types::{BrokerId, ErrorKind, PartitionIndex, TimestampMs, TopicPartition};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore, oneshot};

/// Kafka clients cannot use an id with the prefix of streams, and no stream has a `$` in its name.
const ID_PREFIX: &str = "millstream-stream-$insert";
const TRANSACTION_TIME_MAX: Duration = Duration::from_secs(60);
const ABORT_RETRY_INTERVAL: Duration = Duration::from_millis(500);
const BATCH_BYTES_MAX: usize = 512 << 10;
/// Upper bound for the bytes that a record or header needs besides its content.
const OVERHEAD_BYTES: usize = 32;
/// Every statement may collect this much whatever the others use, so that large ones do not stop
/// small ones.
const GUARANTEED_BYTES: usize = 1 << 20;
/// Beyond this size, the records of a statement wait in a worker process.
const LOCAL_BYTES_MAX: usize = 8 << 20;

pub(crate) struct Writes {
    engine: Arc<Engine>,
    runtime: Runtime,
    topics: Arc<dyn Topics>,
    /// One permit per byte that the collected records of all statements may have.
    memory: Arc<Semaphore>,
    memory_bytes_max: usize,
    time_max: Duration,
    /// Held during a transaction, because all statements of a node share one transactional id.
    transaction: Mutex<()>,
    transactional_id: String,
    table_locks: parking_lot::Mutex<BTreeMap<String, Arc<Mutex<()>>>>,
}

/// State of a statement that collects records.
pub(crate) struct Collector {
    writer: Arc<RecordWriter>,
    placement: Placement,
    now: TimestampMs,
    bytes: usize,
    pub(crate) records: Records,
}

/// Collected records of a statement.
#[derive(Default)]
pub(crate) struct Records {
    /// Batches with their sizes, by partition.
    batches: BTreeMap<i32, Vec<(Columns, usize)>>,
    /// Batches that precede those in `batches`.
    spool: Option<Spool>,
    /// Size of `batches`.
    local_bytes: usize,
    count: usize,
    memory: Vec<OwnedSemaphorePermit>,
}

/// Rules for distributing records to batches.
#[derive(Clone, Copy)]
struct Placement {
    partitions: i32,
    /// Partition of the records without a key. They share one, so that they keep their order.
    keyless: i32,
    batch_bytes_max: usize,
}

impl Writes {
    pub(crate) fn new(
        engine: Arc<Engine>,
        runtime: Runtime,
        topics: Arc<dyn Topics>,
        limits: &Limits,
        node: BrokerId,
    ) -> Self {
        let memory_bytes_max = limits.memory_bytes_max.min(Semaphore::MAX_PERMITS);
        Self {
            engine,
            runtime,
            topics,
            memory: Arc::new(Semaphore::new(memory_bytes_max)),
            memory_bytes_max,
            time_max: limits.time_max,
            transaction: Mutex::default(),
            table_locks: parking_lot::Mutex::default(),
            transactional_id: format!("{ID_PREFIX}-{node}"),
        }
    }

    /// Converts all rows to batches for a topic with these partitions and options, as fast as the
    /// caller's produce quota allows.
    pub(crate) async fn collect(
        &self,
        caller: &Caller,
        rows: &mut Rows,
        writer: RecordWriter,
        topic: (i32, &BTreeMap<String, String>),
    ) -> Result<Records, Error> {
        let mut collector = self.collector(writer, topic);
        while let Some(batch) = rows.batches.try_next().await? {
            self.add(caller, &mut collector, batch).await?;
        }
        Ok(collector.records)
    }

    pub(crate) fn collector(
        &self,
        writer: RecordWriter,
        (partitions, configs): (i32, &BTreeMap<String, String>),
    ) -> Collector {
        let topic_max = configs
            .get("max.message.bytes")
            .and_then(|bytes| bytes.parse().ok())
            .unwrap_or(usize::MAX);
        let partitions = writer.partitions(partitions);
        let keyless = partition_of(&self.runtime.random.next_u64().to_be_bytes(), partitions);
        let placement = Placement {
            partitions,
            keyless,
            batch_bytes_max: BATCH_BYTES_MAX.min(topic_max / 2),
        };
        Collector {
            writer: Arc::new(writer),
            placement,
            now: self.runtime.clock.now(),
            bytes: 0,
            records: Records::default(),
        }
    }

    /// Converts one batch. The collector loses its records if this fails.
    pub(crate) async fn add(
        &self,
        caller: &Caller,
        collector: &mut Collector,
        batch: RecordBatch,
    ) -> Result<(), Error> {
        let Collector { placement, now, .. } = *collector;
        let writer = collector.writer.clone();
        let mut records = std::mem::take(&mut collector.records);
        let added = self.runtime.compute.run(async move {
            writer
                .records(&batch, records.count, now)
                .map(|new| (records.add(&new, placement), records))
        });
        let bytes;
        (bytes, collector.records) = added.await.map_err(|error| Error::Aborted {
            reason: error.to_string(),
        })??;
        collector.bytes += bytes;
        if collector.bytes > GUARANTEED_BYTES {
            collector.records.memory.push(self.reserve(bytes)?);
        }
        if collector.records.local_bytes > LOCAL_BYTES_MAX {
            self.move_to_spool(&mut collector.records).await?;
        }
        caller.pace(Transfer::Produce, bytes).await;
        Ok(())
    }

    /// Aborts the transaction that a crash of this node has left open, which would hide all later
    /// records of its topic until its timeout.
    pub(crate) async fn abort_unfinished(self: Arc<Self>) {
        let clock = &self.runtime.clock;
        let deadline = clock.elapsed() + TRANSACTION_TIME_MAX;
        while clock.elapsed() < deadline {
            let guard = self.transaction.lock().await;
            if self.topics.abort(&self.transactional_id).await.is_ok() {
                return;
            }
            drop(guard);
            clock.sleep(ABORT_RETRY_INTERVAL).await;
        }
    }

    /// Waits for this node's other writes to a table, and then until all acknowledged records are
    /// readable: an open transaction hides those behind it.
    pub(crate) async fn lock(&self, table: &TopicView) -> Result<OwnedMutexGuard<()>, Error> {
        let guard = self.table_lock(&table.name).lock_owned().await;
        let settled = async {
            for partition in table.topic_partitions() {
                self.topics.settled_offsets(partition).await?;
            }
            Ok::<_, Error>(guard)
        };
        tokio::select! {
            biased;
            result = settled => result,
            () = self.runtime.clock.sleep(self.time_max) => Err(Error::Service {
                kind: ErrorKind::Timeout,
                message: format!(
                    "a producer's transaction on {:?} stayed open for longer than sql.time.ms, so no row was written; end it, and try again",
                    table.name
                ),
            }),
        }
    }

    fn table_lock(&self, name: &str) -> Arc<Mutex<()>> {
        let mut locks = self.table_locks.lock();
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        locks.entry(name.to_owned()).or_default().clone()
    }

    /// Writes the records and returns their number. The write continues if the caller goes away,
    /// so it takes over the lock of the table.
    pub(crate) async fn commit(
        self: &Arc<Self>,
        topic: &TopicView,
        records: Records,
        guard: Option<OwnedMutexGuard<()>>,
    ) -> Result<usize, Error> {
        let writes = self.clone();
        let topic = topic.clone();
        let (sender, written) = oneshot::channel();
        self.runtime
            .tasks
            .spawn_until_stopped("write the rows of a statement", async move {
                // The caller may have gone.
                let _ = sender.send(writes.write(&topic, &records).await.map(|()| records.count));
                drop(guard);
            });
        let stopped = |_| {
            TaskError::new(
                ErrorKind::Unavailable,
                "the node stops; check whether the rows were written",
            )
        };
        Ok(written.await.map_err(stopped)??)
    }

    async fn write(&self, topic: &TopicView, records: &Records) -> Result<(), TaskError> {
        let mut batches = Vec::new();
        for (index, of_partition) in &records.batches {
            let partition = TopicPartition::new(topic.id, PartitionIndex(*index));
            batches.extend(of_partition.iter().map(|(batch, _)| (partition, batch)));
        }
        match batches[..] {
            _ if records.spool.is_some() => {}
            [] => return Ok(()),
            [(partition, batch)] => return self.topics.append(partition, batch).await.map(drop),
            _ => {}
        }
        let _guard = self.transaction.lock().await;
        let written = self.transact(topic, records.spool.as_ref(), &batches).await;
        if written.is_err()
            && let Err(error) = self.topics.abort(&self.transactional_id).await
        {
            tracing::warn!(%error, "the transaction of a failed INSERT stays open until its timeout");
        }
        written
    }

    async fn transact(
        &self,
        topic: &TopicView,
        spool: Option<&Spool>,
        batches: &[(TopicPartition, &Columns)],
    ) -> Result<(), TaskError> {
        let producer = self
            .topics
            .producer(&self.transactional_id, TRANSACTION_TIME_MAX)
            .await?;
        while let Some(spool) = spool
            && let Some((index, batch)) = spool.pop().await?
        {
            let partition = TopicPartition::new(topic.id, PartitionIndex(index));
            producer.append(partition, &batch).await?;
        }
        for (partition, batch) in batches {
            producer.append(*partition, batch).await?;
        }
        producer.commit(&self.transactional_id, &[]).await
    }

    async fn move_to_spool(&self, records: &mut Records) -> Result<(), Error> {
        if records.spool.is_none() {
            records.spool = Spool::start(&self.engine, self.memory_bytes_max)?;
        }
        let Some(spool) = &records.spool else {
            return Ok(());
        };
        records.local_bytes = 0;
        for (partition, batches) in std::mem::take(&mut records.batches) {
            for (batch, _) in batches {
                spool.push(partition, &batch).await?;
            }
        }
        Ok(())
    }

    fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Error> {
        let permit = u32::try_from(bytes)
            .ok()
            .and_then(|bytes| self.memory.clone().try_acquire_many_owned(bytes).ok());
        permit.ok_or_else(|| Error::MemoryLimit {
            limit: self.memory_bytes_max,
            reason: "rows to write are kept until their query ends, unlike those of CREATE STREAM"
                .to_owned(),
        })
    }
}

impl Records {
    /// Adds records and returns their size.
    fn add(&mut self, new: &Columns, placement: Placement) -> usize {
        let mut total = 0;
        for index in 0..new.len() {
            let key = new.keys.get(index);
            let value = new.values.get(index);
            let size = |name: usize, value: Option<&[u8]>| {
                OVERHEAD_BYTES + name + value.map_or(0, <[u8]>::len)
            };
            let headers: usize = new
                .headers
                .get(index)
                .map(|(name, value)| size(name.len(), value))
                .sum();
            let bytes = size(key.map_or(0, <[u8]>::len), value) + headers;
            let batches = self
                .batches
                .entry(key.map_or(placement.keyless, |key| {
                    partition_of(key, placement.partitions)
                }))
                .or_default();
            let (mut batch, used) = batches
                .pop_if(|(_, used)| *used + bytes <= placement.batch_bytes_max)
                .unwrap_or_default();
            batch.push(new.timestamps[index], key, value, new.headers.get(index));
            batches.push((batch, used + bytes));
            total += bytes;
        }
        self.count += new.len();
        self.local_bytes += total;
        total
    }
}
