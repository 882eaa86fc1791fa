//! `latest(topic)`: the newest record of each key. Tombstones and records without a key give no
//! row.
//!
//! Within a partition the higher offset is newer. If a key occurs in several partitions, the
//! timestamps of its last records there decide, and then the higher partition.

use super::key_identity::KeyIdentity;
use super::layout::Part;
use super::table::TopicTable;
use crate::limits::BATCH_ROWS_MAX;
use arrow::array::{AsArray, RecordBatch};
use arrow::compute::interleave_record_batch;
use arrow::datatypes::{SchemaRef, TimestampMillisecondType};
use async_trait::async_trait;
use datafusion::catalog::{Session, TableProvider};
use datafusion::error::DataFusionError;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};
use futures::{TryFutureExt, TryStreamExt, stream};
use millstream_sql_dialect::array_bytes;
use std::collections::HashMap;
use std::sync::Arc;

/// Columns that the scan reads before those of the query.
const LEADING_COLUMNS: [Part; 3] = [Part::Key, Part::Timestamp, Part::Tombstone];
/// Estimated memory of an entry of the key index, without the key.
const ENTRY_BYTES: usize = 80;
/// Superseded rows stay in memory until the rows have at least this size.
const COMPACT_BYTES_MIN: usize = 4 << 20;

/// The newest records of a topic as a table with the topic's columns.
#[derive(Debug)]
pub(crate) struct LatestTable {
    pub(crate) table: TopicTable,
}

#[async_trait]
impl TableProvider for LatestTable {
    fn schema(&self) -> SchemaRef {
        self.table.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        _filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        self.table.context.check_if_view(&self.table.topic).await?;
        let wanted = projection
            .cloned()
            .unwrap_or_else(|| (0..self.table.layout.parts.len()).collect());
        let layout = Arc::new(self.table.layout.with_tombstones());
        let leading = LEADING_COLUMNS
            .iter()
            .filter_map(|part| layout.parts.iter().position(|other| other == part));
        let read: Vec<usize> = leading.chain(wanted.iter().copied()).collect();
        let table = TopicTable {
            context: self.table.context.clone(),
            topic: self.table.topic.clone(),
            layout,
        };
        let schema = Arc::new(self.schema().project(&wanted)?);
        let scan = LatestScan {
            records: table.scan(state, Some(&read), &[], None).await?,
            schema: schema.clone(),
            identity: Arc::new(self.table.key_identity()),
        };
        Ok(Arc::new(StreamingTableExec::try_new(
            schema,
            vec![Arc::new(scan)],
            None,
            [],
            false,
            limit,
        )?))
    }
}

#[derive(Debug)]
struct LatestScan {
    records: Arc<dyn ExecutionPlan>,
    schema: SchemaRef,
    identity: Arc<KeyIdentity>,
}

impl PartitionStream for LatestScan {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let records = self.records.clone();
        let identity = self.identity.clone();
        let rows = async move {
            let mut newest =
                NewestRows::new(MemoryConsumer::new("latest").register(context.memory_pool()));
            for partition in 0..records.output_partitioning().partition_count() {
                let mut batches = records.execute(partition, context.clone())?;
                while let Some(batch) = batches.try_next().await? {
                    newest.push(batch, &identity)?;
                }
                newest.end_partition();
            }
            Ok::<_, DataFusionError>(stream::iter(newest.finish()?))
        };
        Box::pin(RecordBatchStreamAdapter::new(
            self.schema.clone(),
            rows.try_flatten_stream(),
        ))
    }
}

/// The newest record of one key.
struct Newest {
    timestamp: i64,
    /// Indexes of the batch and the row; `None` for a tombstone.
    row: Option<(usize, usize)>,
}

struct NewestRows {
    /// Keys of the partition that is being read.
    keys: HashMap<String, Newest>,
    /// Keys of the partitions before it.
    earlier: HashMap<String, Newest>,
    key_bytes: usize,
    batches: Vec<RecordBatch>,
    batch_bytes: usize,
    /// Size of the batches at which superseded rows are removed.
    compact_bytes: usize,
    reservation: MemoryReservation,
}

impl NewestRows {
    fn new(reservation: MemoryReservation) -> Self {
        let keys = HashMap::new();
        let batches = Vec::new();
        Self {
            keys,
            earlier: HashMap::new(),
            key_bytes: 0,
            batches,
            batch_bytes: 0,
            compact_bytes: COMPACT_BYTES_MIN,
            reservation,
        }
    }

    fn push(&mut self, batch: RecordBatch, identity: &KeyIdentity) -> Result<(), DataFusionError> {
        let timestamps = batch.column(1).as_primitive::<TimestampMillisecondType>();
        let tombstones = batch.column(2).as_boolean();
        let keys = identity.identities(batch.column(0));
        for (index, key) in keys.as_string::<i32>().iter().enumerate() {
            let Some(key) = key else { continue };
            let row = (!tombstones.value(index)).then_some((self.batches.len(), index));
            let record = Newest {
                timestamp: timestamps.value(index),
                row,
            };
            match self.keys.get_mut(key) {
                Some(known) => *known = record,
                None => {
                    self.key_bytes += key.len() + ENTRY_BYTES;
                    self.keys.insert(key.to_owned(), record);
                }
            }
        }
        self.keep(batch);
        if self.batch_bytes >= self.compact_bytes {
            self.compact()?;
        }
        self.reservation
            .try_resize(self.key_bytes + self.batch_bytes)
    }

    fn end_partition(&mut self) {
        if self.earlier.is_empty() {
            std::mem::swap(&mut self.earlier, &mut self.keys);
        }
        for (key, record) in self.keys.drain() {
            let Some(known) = self.earlier.get_mut(&key) else {
                self.earlier.insert(key, record);
                continue;
            };
            self.key_bytes -= key.len() + ENTRY_BYTES;
            if known.timestamp <= record.timestamp {
                *known = record;
            }
        }
    }

    fn keep(&mut self, batch: RecordBatch) {
        self.batch_bytes += batch
            .columns()
            .iter()
            .map(|column| array_bytes(column))
            .sum::<usize>();
        self.batches.push(batch);
    }

    /// Removes superseded rows. The others keep their order.
    fn compact(&mut self) -> Result<(), DataFusionError> {
        let mut rows: Vec<_> = self
            .keys
            .values_mut()
            .chain(self.earlier.values_mut())
            .filter_map(|newest| newest.row.as_mut())
            .collect();
        rows.sort_unstable();
        let mut kept = Vec::new();
        for chunk in rows.chunks_mut(BATCH_ROWS_MAX) {
            let first = chunk[0].0;
            let last = chunk[chunk.len() - 1].0;
            let sources: Vec<&RecordBatch> = self.batches[first..=last].iter().collect();
            let indexes: Vec<(usize, usize)> =
                chunk.iter().map(|row| (row.0 - first, row.1)).collect();
            chunk
                .iter_mut()
                .enumerate()
                .for_each(|(index, row)| **row = (kept.len(), index));
            kept.push(interleave_record_batch(&sources, &indexes)?);
        }
        (self.batches, self.batch_bytes) = (Vec::new(), 0);
        kept.into_iter().for_each(|batch| self.keep(batch));
        self.compact_bytes = COMPACT_BYTES_MIN.max(self.batch_bytes * 2);
        Ok(())
    }

    fn finish(
        mut self,
    ) -> Result<impl Iterator<Item = Result<RecordBatch, DataFusionError>>, DataFusionError> {
        self.compact()?;
        let reservation = self.reservation;
        reservation.try_resize(self.batch_bytes)?;
        Ok(self.batches.into_iter().map(move |batch| {
            reservation.shrink(
                batch
                    .columns()
                    .iter()
                    .map(|column| array_bytes(column))
                    .sum(),
            );
            Ok(batch.project(&(LEADING_COLUMNS.len()..batch.num_columns()).collect::<Vec<_>>())?)
        }))
    }
}
