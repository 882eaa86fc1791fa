//! Physical operator that reads Parquet files, and the records of the log that they lack.

use super::columns::Origin;
use super::prune::Filter;
use super::scan::{FileScan, Share};
use crate::both::counters::Source;
use crate::both::files::OpenTable;
use crate::both::topic::table::TopicTable;
use crate::worker::topic::dynamic_filter::filters_positions;
use crate::worker::topic::scan::Scan;
use datafusion::common::config::ConfigOptions;
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::{TreeNodeIterator, TreeNodeRecursion};
use datafusion::common::{Result, Statistics};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_expr::expressions::DynamicFilterPhysicalExpr;
use datafusion::physical_plan::coop::make_cooperative;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType, SchedulingType};
use datafusion::physical_plan::filter_pushdown::{
    ChildPushdownResult, FilterPushdownPhase, FilterPushdownPropagation,
};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, StatisticsArgs,
};
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;
use std::task::Poll;

/// With one stream, the rows of each partition come in the order of their offsets, if the files have
/// that order.
#[derive(Debug, Clone)]
pub(crate) struct FileExec {
    pub(crate) scan: Arc<FileScan>,
    /// Set for a topic's table, in the worker that has planned the scan.
    pub(crate) table: Option<(TopicTable, Arc<OpenTable>)>,
    pub(crate) task: Task,
    /// Ranges of the log before and after those of the files.
    pub(crate) log: Vec<Scan>,
    pub(crate) estimate: Estimate,
    dynamic_filters: Vec<Filter>,
    properties: Arc<PlanProperties>,
}

/// One of the tasks of a distributed query that share a scan.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Task {
    pub(crate) index: usize,
    pub(crate) count: usize,
}

/// Figures for the planner and for `EXPLAIN`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Estimate {
    /// Number of files before those without needed rows were left out.
    pub(crate) files: usize,
    pub(crate) rows: u64,
    /// Size of a row of the result.
    pub(crate) row_bytes: usize,
    /// Maximum number of distinct values for each column of the result, if it is known.
    pub(crate) distinct: Vec<Option<u64>>,
}

impl FileExec {
    pub(crate) fn new(scan: FileScan, log: Vec<Scan>, estimate: Estimate, streams: usize) -> Self {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(scan.schema.clone()),
            Partitioning::UnknownPartitioning(streams),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Self {
            scan: Arc::new(scan),
            table: None,
            task: Task { index: 0, count: 1 },
            log,
            estimate,
            dynamic_filters: Vec::new(),
            properties: Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative)),
        }
    }

    /// Returns the share of the scan that one task reads.
    pub(crate) fn for_task(&self, task: Task) -> Self {
        Self {
            task,
            dynamic_filters: Vec::new(),
            ..self.clone()
        }
    }

    /// Returns an estimate of the records that all tasks read at most.
    pub(crate) fn records_max(&self) -> u64 {
        self.estimate.rows + self.log.iter().map(Scan::records_max).sum::<u64>()
    }

    /// Returns whether the oldest and the newest rows can make the others unnecessary.
    pub(crate) fn is_two_ended(&self) -> bool {
        self.dynamic_filters.iter().any(filters_positions)
    }
}

impl DisplayAs for FileExec {
    fn fmt_as(&self, _kind: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scan = &self.scan;
        let files = format!("files={} of {}", scan.files.len(), self.estimate.files);
        match &scan.origin {
            Origin::Table { topic, .. } => {
                write!(f, "FileExec: table={topic}, {files}, log={:?}", self.log)?;
            }
            Origin::Url(url) => write!(f, "FileExec: url={url}, {files}")?,
        }
        let columns = scan.schema.fields().iter().map(|one| one.name().as_str());
        write!(f, ", projection=[{}]", Vec::from_iter(columns).join(", "))?;
        let mut filters = scan.filters.iter().chain(&self.dynamic_filters);
        filters.try_for_each(|filter| write!(f, ", where {filter}"))
    }
}

impl ExecutionPlan for FileExec {
    fn name(&self) -> &'static str {
        "FileExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn with_new_children(
        self: Arc<Self>,
        _children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Filter) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        self.dynamic_filters.iter().apply_until_stop(visit)
    }

    fn handle_child_pushdown_result(
        &self,
        phase: FilterPushdownPhase,
        result: ChildPushdownResult,
        _config: &ConfigOptions,
    ) -> Result<FilterPushdownPropagation<Arc<dyn ExecutionPlan>>> {
        let filters = result.parent_filters.iter().map(|one| one.filter.clone());
        let dynamic_filters =
            Vec::from_iter(filters.filter(|one| one.is::<DynamicFilterPhysicalExpr>()));
        // The filters choose row groups. The operators that own them also apply them to the rows.
        let answer = FilterPushdownPropagation::all_unsupported(result);
        if phase != FilterPushdownPhase::Post || dynamic_filters.is_empty() {
            return Ok(answer);
        }
        Ok(answer.with_updated_node(Arc::new(Self {
            dynamic_filters,
            ..self.clone()
        })))
    }

    /// Leaves out the bounds of columns. The log can exceed them, and DataFusion would conclude
    /// from them that a column is constant.
    fn statistics_from_inputs(
        &self,
        _inputs: &[Arc<Statistics>],
        args: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        let mut rows = self.records_max();
        if args.partition().is_some() {
            rows /= self.properties.partitioning.partition_count() as u64;
        }
        let mut statistics = Statistics::new_unknown(&self.scan.schema);
        statistics.num_rows = Precision::Inexact(rows as usize);
        let columns = statistics.column_statistics.iter_mut();
        for (column, distinct) in columns.zip(&self.estimate.distinct) {
            if let Some(distinct) = distinct {
                column.distinct_count = Precision::Inexact(rows.min(*distinct) as usize);
            }
        }
        Ok(Arc::new(statistics))
    }

    fn execute(&self, stream: usize, task: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        // The streams are numbered across all tasks, so that one of them reads each row group and
        // each range of the log, and one counts the bad rows.
        let stream = stream * self.task.count + self.task.index;
        let streams = self.properties.partitioning.partition_count() * self.task.count;
        let mut positions = self.dynamic_filters.clone();
        positions.retain(filters_positions);
        let is_two_ended = self.is_two_ended();
        let share = Share {
            scan: self.scan.clone(),
            stream,
            streams,
            dynamic_filters: self.dynamic_filters.clone(),
            is_two_ended,
            task: task.clone(),
        };
        let (before, after): (Vec<Scan>, Vec<Scan>) = (self.log.iter().skip(stream))
            .step_by(streams)
            .cloned()
            .partition(|scan| scan.source == Source::LogBeforeFiles || is_two_ended);
        let scan = self.scan.clone();
        let count_bad_rows = stream::poll_fn(move |_| {
            if let (0, Origin::Table { topic, .. }) = (stream, &scan.origin) {
                let counters = &scan.context.counters;
                counters.add_rows(0, scan.bad_rows as usize);
                counters.set_left_out(topic, (0, Source::Files), scan.bad_rows);
            }
            Poll::Ready(None)
        });
        let read = move |scan: Scan| scan.execute(&task, positions.clone());
        let rows = stream::iter(before)
            .flat_map(read.clone())
            .chain(share.rows())
            .chain(count_bad_rows)
            .chain(stream::iter(after).flat_map(read));
        let rows = RecordBatchStreamAdapter::new(self.scan.schema.clone(), rows);
        Ok(make_cooperative(Box::pin(rows)))
    }
}
