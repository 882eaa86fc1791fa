//! A physical plan that belongs to no run. Its scans are bare [`ScanPlan`]s, and each run starts
//! them with its own rights, offsets and transaction.

use super::terms::{Terms, findings, restore_findings};
use super::{Shape, unfit};
use crate::both::engine::{lowered, task_context};
use crate::both::index::internal;
use crate::both::query::Context;
use crate::both::session::Goal;
use crate::both::topic::latest::LatestTable;
use crate::both::view::health::OnPartial;
use crate::worker::few_rows;
use crate::worker::index::exec::{Fallback, IndexExec, Plan, ScanPlan};
use crate::worker::index::join::IndexJoinExec;
use crate::worker::index::rules::IndexRule;
use crate::worker::planner::Planner;
use crate::{Error, Purpose, Request};
use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExprRef;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::placeholder_row::PlaceholderRowExec;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, execute_stream,
};
use futures::StreamExt;
use futures::stream::BoxStream;
use millstream_sql_dialect::slots::Formulas;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use tokio::sync::Mutex;

pub(crate) struct KeptPlan {
    /// It never runs itself.
    root: Plan,
    /// The scans of `root` from left to right.
    scans: Vec<Arc<ScanPlan>>,
    /// A run holds the lock, because the plan reads their results.
    formulas: Arc<Mutex<Formulas>>,
    task: Arc<TaskContext>,
    /// The columns of the fresh plan, which knows more about their nulls.
    pub(crate) schema: SchemaRef,
    terms: Terms,
    /// Number of its next runs that are not tried as [short ones](super::short_run).
    pub(super) skipped_short_runs: AtomicU32,
}

#[derive(Debug)]
struct KeptScan(Arc<ScanPlan>);

impl KeptPlan {
    /// Plans a statement with slots. `planner` must be new, and `schema` has the columns of a fresh plan.
    ///
    /// # Errors
    /// The plan cannot be kept.
    pub(crate) async fn new(
        planner: Planner,
        request: &Request,
        (shape, places): (&Shape, &[bool]),
        schema: SchemaRef,
    ) -> Result<Self> {
        let context = &planner.context;
        let findings = findings(request);
        let statement = shape
            .with_slots(places)
            .ok_or_else(|| unfit("is no query"))?;
        let mut state = planner.state()?;
        let planned = planner
            .plan_parsed(&mut state, request, &Goal::Rows, statement)
            .await;
        restore_findings(request, findings.as_ref());
        let (logical, formulas) = Formulas::hoist(planned?.plan, &state)?;
        let terms = Terms::of(&planner, findings);
        let terms = terms.ok_or_else(|| unfit("depends on more than the catalog"))?;
        let optimized = few_rows::optimize(&mut state, &logical);
        let optimized = formulas.link(optimized.ok_or_else(|| unfit("reads many rows"))?)?;
        let mut scans = Vec::new();
        let root = lowered(&mut state, context, &optimized).await?;
        let root = root
            .transform_down(|node| without_run(node, &mut scans))?
            .data;
        let fields = root.schema().fields().clone();
        // The engine's name of a column can have a literal in it, and a frontend's cannot.
        let is_renamed = request.frontend.is_some()
            && matches!(request.purpose, Purpose::Read)
            && shape.lists_columns();
        let is_alike = fields.len() == schema.fields().len()
            && fields.iter().zip(schema.fields()).all(|(own, fresh)| {
                (is_renamed || own.name() == fresh.name()) && own.data_type() == fresh.data_type()
            });
        if !is_alike {
            return Err(unfit("has other columns").into());
        }
        formulas.compute(&shape.values, 0)?;
        Ok(Self {
            root,
            scans,
            formulas: Arc::new(Mutex::new(formulas)),
            task: task_context(&state),
            schema,
            terms,
            skipped_short_runs: AtomicU32::new(0),
        })
    }

    /// Starts a run at the time `now_ms`. After an error, also one in place of the first row, the
    /// statement needs a fresh plan.
    pub(crate) async fn start(
        &self,
        request: &Request,
        (shape, now_ms): (&Shape, i64),
        context: &Arc<Context>,
    ) -> Result<BoxStream<'static, Result<RecordBatch>>> {
        let formulas = self.formulas.clone().try_lock_owned();
        let formulas = formulas.map_err(|_| unfit("is in use"))?;
        self.terms.apply(request, context)?;
        formulas.compute(&shape.values, now_ms)?;
        context.fix_offsets().await?;
        let mut scans = Vec::new();
        for scan in &self.scans {
            check_rows(scan, context).await?;
            scans.push(
                scan.clone()
                    .start(context.clone(), Fallback::FreshPlan)
                    .await?,
            );
        }
        let mut scans = scans.into_iter();
        let mut plan = (self.root.clone())
            .transform_up(|node| {
                let scan = node.is::<KeptScan>().then(|| scans.next()).flatten();
                scan.map_or_else(|| node.reset_state(), Ok)
                    .map(Transformed::yes)
            })?
            .data;
        for rule in [IndexRule::Limits, IndexRule::Joins] {
            plan = rule.optimize(plan, self.task.session_config().options())?;
        }
        let schema = self.schema.clone();
        let rows = execute_stream(plan, self.task.clone())?.map(move |batch| {
            let _running = &formulas;
            let (_, columns, count) = batch?.into_parts();
            let options = RecordBatchOptions::new().with_row_count(Some(count));
            Ok(RecordBatch::try_new_with_options(
                schema.clone(),
                columns,
                &options,
            )?)
        });
        Ok(rows.boxed())
    }
}

/// Makes the checks with which the planning of a scan begins.
async fn check_rows(scan: &ScanPlan, context: &Arc<Context>) -> Result<(), Error> {
    let table = scan.table();
    if !table.shape.is_view {
        return LatestTable::check(context, &table.topic).await;
    }
    let health = context
        .view_health(&table.topic, OnPartial::RunQuery)
        .await?;
    if health.is_partial {
        return Err(unfit("reads a view that is being computed"));
    }
    context.counters.warn(health.warnings);
    Ok(())
}

/// Removes the parts of a node that belong to the run of its planner.
fn without_run(mut node: Plan, scans: &mut Vec<Arc<ScanPlan>>) -> Result<Transformed<Plan>> {
    if node.is::<IndexJoinExec>() {
        node = node.children()[0].clone();
    }
    if let Some(IndexExec(scan)) = node.downcast_ref() {
        scans.push(scan.plan.clone());
        node = Arc::new(KeptScan(scan.plan.clone()));
    } else if node.children().is_empty()
        && !node.is::<PlaceholderRowExec>()
        && !node.is::<EmptyExec>()
    {
        return Err(unfit("reads rows without an index").into());
    }
    Ok(Transformed::yes(node))
}

impl DisplayAs for KeptScan {
    fn fmt_as(&self, _kind: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for KeptScan {
    fn name(&self) -> &'static str {
        "KeptScan"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.0.properties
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

    fn execute(&self, _: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        Err(internal("a scan was not started").into())
    }
}
