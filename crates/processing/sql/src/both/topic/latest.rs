//! `latest(topic)`: the newest record of each key. Tombstones and records without a key give no
//! row.
//!
//! Within a partition the higher offset is newer. If a key occurs in several partitions, the
//! timestamps of its last records there decide, and then the higher partition.
//!
//! Keys that do not fit in memory together are split by their hashes into several passes over the
//! same offsets. A query for few keys of a compacted topic reads [`crate::both::index`] instead.

use super::primary_key::is_sql_table;
use super::table::TopicTable;
use crate::Error;
use crate::both::index::IndexedTable;
use crate::both::query::Context;
use crate::worker::index::exec::{Fallback, ScanPlan};
use crate::worker::topic::latest::bad_rows::{BadRows, REASON_AT};
use crate::worker::topic::latest::newest::{HASHES, NewestRows};
use crate::worker::topic::latest::wanted;
use crate::worker::topic::latest::wanted::{Identities, selects_keys};
use arrow::array::{ArrayRef, AsArray, RecordBatch};
use arrow::compute::{filter_record_batch, is_not_null, or_kleene};
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use datafusion::catalog::{Session, TableProvider};
use datafusion::error::DataFusionError;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::{PartitionStream, StreamingTableExec};
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};
use futures::{TryFutureExt, TryStreamExt, stream};
use millstream_schema::key_identity::KeyIdentity;
use millstream_schema::layout::{KEY, Part, Rows, TYPED_KEY};
use millstream_schema::primary_key::primary_key;
use millstream_sql_dialect::CHANGES_SUFFIX;
use millstream_task::TopicView;
use millstream_types::ErrorKind;
use millstream_upgrade::Meaning;
use std::ops::Range;
use std::sync::Arc;

/// Columns that the scan reads before those of the query.
pub(crate) const LEADING_COLUMNS: [Part; 6] = [
    Part::Key,
    Part::Timestamp,
    Part::Tombstone,
    Part::Reason,
    Part::Partition,
    Part::Offset,
];
/// A topic is large if its offsets times this size exceed the memory of a query.
const LARGE_ROW_BYTES: usize = 1 << 10;

impl TopicTable {
    /// Returns the columns that identify a row of `latest()`, or none. A source's key schema names
    /// them also where no table is declared, as in the first version of meaning.
    pub(crate) fn declared_key(&self) -> Vec<String> {
        let keys = self.layout.keys.as_ref();
        match keys.filter(|keys| keys.source_text().is_some()) {
            Some(keys) => keys.fields().iter().map(|it| it.name.clone()).collect(),
            None => (self.context).table_key(&self.topic.name, self.context.semantics.meaning),
        }
    }
}

/// The newest records of a topic as a table with the topic's columns.
#[derive(Debug)]
pub(crate) struct LatestTable {
    pub(crate) table: TopicTable,
}

impl LatestTable {
    /// Returns the primary key of a source's table or of `CREATE TABLE`. Other tables have none.
    pub(crate) fn primary_key(provider: &dyn TableProvider) -> Vec<String> {
        let provider: &dyn std::any::Any = provider;
        let latest = provider.downcast_ref::<Self>();
        latest.map_or_else(Vec::new, |latest| latest.table.declared_key())
    }

    /// Returns `None` unless the topic is compacted. That of a view has the view's index.
    pub(crate) fn indexed(&self) -> Option<IndexedTable> {
        let TopicTable {
            context,
            topic,
            layout,
        } = &self.table;
        let is_compacted = topic.is_compacted() || is_sql_table(topic);
        if !is_compacted
            || layout.rows != Rows::Valid
            || context.log.ends_early()
            || context.materialized.spec(&topic.name).is_some()
        {
            return None;
        }
        let fields = layout.keys.iter().flat_map(|keys| keys.fields());
        let keys = [
            primary_key(&topic.name, context.schemas.as_ref()),
            fields.map(|field| field.name.clone()).collect(),
            Vec::from_iter(layout.keys.as_ref().map(|_| TYPED_KEY.to_owned())),
            vec![KEY.to_owned()],
        ];
        let mut tables = keys
            .iter()
            .map(|key| IndexedTable::new(&self.table, key, None));
        tables.find(|table| !table.columns.is_empty())
    }

    /// Fails or warns if rows can be missing.
    pub(crate) async fn check(context: &Context, topic: &TopicView) -> Result<(), Error> {
        context.check_if_view(topic).await?;
        context.check_source(topic).await?;
        context.check_if_step(topic).await?;
        for partition in topic.topic_partitions() {
            if !context.log.bounds(partition).await?.is_truncated() {
                continue;
            }
            let meaning = context.semantics.meaning;
            if meaning >= Meaning::TABLES && !context.table_key(&topic.name, meaning).is_empty() {
                let reason = lost_rows(&topic.name);
                return Err(Error::Invalid { reason });
            }
            context.counters.warn(vec![topic.truncation_warning()]);
        }
        Ok(())
    }
}

#[async_trait]
impl TableProvider for LatestTable {
    fn schema(&self) -> SchemaRef {
        self.table.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::View
    }

    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>, DataFusionError> {
        Ok(self.table.context.key_filter_pushdown(filters))
    }

    async fn scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        let TopicTable { context, topic, .. } = &self.table;
        if context.log.seen.is_none() || context.log.as_of.is_some() {
            Self::check(context, topic).await?;
        }
        let columns = projection
            .cloned()
            .unwrap_or_else(|| (0..self.table.layout.parts.len()).collect());
        let layout = Arc::new(self.table.layout.with_tombstones().with_reasons());
        let index_of = |part: Part| layout.parts.iter().position(|other| *other == part);
        let leading = LEADING_COLUMNS.into_iter().filter_map(index_of);
        let mut read: Vec<usize> = leading.chain(columns.iter().copied()).collect();
        let identity = self.table.key_identity();
        read.extend(index_of(Part::Headers).filter(|_| identity.needs_headers()));
        let table = TopicTable {
            context: self.table.context.clone(),
            topic: self.table.topic.clone(),
            layout,
        };
        let schema = Arc::new(self.schema().project(&columns)?);
        let records = table.scan(state, Some(&read), &[], None).await?;
        let is_large = is_large(&table).await?;
        let key_columns = wanted::key_columns(&self.table);
        let mut on_keys = filters.to_vec();
        on_keys.retain(|filter| selects_keys(filter, &key_columns));
        let named = wanted::named(&on_keys, &identity).filter(|_| !identity.needs_headers());
        let condition = if named.is_none() && is_large {
            wanted::condition(&on_keys, state, &schema)
        } else {
            None
        };
        let scan = LatestScan {
            table: Arc::new(table),
            records,
            schema: schema.clone(),
            identity: Arc::new(identity),
            bad_rows: Arc::new(BadRows::new(&self.table, state, &columns, filters)?),
            wanted: named.map(Arc::new),
            condition,
            is_large,
        };
        let limit = limit.filter(|_| filters.is_empty());
        let scan =
            StreamingTableExec::try_new(schema, vec![Arc::new(scan)], None, [], false, limit)?;
        let Some(table) = self.indexed() else {
            return Ok(Arc::new(scan));
        };
        let plan = ScanPlan::new(table, state, columns, filters)?;
        plan.start(context.clone(), Fallback::Scan(Arc::new(scan)))
            .await
    }
}

/// Returns the error about a table whose first records are deleted.
pub(crate) fn lost_rows(table: &str) -> String {
    format!(
        "the table {table:?} has lost records through retention or a client's deletion, so rows can be missing; \"{table}{CHANGES_SUFFIX}\" has the remaining records. \
         To copy a captured table again, pause its connector, delete the topic and resume. \
         To go on with the remaining rows, run `millstream topic alter {table} --config primary.key=`, and read latest({table:?}) or copy it into a new table"
    )
}

async fn is_large(table: &TopicTable) -> Result<bool, Error> {
    let mut offsets = 0;
    for partition in table.topic.topic_partitions() {
        let bounds = table.context.log.bounds(partition).await?;
        offsets += bounds.high_watermark.0.abs_diff(bounds.log_start.0);
    }
    Ok(offsets > (table.context.limits.memory_bytes_max / LARGE_ROW_BYTES) as u64)
}

#[derive(Debug, Clone)]
struct LatestScan {
    table: Arc<TopicTable>,
    records: Arc<dyn ExecutionPlan>,
    schema: SchemaRef,
    identity: Arc<KeyIdentity>,
    bad_rows: Arc<BadRows>,
    /// Keys that the query can select; `None` for all.
    wanted: Option<Arc<Identities>>,
    /// Condition for which a first pass finds the wanted keys.
    condition: Option<Arc<dyn PhysicalExpr>>,
    is_large: bool,
}

impl PartitionStream for LatestScan {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, context: Arc<TaskContext>) -> SendableRecordBatchStream {
        let passes = self
            .clone()
            .with_wanted_keys(context.clone())
            .map_ok(|scan| {
                let start = (scan, context, 0..HASHES);
                stream::try_unfold(start, |(scan, context, hashes)| async move {
                    if hashes.is_empty() {
                        return Ok(None);
                    }
                    let newest = scan.pass(&context, hashes).await?;
                    let bad_rows = scan.bad_rows.clone();
                    let next = (scan, context, newest.next_hashes());
                    let rows = newest.finish()?.map(move |rows| bad_rows.check(&rows));
                    Ok::<_, DataFusionError>(Some((stream::iter(rows), next)))
                })
            });
        let rows = passes.try_flatten_stream().try_flatten();
        Box::pin(RecordBatchStreamAdapter::new(self.schema.clone(), rows))
    }
}

impl LatestScan {
    /// Finds the keys of which any record matches the condition, unless there are too many. A key
    /// need not follow from the columns, so only the next pass shows which rows are current.
    async fn with_wanted_keys(
        mut self,
        context: Arc<TaskContext>,
    ) -> Result<Self, DataFusionError> {
        let Some(condition) = self.condition.take() else {
            return Ok(self);
        };
        let mut found = Identities::default();
        let columns = Vec::from_iter(LEADING_COLUMNS.len()..self.width());
        for partition in 0..self.records.output_partitioning().partition_count() {
            let mut batches = self.records.execute(partition, context.clone())?;
            while let Some(batch) = batches.try_next().await? {
                let matches = condition.evaluate(&batch.project(&columns)?)?;
                let matches = matches.into_array(batch.num_rows())?;
                // The condition cannot see the fields of a bad record.
                let is_bad = is_not_null(batch.column(REASON_AT))?;
                let rows = filter_record_batch(&batch, &or_kleene(matches.as_boolean(), &is_bad)?)?;
                found.extend(&self.identities(&rows)?);
                if found.is_too_large() {
                    return Ok(self);
                }
            }
        }
        self.wanted = Some(Arc::new(found));
        Ok(self)
    }

    async fn pass(
        &self,
        context: &Arc<TaskContext>,
        hashes: Range<u64>,
    ) -> Result<NewestRows, DataFusionError> {
        let is_first = hashes.start == 0;
        let reservation = MemoryConsumer::new("latest").register(context.memory_pool());
        let memory_bytes_max = self.table.context.limits.memory_bytes_max;
        let mut newest = NewestRows::new(hashes, memory_bytes_max, reservation);
        for partition in 0..self.records.output_partitioning().partition_count() {
            let mut batches = self.records.execute(partition, context.clone())?;
            while let Some(batch) = batches.try_next().await? {
                let keys = self.identities(&batch)?;
                let batch = batch.project(&Vec::from_iter(0..self.width()))?;
                newest.push(batch, keys, self.wanted.as_deref())?;
            }
            newest.end_partition();
        }
        if self.is_large || !is_first {
            self.check_compaction().await?;
        }
        Ok(newest)
    }

    /// Returns the number of leading and selected columns. The headers for the keys can follow.
    fn width(&self) -> usize {
        LEADING_COLUMNS.len() + self.schema.fields().len()
    }

    fn identities(&self, batch: &RecordBatch) -> Result<ArrayRef, DataFusionError> {
        let headers = batch.columns().get(self.width());
        Ok(self.identity.of_rows(batch.column(0), headers)?)
    }

    /// Fails if compaction can have removed records for newer ones, which the query does not read.
    async fn check_compaction(&self) -> Result<(), Error> {
        let TopicTable { context, topic, .. } = self.table.as_ref();
        for partition in topic.topic_partitions() {
            let end = context.log.bounds(partition).await?.high_watermark;
            if context.log.cleaned_to(partition).await? > end {
                let message = format!(
                    "partition {} of {:?} was compacted beyond offset {end} while the query read up to there, so rows can be missing; run it again, or raise the topic's min.compaction.lag.ms",
                    partition.partition, topic.name
                );
                let kind = ErrorKind::Unavailable;
                return Err(Error::Service { kind, message });
            }
        }
        Ok(())
    }
}
