//! A *shared query* is a table whose scans all read one run of a plan. A batch query keeps those rows
//! in memory. In a materialized view or a stream, the scans read the same operators.

use crate::subqueries::{columns, named, project};
use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::compute::cast;
use arrow::datatypes::{Field, Schema, SchemaRef};
use async_trait::async_trait;
use datafusion::catalog::streaming::StreamingTable;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{DataFusionError, Result, internal_err};
use datafusion::datasource::{DefaultTableSource, provider_as_source};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, SessionState, TaskContext};
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder, TableType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::streaming::PartitionStream;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use futures::future::{BoxFuture, Shared};
use futures::lock::Mutex;
use futures::{FutureExt, TryFutureExt, TryStreamExt, stream};
use std::any::Any;
use std::iter::zip;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

/// Prefix of the names of the tables.
pub(crate) const SHARED: &str = "__shared_";
/// Numbers the tables, because DataFusion takes two scans with one name for equal.
static TABLES: AtomicU64 = AtomicU64::new(0);

type Batches = Arc<(Vec<RecordBatch>, MemoryReservation)>;

/// Table with the rows of one run of a plan.
pub struct SharedRows {
    pub(super) id: u64,
    pub(super) stage: Stage,
    schema: SchemaRef,
    plan: LogicalPlan,
    optimized: OnceLock<LogicalPlan>,
    run: Mutex<Option<Arc<Run>>>,
}

/// The state of a plan when it is shared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Bound,
    Analyzed,
    /// Analyzed, and a second run can give other rows, so it must not be copied.
    Varying,
}

#[derive(Debug)]
struct Run {
    schema: SchemaRef,
    batches: Shared<BoxFuture<'static, Result<Batches, Arc<DataFusionError>>>>,
}

impl SharedRows {
    /// Returns the table that a node scans, if it is a shared query.
    #[must_use]
    pub fn of(node: &LogicalPlan) -> Option<&Self> {
        let LogicalPlan::TableScan(scan) = node else {
            return None;
        };
        let source = (scan.source.as_ref() as &dyn Any).downcast_ref::<DefaultTableSource>()?;
        (source.table_provider.as_ref() as &dyn Any).downcast_ref()
    }

    /// Returns the query, which is optimized if its readers are. Its columns have the names of the
    /// table's, but can have other layouts.
    pub fn plan(&self) -> &LogicalPlan {
        self.optimized.get().unwrap_or(&self.plan)
    }

    /// Returns whether the query is shared because a second run could give other rows.
    pub fn varies(&self) -> bool {
        self.stage == Stage::Varying
    }

    /// Returns a plan with the columns and rows of `plan`, whose copies all read one run.
    pub(crate) fn scan_of(plan: LogicalPlan, stage: Stage) -> Result<LogicalPlan> {
        let names = plan.schema().clone();
        let rows_max = plan.max_rows();
        let id = TABLES.fetch_add(1, Ordering::Relaxed);
        let name = format!("{SHARED}{id}");
        // The alias renames only the columns whose names repeat.
        let plan = LogicalPlanBuilder::from(plan).alias(&name)?.build()?;
        // The analyzer can still find that a column can be null.
        let fields = plan.schema().fields().iter();
        let fields = fields.map(|field| Field::clone(field).with_nullable(true));
        let table = Arc::new(Self {
            id,
            stage,
            schema: Arc::new(Schema::new(Vec::from_iter(fields))),
            plan,
            optimized: OnceLock::new(),
            run: Mutex::default(),
        });
        let mut rows = LogicalPlanBuilder::scan(name, provider_as_source(table), None)?.build()?;
        if let LogicalPlan::TableScan(scan) = &mut rows {
            // A view accepts a scalar subquery only if it is known to have one row.
            scan.fetch = rows_max.filter(|rows| *rows <= 1).map(|_| 1);
        }
        let exprs = named(columns(rows.schema()), &names);
        project(rows, exprs)
    }

    /// Returns the same table for a changed plan, before its run.
    pub(super) fn with_plan(&self, plan: LogicalPlan) -> Self {
        Self {
            id: self.id,
            stage: self.stage,
            schema: self.schema.clone(),
            plan,
            optimized: OnceLock::new(),
            run: Mutex::default(),
        }
    }

    pub(super) fn set_optimized(&self, plan: LogicalPlan) {
        self.optimized.get_or_init(|| plan);
    }

    /// The run starts with its first reader.
    async fn run(&self, session: &dyn Session) -> Result<Arc<Run>> {
        let mut run = self.run.lock().await;
        if let Some(run) = &*run {
            return Ok(run.clone());
        }
        let state = session.as_any().downcast_ref::<SessionState>();
        let (Some(state), Some(plan)) = (state, self.optimized.get()) else {
            return internal_err!("expected the state of a session, and an optimized plan");
        };
        let physical = state.query_planner().create_physical_plan(plan, state);
        let task = crate::ScalarFunctions::task_context(state);
        let batches = collect(physical.await?, self.schema.clone(), task);
        let new = Arc::new(Run {
            schema: self.schema.clone(),
            batches: batches.map_err(Arc::new).boxed().shared(),
        });
        Ok(run.insert(new).clone())
    }
}

impl std::fmt::Debug for SharedRows {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{SHARED}{}", self.id)
    }
}

#[async_trait]
impl TableProvider for SharedRows {
    fn schema(&self) -> SchemaRef {
        self.schema.clone()
    }

    fn table_type(&self) -> TableType {
        TableType::Temporary
    }

    async fn scan(
        &self,
        session: &dyn Session,
        projection: Option<&Vec<usize>>,
        _filters: &[Expr],
        _limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let run = self.run(session).await? as Arc<dyn PartitionStream>;
        let table = StreamingTable::try_new(self.schema.clone(), vec![run])?;
        table.scan(session, projection, &[], None).await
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

async fn collect(
    plan: Arc<dyn ExecutionPlan>,
    schema: SchemaRef,
    task: Arc<TaskContext>,
) -> Result<Batches> {
    let memory = MemoryConsumer::new("rows of a shared query").register(task.memory_pool());
    let mut rows = execute_stream(plan, task)?;
    let mut batches = Vec::new();
    while let Some(batch) = rows.try_next().await? {
        let columns = zip(batch.columns(), schema.fields());
        let columns = columns.map(|(column, field)| cast(column, field.data_type()));
        let batch = RecordBatch::try_new_with_options(
            schema.clone(),
            columns.collect::<Result<_, _>>()?,
            &RecordBatchOptions::new().with_row_count(Some(batch.num_rows())),
        )?;
        memory.try_grow(batch.get_array_memory_size())?;
        batches.push(batch);
    }
    Ok(Arc::new((batches, memory)))
}
