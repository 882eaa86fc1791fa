//! The plan of a query that spills. It has a single stream, so its memory does not grow with the
//! partitions, and it has no `RepartitionExec`, which can hang when it spills (DataFusion's issue
//! 24883).

use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, RecordBatchOptions, make_array};
use arrow::compute::{SortOptions, is_null, nullif};
use arrow::datatypes::{DataType, Schema};
use arrow::row::{RowConverter, SortField};
use datafusion::common::config::ConfigOptions;
use datafusion::common::scalar::copy_array_data;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::utils::normalize_float_zero;
use datafusion::common::{Result, Statistics};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{ColumnarValue, Volatility, create_udf};
use datafusion::physical_expr::{EquivalenceProperties, PhysicalExprRef, ScalarFunctionExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::joins::{HashJoinExec, SortMergeJoinExec};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::windows::WindowAggExec;
use datafusion::physical_plan::{
    ChildStats, DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties,
    StatisticsArgs,
};
use futures::{StreamExt, TryStreamExt, stream};
use millstream_sql_dialect::array_bytes;
use std::fmt;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

/// The first rule of the optimizer. The later ones add the sorts of the joins.
#[derive(Debug)]
pub(super) struct SpillingPlan;

/// Reads the partitions of its input in turn, and returns small batches with their own buffers,
/// because a sort counts a whole buffer for each slice of it.
///
/// It also hides its input from the optimizer. A sort-merge join claims orders that it does not
/// keep, and a projection breaks its filter (DataFusion's 24573, 25052 and 24414).
#[derive(Debug)]
struct SerialExec {
    input: Plan,
    properties: Arc<PlanProperties>,
}

impl PhysicalOptimizerRule for SpillingPlan {
    fn optimize(&self, plan: Plan, _config: &ConfigOptions) -> Result<Plan> {
        let changed = plan.transform_up(|node| {
            if let Some(join) = node.downcast_ref::<HashJoinExec>()
                && let Some(merge) = merge_join(join)?
            {
                return Ok(Transformed::yes(serial(merge)));
            }
            let is_needed = node.children().is_empty()
                || node.properties().partitioning.partition_count() > 1
                || node.is::<AggregateExec>()
                || node.is::<WindowAggExec>();
            Ok(Transformed::yes(if is_needed {
                serial(node)
            } else {
                node
            }))
        });
        Ok(changed?.data)
    }

    fn name(&self) -> &'static str {
        "SpillingPlan"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

impl DisplayAs for SerialExec {
    fn fmt_as(&self, _kind: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SerialExec")
    }
}

impl ExecutionPlan for SerialExec {
    fn name(&self) -> &'static str {
        "SerialExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        Ok(serial(children.remove(0)))
    }

    fn apply_expressions(
        &self,
        _visit: &mut dyn FnMut(&PhysicalExprRef) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn child_stats_requests(&self, _partition: Option<usize>) -> Vec<ChildStats> {
        vec![ChildStats::At(None)]
    }

    fn statistics_from_inputs(
        &self,
        inputs: &[Arc<Statistics>],
        _args: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        Ok(inputs[0].clone())
    }

    fn execute(&self, _stream: usize, task: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rows_max = task.session_config().batch_size();
        let input = self.input.clone();
        let partitions = 0..input.properties().partitioning.partition_count();
        let mut streams = partitions.map(move |one| match input.downcast_ref::<WindowAggExec>() {
            Some(window) => super::window::execute(window, one, task.clone()),
            None => input.execute(one, task.clone()),
        });
        // The operators below register with the pool now, before another takes their share.
        let first = streams.next();
        let split = move |batch: RecordBatch| {
            let rows = batch.num_rows();
            let part = move |start: usize| compact(&batch.slice(start, rows_max.min(rows - start)));
            stream::iter((0..rows).step_by(rows_max).map(part))
        };
        let rows = stream::iter(first)
            .chain(stream::iter(streams))
            .try_flatten();
        let rows = rows.map_ok(split).try_flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}

fn serial(input: Plan) -> Plan {
    let properties = Arc::new(PlanProperties::new(
        EquivalenceProperties::new(input.schema()),
        Partitioning::UnknownPartitioning(1),
        input.properties().emission_type,
        input.properties().boundedness,
    ));
    Arc::new(SerialExec { input, properties })
}

/// Returns `None` if a sort-merge join could give other rows. It lacks the nulls of `NOT IN`, and
/// ignores a filter without columns.
fn merge_join(join: &HashJoinExec) -> Result<Option<Plan>> {
    let filter = join.filter.clone();
    if join.null_aware || filter.iter().any(|one| one.column_indices().is_empty()) {
        return Ok(None);
    }
    let mut keys = join.on.clone();
    for (left, right) in &mut keys {
        let kind = left.data_type(&join.left.schema())?;
        if kind.is_nested() {
            return Ok(None);
        }
        if !kind.is_integer() && !kind.is_string() {
            *left = as_bytes(left, &join.left.schema())?;
            *right = as_bytes(right, &join.right.schema())?;
        }
    }
    Ok(Some(Arc::new(SortMergeJoinExec::try_new(
        serial(join.left.clone()),
        serial(join.right.clone()),
        keys,
        filter,
        join.join_type,
        vec![SortOptions::default(); join.on.len()],
        join.null_equality,
    )?)))
}

/// Encodes a join key in Arrow's row format. A sort separates -0 from 0, and a semi join fails for
/// NaN and for types such as `timestamptz`.
fn as_bytes(key: &PhysicalExprRef, schema: &Schema) -> Result<PhysicalExprRef> {
    let kind = key.data_type(schema)?;
    let converter = RowConverter::new(vec![SortField::new(kind.clone())])?;
    let encode = move |arguments: &[ColumnarValue]| -> Result<ColumnarValue> {
        let values = normalize_float_zero(&ColumnarValue::values_to_arrays(arguments)?[0]);
        let nulls = is_null(&values)?;
        let bytes = converter.convert_columns(&[values])?.try_into_binary()?;
        Ok(ColumnarValue::Array(nullif(&bytes, &nulls)?))
    };
    let function = create_udf(
        "as_bytes",
        vec![kind],
        DataType::Binary,
        Volatility::Immutable,
        Arc::new(encode),
    );
    let call =
        ScalarFunctionExpr::try_new(function.into(), vec![key.clone()], schema, Arc::default())?;
    Ok(Arc::new(call))
}

fn compact(batch: &RecordBatch) -> Result<RecordBatch> {
    let copy = |column: &ArrayRef| -> ArrayRef {
        if column.get_buffer_memory_size() <= 2 * array_bytes(column) {
            return column.clone();
        }
        let copy = make_array(copy_array_data(&column.to_data()));
        match copy.as_string_view_opt() {
            Some(texts) => Arc::new(texts.gc()),
            None => copy,
        }
    };
    let columns = batch.columns().iter().map(copy).collect();
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    Ok(RecordBatch::try_new_with_options(
        batch.schema(),
        columns,
        &options,
    )?)
}
