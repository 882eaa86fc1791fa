//! Physical operator that scans a topic, with one output stream per partition.

use super::dynamic_filter::filters_positions;
use super::scan::Scan;
use arrow::datatypes::SchemaRef;
use datafusion::common::config::ConfigOptions;
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Statistics, internal_err};
use datafusion::error::DataFusionError;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExpr};
use datafusion::physical_plan::coop::make_cooperative;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType, SchedulingType};
use datafusion::physical_plan::filter_pushdown::{
    ChildPushdownResult, FilterPushdownPhase, FilterPushdownPropagation,
};
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, StatisticsArgs,
};
use std::fmt;
use std::sync::Arc;

/// Scan of the partitions of a topic.
#[derive(Debug, Clone)]
pub(crate) struct TopicExec {
    pub(crate) scans: Vec<Scan>,
    properties: Arc<PlanProperties>,
    /// Dynamic filters: they become narrower while the query runs.
    dynamic_filters: Vec<Arc<dyn PhysicalExpr>>,
}

impl TopicExec {
    pub(crate) fn plan(schema: SchemaRef, scans: Vec<Scan>) -> Arc<dyn ExecutionPlan> {
        if scans.is_empty() {
            return Arc::new(EmptyExec::new(schema));
        }
        Arc::new(Self::new(schema, scans))
    }

    pub(crate) fn new(schema: SchemaRef, scans: Vec<Scan>) -> Self {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(schema),
            Partitioning::UnknownPartitioning(scans.len()),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        let properties = Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative));
        Self {
            scans,
            properties,
            dynamic_filters: Vec::new(),
        }
    }

    /// Returns whether a dynamic filter limits the scan.
    pub(crate) fn is_two_ended(&self) -> bool {
        !self.dynamic_filters.is_empty()
    }
}

impl DisplayAs for TopicExec {
    fn fmt_as(&self, _kind: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let schema = self.schema();
        let columns: Vec<&str> = schema
            .fields()
            .iter()
            .map(|field| field.name().as_str())
            .collect();
        write!(
            f,
            "TopicExec: partitions={:?}, projection=[{}]",
            Vec::from_iter(self.scans.iter().filter(|scan| scan.range.0 < scan.range.1)),
            columns.join(", ")
        )?;
        if self.scans.iter().any(|scan| !scan.raw_filter.keeps_all()) {
            f.write_str(", filtered before decoding")?;
        }
        self.dynamic_filters
            .iter()
            .try_for_each(|filter| write!(f, ", from both ends while {filter}"))
    }
}

impl ExecutionPlan for TopicExec {
    fn name(&self) -> &'static str {
        "TopicExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn with_new_children(
        self: Arc<Self>,
        children: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>, DataFusionError> {
        if children.is_empty() {
            Ok(self)
        } else {
            internal_err!("a topic has no operators below it")
        }
    }

    fn apply_expressions(
        &self,
        visit: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion, DataFusionError>,
    ) -> Result<TreeNodeRecursion, DataFusionError> {
        let mut next = TreeNodeRecursion::Continue;
        for filter in &self.dynamic_filters {
            next = visit(filter)?;
            if next == TreeNodeRecursion::Stop {
                break;
            }
        }
        Ok(next)
    }

    fn handle_child_pushdown_result(
        &self,
        phase: FilterPushdownPhase,
        result: ChildPushdownResult,
        _config: &ConfigOptions,
    ) -> Result<FilterPushdownPropagation<Arc<dyn ExecutionPlan>>, DataFusionError> {
        let filters: Vec<_> = result
            .parent_filters
            .iter()
            .map(|one| one.filter.clone())
            .collect();
        // The scan uses the filters to choose offsets. The operators that own them also apply them
        // to the rows.
        let answer = FilterPushdownPropagation::all_unsupported(result);
        let dynamic_filters: Vec<_> = filters.into_iter().filter(filters_positions).collect();
        if phase != FilterPushdownPhase::Post || dynamic_filters.is_empty() {
            return Ok(answer);
        }
        Ok(answer.with_updated_node(Arc::new(Self {
            dynamic_filters,
            ..self.clone()
        })))
    }

    /// Lets a join keep its smaller input in memory.
    fn statistics_from_inputs(
        &self,
        _inputs: &[Arc<Statistics>],
        args: &StatisticsArgs,
    ) -> Result<Arc<Statistics>, DataFusionError> {
        let rows: u64 = match args.partition() {
            Some(partition) => self.scans.get(partition).map_or(0, Scan::records_max),
            None => self.scans.iter().map(Scan::records_max).sum(),
        };
        let mut statistics = Statistics::new_unknown(&self.schema());
        statistics.num_rows = Precision::Inexact(rows as usize);
        Ok(Arc::new(statistics))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream, DataFusionError> {
        match self.scans.get(partition) {
            Some(scan) => Ok(make_cooperative(
                scan.execute(&context, self.dynamic_filters.clone()),
            )),
            None => internal_err!(
                "a topic of {} partitions has no partition {partition}",
                self.scans.len()
            ),
        }
    }
}
