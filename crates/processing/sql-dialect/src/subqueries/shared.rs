//! The outer query runs once for its rows and again for the domain of each subquery. A part that
//! can give other rows in a second run, such as a limit or a sum of floats, therefore runs only once
//! and keeps its rows in memory. Otherwise an outer row could miss the result of its subquery.

use super::derived::{ORDERED, is_volatile};
use super::domain::{columns, named, project, references};
use super::{has_part, refuse};
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use async_trait::async_trait;
use datafusion::catalog::cte_worktable::CteWorkTable;
use datafusion::catalog::streaming::StreamingTable;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{DataFusionError, Result, internal_err};
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{
    SendableRecordBatchStream, SessionState, SessionStateBuilder, TaskContext,
};
use datafusion::logical_expr::{Distinct, Expr, LogicalPlan, LogicalPlanBuilder, TableType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use futures::future::{BoxFuture, Shared};
use futures::{FutureExt, TryFutureExt, TryStreamExt, stream};
use std::any::Any;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// Numbers the tables, because DataFusion takes two scans with one name for equal.
static TABLES: AtomicU64 = AtomicU64::new(0);

type Batches = Arc<(Vec<RecordBatch>, MemoryReservation)>;

/// Table with the rows of one run of an analyzed plan.
#[derive(Debug)]
pub struct SharedRows {
    plan: LogicalPlan,
    run: OnceLock<Arc<Run>>,
}

#[derive(Debug)]
struct Run {
    schema: SchemaRef,
    batches: Shared<BoxFuture<'static, Result<Batches, Arc<DataFusionError>>>>,
}

/// Returns a plan that has the same rows each time that a query runs it.
pub(super) fn repeatable(plan: LogicalPlan) -> Result<LogicalPlan> {
    if reads_recursion(&plan) {
        return refuse("reading the rows of a recursive query in this way");
    }
    let rewritten = plan.transform_down_with_subqueries(|node| {
        if !ends_varying_part(&node)? {
            return Ok(Transformed::no(node));
        }
        if !references(&node).is_empty() {
            return if varies(&node)? {
                refuse("a second such subquery over a limit, a window function or a sum of floats")
            } else {
                Ok(Transformed::no(node))
            };
        }
        let schema = node.schema().clone();
        let name = format!("__shared_{}", TABLES.fetch_add(1, Ordering::Relaxed));
        // The alias renames only the columns whose names repeat.
        let table = Arc::new(SharedRows {
            plan: LogicalPlanBuilder::from(node)
                .alias(name.as_str())?
                .build()?,
            run: OnceLock::new(),
        });
        let scan = LogicalPlanBuilder::scan(name, provider_as_source(table), None)?.build()?;
        let exprs = named(columns(scan.schema()), &schema);
        Ok(Transformed::new(
            project(scan, exprs)?,
            true,
            TreeNodeRecursion::Jump,
        ))
    });
    Ok(rewritten?.data)
}

/// The rows of the last round of a recursive query can be read only once.
fn reads_recursion(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::RecursiveQuery(_) => false,
        LogicalPlan::TableScan(scan) => source_as_provider(&scan.source)
            .is_ok_and(|table| (table.as_ref() as &dyn Any).is::<CteWorkTable>()),
        _ => plan.inputs().into_iter().any(reads_recursion),
    }
}

/// Includes the filters and projections above an operator that varies, which save memory.
fn ends_varying_part(node: &LogicalPlan) -> Result<bool> {
    use LogicalPlan as P;
    let is_narrowing = matches!(node, P::Projection(_) | P::Filter(_) | P::SubqueryAlias(_));
    Ok(varies(node)? || is_narrowing && ends_varying_part(node.inputs()[0])?)
}

fn varies(node: &LogicalPlan) -> Result<bool> {
    let is_ordered = |part: &Expr| matches!(part, Expr::AggregateFunction(call) if ORDERED.contains(&call.func.name()) || call.func.name().starts_with("approx_"));
    Ok(is_volatile(node)?
        || match node {
            LogicalPlan::Limit(_)
            | LogicalPlan::Window(_)
            | LogicalPlan::Distinct(Distinct::On(_)) => true,
            LogicalPlan::Aggregate(groups) => {
                groups
                    .schema
                    .fields()
                    .iter()
                    .any(|one| one.data_type().is_floating())
                    || groups
                        .aggr_expr
                        .iter()
                        .any(|call| has_part(call, is_ordered))
            }
            _ => false,
        })
}

#[async_trait]
impl TableProvider for SharedRows {
    fn schema(&self) -> SchemaRef {
        self.plan.schema().inner().clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    async fn scan(
        &self,
        session: &dyn Session,
        projection: Option<&Vec<usize>>,
        _filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let run = match self.run.get() {
            Some(run) => run,
            None => {
                let run = Run::plan(session, &self.plan).await?;
                self.run.get_or_init(|| Arc::new(run))
            }
        };
        let table = StreamingTable::try_new(
            run.schema.clone(),
            vec![run.clone() as Arc<dyn PartitionStream>],
        )?;
        table.scan(session, projection, &[], limit).await
    }
}

impl Run {
    /// The run starts with its first reader.
    async fn plan(session: &dyn Session, plan: &LogicalPlan) -> Result<Self> {
        let Some(state) = session.as_any().downcast_ref::<SessionState>() else {
            return internal_err!("expected the state of a session");
        };
        let without_analyzer = SessionStateBuilder::new_from_existing(state.clone())
            .with_analyzer_rules(Vec::new())
            .build();
        let optimized = crate::optimize(&without_analyzer, plan)?;
        let physical = state
            .query_planner()
            .create_physical_plan(&optimized, state)
            .await?;
        Ok(Self {
            schema: physical.schema(),
            batches: collect(physical, crate::ScalarFunctions::task_context(state))
                .map_err(Arc::new)
                .boxed()
                .shared(),
        })
    }
}

impl PartitionStream for Run {
    fn schema(&self) -> &SchemaRef {
        &self.schema
    }

    fn execute(&self, _task: Arc<TaskContext>) -> SendableRecordBatchStream {
        let all = self.batches.clone().map_err(DataFusionError::Shared);
        let all = all.map_ok(|all: Batches| {
            stream::iter(all.0.clone().into_iter().map(Ok::<_, DataFusionError>))
        });
        Box::pin(RecordBatchStreamAdapter::new(
            self.schema.clone(),
            all.try_flatten_stream(),
        ))
    }
}

async fn collect(plan: Arc<dyn ExecutionPlan>, task: Arc<TaskContext>) -> Result<Batches> {
    let memory = MemoryConsumer::new("outer rows of a subquery").register(task.memory_pool());
    let mut rows = execute_stream(plan, task)?;
    let mut batches = Vec::new();
    while let Some(batch) = rows.try_next().await? {
        memory.try_grow(batch.get_array_memory_size())?;
        batches.push(batch);
    }
    Ok(Arc::new((batches, memory)))
}
