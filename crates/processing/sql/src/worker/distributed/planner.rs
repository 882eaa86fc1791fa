//! Decides whether a plan is distributed, and which node reads each partition.

use super::codec::Codec;
use super::connections::{EXCHANGE_BUFFER_BYTES, url_of};
use super::portable::{check_portable, check_stages};
use super::subqueries::hoist;
use crate::both::distributed::wire::Placement;
use crate::worker::files::exec::{FileExec, Task};
use crate::worker::topic::exec::TopicExec;
use async_trait::async_trait;
use datafusion::catalog::Session;
use datafusion::common::Result;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::execution::context::QueryPlanner;
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::analyze::AnalyzeExec;
use datafusion::physical_plan::scalar_subquery::ScalarSubqueryExec;
use datafusion::physical_plan::{ExecutionPlan, replace_children_if_necessary};
use datafusion_distributed::{
    DesiredTaskCountEvent, DesiredTaskCountEventResponse, DesiredTaskCountHandler, DistributedExt,
    DistributedLeafExec, RouteTasksEvent, RouteTasksEventResponse, RouteTasksHandler,
    ScaleUpLeafNodeEvent, ScaleUpLeafNodeEventResponse, ScaleUpLeafNodeHandler,
    SessionStateBuilderExt,
};
use futures::future::BoxFuture;
use millstream_types::TopicPartition;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

/// Returns the partitions that a plan reads, unless it reads fewer than `records_min` records from
/// the scans that can be split. A scan from both ends usually stops early.
pub(crate) fn large_scans(plan: &Plan, records_min: u64) -> Result<Option<Vec<TopicPartition>>> {
    let mut partitions = Vec::new();
    let mut records = 0_u64;
    let mut is_two_ended = false;
    plan.apply(|node| {
        if let Some(exec) = node.downcast_ref::<FileExec>() {
            is_two_ended |= exec.is_two_ended();
            records = records.saturating_add(exec.records_max());
        } else if let Some(exec) = node.downcast_ref::<TopicExec>() {
            is_two_ended |= exec.is_two_ended();
            for scan in exec.scans.iter().filter(|_| exec.scans.len() > 1) {
                partitions.push(scan.partition);
                records = records.saturating_add(scan.records_max());
            }
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok((records >= records_min && !is_two_ended).then_some(partitions))
}

impl Placement {
    /// Splits a plan into stages, and returns it with the session in which it runs. The error is the
    /// reason why it must run on one node.
    pub async fn distribute(
        &self,
        state: &SessionState,
        plan: &Plan,
        codec: &Codec,
    ) -> Result<(SessionState, Plan)> {
        check_portable(plan)?;
        let mut state = SessionStateBuilder::new_from_existing(state.clone())
            .with_distributed_planner()
            .build();
        let config = state.config_mut();
        config.set_distributed_max_tasks_per_stage(self.nodes.len())?;
        config.set_distributed_metrics_collection(plan.is::<AnalyzeExec>())?;
        config.set_distributed_worker_connection_buffer_budget_bytes(
            EXCHANGE_BUFFER_BYTES as usize,
        )?;
        // Each task runs all inputs of a union, so that it reads the partitions of its own node.
        config.set_distributed_children_isolator_unions(false)?;
        config.set_distributed_desired_task_count_handler(self.clone());
        config.set_distributed_scale_up_leaf_node_handler(self.clone());
        config.set_distributed_route_tasks_handler(self.clone());
        let plan = split(&state, hoist(plan.clone())?).await?;
        check_stages(&plan, codec)?;
        Ok((state, plan))
    }

    /// Returns the task for each partition, given with its size: the least loaded one on a node
    /// with a replica, or else on any node. Large partitions choose first.
    fn assign(&self, partitions: &[(TopicPartition, u64)], tasks: usize) -> Vec<usize> {
        let replicas: HashMap<_, _> = self.replicas.iter().cloned().collect();
        let mut order: Vec<usize> = (0..partitions.len()).collect();
        order.sort_by_key(|at| Reverse(partitions[*at].1));
        let mut loads = vec![0_u64; tasks];
        let mut assigned = vec![0; partitions.len()];
        for at in order {
            let (partition, records) = partitions[at];
            let is_local = |task: usize| {
                replicas
                    .get(&partition)
                    .zip(self.nodes.get(task))
                    .is_some_and(|(all, node)| all.contains(node))
            };
            let task = (0..tasks)
                .min_by_key(|task| (!is_local(*task), loads[*task]))
                .unwrap_or(0);
            loads[task] = loads[task].saturating_add(records);
            assigned[at] = task;
        }
        assigned
    }
}

#[async_trait]
impl DesiredTaskCountHandler for Placement {
    async fn handle(
        &self,
        event: DesiredTaskCountEvent<'_>,
    ) -> Option<Result<DesiredTaskCountEventResponse>> {
        // The operators above a single partition rely on getting all rows, so it keeps one task.
        let is_scan = event.plan.is::<TopicExec>() || event.plan.is::<FileExec>();
        (is_scan && event.plan.properties().partitioning.partition_count() > 1)
            .then(|| Ok(DesiredTaskCountEventResponse::desired(self.nodes.len())))
    }
}

impl ScaleUpLeafNodeHandler for Placement {
    fn handle(
        &self,
        event: ScaleUpLeafNodeEvent<'_>,
    ) -> Option<Result<ScaleUpLeafNodeEventResponse>> {
        if let Some(exec) = event.plan.downcast_ref::<FileExec>() {
            let share = |index, count| Arc::new(exec.for_task(Task { index, count })) as Plan;
            let shares = (0..event.task_count).map(|index| share(index, event.task_count));
            let leaf = DistributedLeafExec::try_new(share(0, 1), shares);
            return Some(leaf.map(|leaf| ScaleUpLeafNodeEventResponse::new(Arc::new(leaf))));
        }
        let exec = event
            .plan
            .downcast_ref::<TopicExec>()
            .filter(|_| event.task_count > 1)?;
        let sizes: Vec<_> = exec
            .scans
            .iter()
            .map(|scan| (scan.partition, scan.records_max()))
            .collect();
        let assigned = self.assign(&sizes, event.task_count);
        // All tasks must have the same number of outputs, so those of other tasks become empty.
        let share = |task: usize| {
            let mut share = exec.clone();
            for (scan, reader) in share.scans.iter_mut().zip(&assigned) {
                if *reader != task {
                    scan.range.1 = scan.range.0;
                }
            }
            Arc::new(share) as Plan
        };
        let leaf =
            DistributedLeafExec::try_new(event.plan.clone(), (0..event.task_count).map(share));
        Some(leaf.map(|leaf| ScaleUpLeafNodeEventResponse::new(Arc::new(leaf))))
    }
}

impl RouteTasksHandler for Placement {
    fn handle(&self, event: RouteTasksEvent<'_>) -> Option<Result<RouteTasksEventResponse>> {
        let nodes = self.nodes.iter().copied().cycle().take(event.task_count);
        Some(
            nodes
                .map(url_of)
                .collect::<Result<Vec<_>>>()
                .map(RouteTasksEventResponse::new),
        )
    }
}

/// Adds the exchanges to a plan, and separately to each of its scalar subqueries.
fn split(state: &SessionState, plan: Plan) -> BoxFuture<'_, Result<Plan>> {
    Box::pin(async move {
        if plan.is::<ScalarSubqueryExec>() {
            let mut inputs = Vec::new();
            for input in plan.children() {
                inputs.push(split(state, input.clone()).await?);
            }
            return replace_children_if_necessary(plan, inputs);
        }
        let planning = SessionStateBuilder::new()
            .with_query_planner(Arc::new(Planned(plan)))
            .with_distributed_planner()
            .build();
        let planner = planning.query_planner();
        planner
            .create_physical_plan(&LogicalPlan::default(), state)
            .await
    })
}

/// Gives the library a physical plan that exists already.
#[derive(Debug)]
struct Planned(Plan);

#[async_trait]
impl QueryPlanner for Planned {
    async fn create_physical_plan(&self, _: &LogicalPlan, _: &dyn Session) -> Result<Plan> {
        Ok(self.0.clone())
    }
}
