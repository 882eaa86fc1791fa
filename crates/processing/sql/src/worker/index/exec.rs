//! Physical operator that reads a table through its index.

use crate::both::index::selection::{Interval, Keys, Region, Selection, intersect};
use crate::both::index::{Batches, IndexedTable, internal};
use crate::both::limits::BATCH_ROWS_MAX;
use crate::both::query::{Context, batch_bytes};
use arrow::array::RecordBatch;
use datafusion::catalog::Session;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{DFSchema, Result};
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExprRef};
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::filter::batch_filter;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties,
};
use futures::stream::BoxStream;
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

/// A query of all rows scans a table with fewer offsets, and does not ask for its index.
const LONG_LOG_OFFSETS: i64 = 10_000;

pub(crate) type Plan = Arc<dyn ExecutionPlan>;

#[derive(Debug)]
pub(crate) struct IndexExec(pub(crate) Arc<IndexScan>);

/// The part of a scan that all runs of its plan share.
#[derive(Debug)]
pub(crate) struct ScanPlan {
    /// The index on the table's key, and then the declared ones.
    pub(crate) indexes: Vec<Arc<IndexedTable>>,
    projection: Vec<usize>,
    filters: Vec<PhysicalExprRef>,
    pub(crate) properties: Arc<PlanProperties>,
}

/// The way to read a table whose index has no answer.
#[derive(Debug)]
pub(crate) enum Fallback {
    /// Reads the topic. A view has such a plan only for a repeatable read.
    Scan(Plan),
    /// The index on the key of a view always answers.
    None,
    /// The run of a kept plan fails, and the statement is planned again.
    FreshPlan,
}

/// One table in one run of a plan. Its methods name an index by its position in the plan.
#[derive(Debug)]
pub(crate) struct IndexScan {
    pub(crate) plan: Arc<ScanPlan>,
    context: Arc<Context>,
    fallback: Fallback,
    /// Number of offsets in the topic.
    pub(crate) offsets: i64,
    /// The regions of the filters in each index.
    pub(crate) regions: Vec<Vec<Region>>,
    pub(crate) first_rows: OnceLock<FirstRows>,
    /// The index in which a join looks up its keys.
    pub(crate) joined: OnceLock<usize>,
    /// Keys of the other side of the join in an index, if they have turned out to be few.
    pub(crate) joined_keys: OnceLock<(usize, Vec<Region>)>,
    /// Set once a declared index has had no answer, for example during its build.
    has_missed: AtomicBool,
    has_scanned: AtomicBool,
    /// Set once the index has saved a table the scan of its history.
    has_skipped_history: AtomicBool,
}

/// The worth of an index for a query. A higher one probably reads fewer rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// Set if the query lists whole keys.
    is_unique: bool,
    /// Number of leading columns whose values it lists.
    points: usize,
}

/// The plan needs only the first rows in the order of the index that pass its filters.
#[derive(Debug, Clone)]
pub(crate) struct FirstRows {
    pub(crate) index: usize,
    pub(crate) count: usize,
    pub(crate) is_descending: bool,
    pub(crate) filters: Vec<PhysicalExprRef>,
}

impl Context {
    /// Passes the filters of a query to a table with keys. A continuous query would keep separate
    /// state for scans that differ only in their filters.
    pub(crate) fn key_filter_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Vec<TableProviderFilterPushDown> {
        let answer = if self.bindings.is_continuous.load(Ordering::Relaxed) {
            TableProviderFilterPushDown::Unsupported
        } else {
            TableProviderFilterPushDown::Inexact
        };
        vec![answer; filters.len()]
    }
}

impl ScanPlan {
    /// Plans the read of at least the rows that match the filters.
    pub(crate) fn new(
        table: IndexedTable,
        state: &dyn Session,
        projection: Vec<usize>,
        filters: &[Expr],
    ) -> Result<Arc<Self>> {
        let schema = DFSchema::try_from(table.layout.schema.clone())?;
        let physical = |filter: &Expr| state.create_physical_expr(filter.clone(), &schema).ok();
        let properties = Arc::new(PlanProperties::new(
            EquivalenceProperties::new(Arc::new(table.layout.schema.project(&projection)?)),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        ));
        Ok(Arc::new(Self {
            indexes: table.with_declared(),
            projection,
            filters: filters.iter().filter_map(physical).collect(),
            properties,
        }))
    }

    /// Returns the operator for one run.
    pub(crate) async fn start(
        self: Arc<Self>,
        context: Arc<Context>,
        fallback: Fallback,
    ) -> Result<Plan> {
        let mut offsets = 0;
        for partition in self.table().topic.topic_partitions() {
            let bounds = context.log.bounds(partition).await?;
            offsets += bounds.high_watermark.0 - bounds.log_start.0;
        }
        Ok(Arc::new(IndexExec(Arc::new(IndexScan {
            regions: (self.indexes.iter().map(|it| it.regions(&self.filters))).collect(),
            plan: self,
            context,
            fallback,
            offsets,
            first_rows: OnceLock::new(),
            joined: OnceLock::new(),
            joined_keys: OnceLock::new(),
            has_missed: AtomicBool::new(false),
            has_scanned: AtomicBool::new(false),
            has_skipped_history: AtomicBool::new(false),
        }))))
    }

    pub(crate) fn table(&self) -> &IndexedTable {
        &self.indexes[0]
    }
}

impl IndexScan {
    /// Returns the number of leading key columns for which the filters allow only one value.
    pub(crate) fn fixed_columns(&self, index: usize) -> usize {
        let regions = &self.regions[index];
        let is_fixed = |at: &usize| {
            regions.iter().all(|region| {
                matches!(region[*at], Some(Interval::Point(_))) && region[*at] == regions[0][*at]
            })
        };
        let columns = self.plan.indexes[index].columns.len();
        (0..columns).take_while(is_fixed).count()
    }

    /// Ranks an index by the filters, and by the positions for which a join has values.
    pub(crate) fn rank(&self, index: usize, joined: &[usize]) -> Rank {
        let is_point = |at: &usize| {
            let mut intervals = self.regions[index].iter().map(|region| &region[*at]);
            joined.contains(at) || intervals.all(|it| matches!(it, Some(Interval::Point(_))))
        };
        let columns = self.plan.indexes[index].columns.len();
        let points = (0..columns).take_while(is_point).count();
        // A unique key gains nothing from further columns.
        let is_unique = is_point(&columns) || (columns > 0 && points == columns);
        let points = if is_unique { 0 } else { points };
        Rank { is_unique, points }
    }

    /// Returns the first of the indexes that suit the filters best.
    pub(crate) fn best_index(&self) -> usize {
        let worth = |index: &usize| {
            let rank = self.rank(*index, &[]);
            let has_range = self.regions[*index]
                .iter()
                .all(|it| it[rank.points].is_some());
            (rank, has_range && !rank.is_unique)
        };
        (0..self.regions.len()).rev().max_by_key(worth).unwrap_or(0)
    }

    fn chosen_index(&self) -> usize {
        let ordered = self.first_rows.get().map(|first| first.index);
        let joined = || self.joined_keys.get().map(|(index, _)| *index);
        if self.has_missed.load(Ordering::Relaxed) {
            return 0;
        }
        ordered.or_else(joined).unwrap_or_else(|| self.best_index())
    }

    fn first_rows_in(&self, index: usize) -> Option<&FirstRows> {
        self.first_rows.get().filter(|first| first.index == index)
    }

    pub(crate) fn selection(&self, index: usize) -> Selection {
        let regions = &self.regions[index];
        match self.joined_keys.get().filter(|(of, _)| *of == index) {
            Some((_, keys)) => Selection::of(&intersect(keys.clone(), regions.clone())),
            None => Selection::of(regions),
        }
    }

    async fn read_index(&self, index: usize) -> Result<Option<Batches>> {
        let selection = self.selection(index);
        match (self.first_rows_in(index), &self.fallback) {
            (Some(first), _) => self.read_first(selection, first).await,
            (None, Fallback::Scan(_)) if selection.is_all() => self.read_all().await,
            (None, Fallback::FreshPlan) if selection.is_all() => Ok(None),
            (None, _) => self.read(index, selection).await,
        }
    }

    async fn rows(
        self: Arc<Self>,
        task: Arc<TaskContext>,
    ) -> Result<BoxStream<'static, Result<RecordBatch>>> {
        let mut index = self.chosen_index();
        let mut rows = self.read_index(index).await?;
        if rows.is_none() && index > 0 {
            self.has_missed.store(true, Ordering::Relaxed);
            index = 0;
            rows = self.read_index(index).await?;
        }
        let Some(rows) = rows else {
            self.has_scanned.store(true, Ordering::Relaxed);
            let Fallback::Scan(scan) = &self.fallback else {
                return Err(internal("it has no rows, and the plan has no scan").into());
            };
            return Ok(scan.execute(0, task)?.boxed());
        };
        let first_rows = self.first_rows_in(index).cloned();
        let memory = MemoryConsumer::new(format!("reading {}", self.plan.table().topic.name))
            .register(task.memory_pool());
        let rows = stream::try_unfold(
            (rows, first_rows, memory),
            |(mut rows, mut first, memory)| async move {
                if first.as_ref().is_some_and(|first| first.count == 0) {
                    return Ok(None);
                }
                let Some(batch) = rows.try_next().await? else {
                    return Ok(None);
                };
                memory.try_resize(batch_bytes(&batch))?;
                if let Some(first) = &mut first {
                    first.count = first.count.saturating_sub(first.passing(&batch)?);
                }
                Ok(Some((batch, (rows, first, memory))))
            },
        );
        Ok(rows.boxed())
    }

    /// Builds no index: that would save most tables little, and cost memory or disk space.
    async fn read_all(&self) -> Result<Option<Batches>> {
        if self.plan.table().shape.is_view || self.offsets < LONG_LOG_OFFSETS {
            return Ok(None);
        }
        let selection = Selection {
            is_optional: true,
            ..Selection::default()
        };
        let rows = self.read(0, selection).await?;
        self.has_skipped_history
            .store(rows.is_some(), Ordering::Relaxed);
        Ok(rows)
    }

    /// Reads just `first.count` rows if these pass the filters, and otherwise starts at the first
    /// again without a limit.
    async fn read_first(
        &self,
        mut selection: Selection,
        first: &FirstRows,
    ) -> Result<Option<Batches>> {
        selection.is_descending = first.is_descending;
        let limited = Selection {
            limit: Some(first.count),
            ..selection.clone()
        };
        if first.filters.is_empty() {
            return self.read(first.index, limited).await;
        }
        if first.count <= BATCH_ROWS_MAX {
            let Some(rows) = self.read(first.index, limited).await? else {
                return Ok(None);
            };
            let batches: Vec<_> = rows.take(2).try_collect().await?;
            if let [all] = &batches[..]
                && (all.num_rows() < first.count || first.passing(all)? == first.count)
            {
                return Ok(Some(stream::iter(batches).map(Ok).boxed()));
            }
        }
        self.read(first.index, selection).await
    }

    async fn read(&self, index: usize, selection: Selection) -> Result<Option<Batches>> {
        let rows = self.plan.indexes[index].rows(&self.context, selection, &self.plan.projection);
        Ok(rows.await?)
    }
}

impl FirstRows {
    fn passing(&self, batch: &RecordBatch) -> Result<usize> {
        let passed = self
            .filters
            .iter()
            .try_fold(batch.clone(), |rows, filter| batch_filter(&rows, filter));
        Ok(passed?.num_rows())
    }
}

impl DisplayAs for IndexExec {
    fn fmt_as(&self, _kind: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scan = &self.0;
        let mut uses = Vec::new();
        let joined = scan.joined.get().copied();
        let has_missed = scan.has_missed.load(Ordering::Relaxed);
        let index = joined
            .filter(|_| !has_missed)
            .unwrap_or_else(|| scan.chosen_index());
        let table = &scan.plan.indexes[index];
        uses.extend(table.name.iter().map(|name| format!("index={name}")));
        match scan.selection(index).keys {
            Keys::All => {}
            Keys::Ranges(ranges) => uses.push(format!("key_ranges={}", ranges.len())),
            Keys::Identities(keys) => uses.push(format!("keys={}", keys.len())),
        }
        uses.extend(
            scan.first_rows_in(index)
                .map(|first| format!("limit={}", first.count)),
        );
        if scan.has_skipped_history.load(Ordering::Relaxed) {
            uses.push("all rows".to_owned());
        }
        if joined == Some(index) {
            uses.push("keys of the join if they are few".to_owned());
        }
        let name = &table.topic.name;
        if uses.is_empty() || scan.has_scanned.load(Ordering::Relaxed) {
            write!(f, "FullScan: {name}")
        } else {
            write!(f, "IndexScan: {name}, {}", uses.join(", "))
        }
    }
}

impl ExecutionPlan for IndexExec {
    fn name(&self) -> &'static str {
        "IndexExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.0.plan.properties
    }

    fn children(&self) -> Vec<&Plan> {
        Vec::new()
    }

    fn with_new_children(self: Arc<Self>, _children: Vec<Plan>) -> Result<Plan> {
        Ok(self)
    }

    fn apply_expressions(
        &self,
        _visit: &mut dyn FnMut(&PhysicalExprRef) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, _stream: usize, task: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rows = self.0.clone().rows(task).try_flatten_stream();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
