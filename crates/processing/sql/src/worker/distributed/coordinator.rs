//! Starts the parts of a query, adds up their statistics, and fails if one of them fails.

use super::codec::Codec;
use super::connections::Connections;
use super::planner::large_scans;
use crate::both::calls::link::Link;
use crate::both::calls::message::Message;
use crate::both::counters::PartReport;
use crate::both::distributed::OnDrop;
use crate::both::distributed::wire::{Placement, Purpose, read_frame, unavailable, write_frame};
use crate::both::engine::{base_session, task_context};
use crate::both::query::Context;
use crate::worker::serve::check_no_panic;
use crate::{Error, Stats};
use arrow::record_batch::RecordBatch;
use datafusion::common::{DataFusionError, Result};
use datafusion::execution::{SendableRecordBatchStream, SessionState};
use datafusion::logical_expr::{LogicalPlan, PlanType, StringifiedPlan};
use datafusion::physical_plan::explain::ExplainExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use datafusion_distributed::{DistributedExt, display_plan_ascii};
use futures::StreamExt;
use futures::future::{join_all, try_join_all};
use millstream_runtime::Tasks;
use millstream_types::{BrokerId, TopicPartition};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::time::timeout;

type Plan = Arc<dyn ExecutionPlan>;

/// A query runs without the nodes that have not started their parts after this time. A busy node
/// needs seconds to start a worker, and the wait for a dead one ends when it is fenced.
const START_TIME_MAX: Duration = Duration::from_secs(30);
/// Time without rows after which the parts are asked for their statistics.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// Context of the errors of a distributed query.
const ON_SEVERAL_NODES: &str = "on several nodes";

/// Returns whether this is the error of a distributed query. One node is then worth a try whatever
/// the cause, because an exchange keeps only the text of an error.
pub(crate) fn runs_again_locally(error: &DataFusionError) -> bool {
    matches!(error, DataFusionError::Context(text, _) if text == ON_SEVERAL_NODES)
}

/// Starts `plan`, the physical form of `logical`: on all nodes if it is large, and otherwise here.
pub(crate) async fn execute(
    state: &SessionState,
    context: &Arc<Context>,
    logical: &LogicalPlan,
    mut plan: Plan,
) -> Result<SendableRecordBatchStream> {
    // Other nodes do not have the uncommitted rows.
    if let Some(node) = context.materialized.node.get()
        && context.log.uncommitted.is_none()
    {
        let coordinator = Coordinator {
            state,
            context,
            link: &node.link,
        };
        if let LogicalPlan::Explain(explain) = logical {
            // The explanation already contains the errors of planning.
            if let Ok(Some(text)) = coordinator.explain(&explain.plan).await {
                plan = with_explanation(plan, text);
            }
        } else if let Some(rows) = coordinator.start(&plan).await? {
            return Ok(rows);
        }
    }
    execute_stream(plan, task_context(state))
}

struct Coordinator<'a> {
    state: &'a SessionState,
    context: &'a Arc<Context>,
    link: &'a Link,
}

impl Coordinator<'_> {
    /// Returns `None` for a small query, and without other nodes.
    async fn place(&self, plan: &Plan) -> Result<Option<(Placement, Codec)>> {
        let Some(partitions) = large_scans(plan, self.context.limits.distributed_records_min)?
        else {
            return Ok(None);
        };
        let placement = self.placement(&partitions).await?;
        if placement.nodes.len() < 2 {
            return Ok(None);
        }
        let codec = Codec {
            context: self.context.clone(),
            functions: task_context(&base_session()?),
        };
        Ok(Some((placement, codec)))
    }

    async fn placement(&self, partitions: &[TopicPartition]) -> Result<Placement> {
        let answer = self.link.call("placement", Message::new(&partitions));
        Ok(answer.await?.head()?)
    }

    async fn explain(&self, logical: &LogicalPlan) -> Result<Option<String>> {
        let plan = self
            .state
            .query_planner()
            .create_physical_plan(logical, self.state)
            .await?;
        let Some((placement, codec)) = self.place(&plan).await? else {
            let records_min = self.context.limits.distributed_records_min;
            let reason = match large_scans(&plan, records_min)? {
                Some(_) => "no other node is available",
                None if self.placement(&[]).await?.nodes.len() < 2 => return Ok(None),
                None => {
                    "it reads a topic from its ends, or fewer than sql.distributed.min.records records; latest(), views and topics with one filled partition do not count"
                }
            };
            return Ok(Some(format!("Runs on one node: {reason}")));
        };
        let plan = match placement.distribute(self.state, &plan, &codec).await {
            Ok((_, plan)) => plan,
            Err(error) => {
                // The encoder wraps the reason of our codec, and appends a dump of the operator.
                let text = error.message();
                let reason = text.split("]. Plan: ").next();
                let reason = reason.and_then(|text| text.rsplit("not implemented: ").next());
                return Ok(reason.map(|reason| format!("Runs on one node: {reason}")));
            }
        };
        let nodes: Vec<_> = placement.nodes.iter().map(ToString::to_string).collect();
        let stages = display_plan_ascii(plan.as_ref(), false);
        Ok(Some(format!(
            "Runs on nodes {}:\n{stages}",
            nodes.join(", ")
        )))
    }

    async fn start(&self, plan: &Plan) -> Result<Option<SendableRecordBatchStream>> {
        let Some((mut placement, codec)) = self.place(plan).await? else {
            return Ok(None);
        };
        let mut staged = placement.distribute(self.state, plan, &codec).await;
        if staged.is_err() {
            return Ok(None);
        }
        let tasks = Tasks::new();
        let connections = Connections {
            link: self.link.clone(),
            query: placement.query,
            tasks: tasks.clone(),
            codec,
        };
        let open = OnDrop(move || tasks.stop());
        let mut starts = Vec::new();
        for node in &placement.nodes {
            starts.push(self.start_part(&connections, *node));
        }
        let parts: Vec<Part> = join_all(starts).await.into_iter().flatten().collect();
        if parts.len() < 2 {
            return Ok(None);
        }
        if parts.len() < placement.nodes.len() {
            placement.nodes = parts.iter().map(|part| part.node).collect();
            staged = placement
                .distribute(self.state, plan, &connections.codec)
                .await;
        }
        let Ok((mut state, plan)) = staged else {
            return Ok(None);
        };
        state
            .config_mut()
            .set_distributed_channel_resolver(connections);
        let schema = plan.schema();
        let running = Running {
            rows: execute_stream(plan, task_context(&state))?,
            parts,
            has_rows: false,
            context: self.context.clone(),
        };
        let rows = futures::stream::try_unfold((running, open), |(mut running, open)| async move {
            let batch = running.next().await;
            let batch = batch.map_err(|error| error.context(ON_SEVERAL_NODES));
            batch.map(|batch| batch.map(|batch| (batch, (running, open))))
        });
        Ok(Some(Box::pin(RecordBatchStreamAdapter::new(schema, rows))))
    }

    async fn start_part(&self, connections: &Connections, node: BrokerId) -> Option<Part> {
        let defaults = connections
            .codec
            .functions
            .session_config()
            .options()
            .entries();
        let mut options = Vec::new();
        for entry in self.state.config_options().entries() {
            if defaults
                .iter()
                .any(|one| one.key == entry.key && one.value != entry.value)
            {
                options.extend(entry.value.map(|value| (entry.key, value)));
            }
        }
        let mut part = Part {
            node,
            control: connections.open(node, Purpose::Control),
            counted: Stats::default(),
        };
        timeout(START_TIME_MAX, part.report(options, self.context))
            .await
            .ok()?
            .ok()?;
        Some(part)
    }
}

/// Adds text to the physical plan that EXPLAIN shows.
fn with_explanation(plan: Plan, text: String) -> Plan {
    let Some(explain) = plan.downcast_ref::<ExplainExec>() else {
        return plan;
    };
    let mut rows = explain.stringified_plans().to_vec();
    for row in rows
        .iter_mut()
        .filter(|row| row.plan_type == PlanType::FinalPhysicalPlan)
    {
        *row = StringifiedPlan::new(PlanType::FinalPhysicalPlan, format!("{}\n{text}", row.plan));
    }
    Arc::new(ExplainExec::new(plan.schema(), rows, explain.verbose()))
}

/// The tasks of a query on one node.
struct Part {
    node: BrokerId,
    control: DuplexStream,
    /// Statistics that the query's counters already contain.
    counted: Stats,
}

impl Part {
    /// Counts the part's progress. Only the first call has `options`.
    async fn report(
        &mut self,
        options: Vec<(String, String)>,
        context: &Context,
    ) -> Result<(), Error> {
        let node = self.node;
        let lost = move |_: Error| {
            unavailable(format!(
                "node {node} ran a part of this query, and has stopped or can't be reached: run the query again"
            ))
        };
        write_frame(&mut self.control, &options)
            .await
            .map_err(lost)?;
        let report: Result<PartReport, Error> =
            read_frame(&mut self.control).await.map_err(lost)?;
        context.counters.add_part(report?, &mut self.counted);
        Ok(())
    }
}

struct Running {
    rows: SendableRecordBatchStream,
    parts: Vec<Part>,
    has_rows: bool,
    context: Arc<Context>,
}

impl Running {
    /// Returns the next rows. Every part confirms that it is intact before the first and after the last.
    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            let next = timeout(REPORT_INTERVAL, self.rows.next()).await;
            if self.has_rows
                && let Ok(Some(Ok(batch))) = next
            {
                return Ok(Some(batch));
            }
            // The error of a part says more than the broken exchange that it causes.
            let mut reports = Vec::new();
            for part in &mut self.parts {
                reports.push(part.report(Vec::new(), &self.context));
            }
            try_join_all(reports).await?;
            check_no_panic()?;
            if let Ok(last) = next {
                self.has_rows = true;
                return last.transpose();
            }
        }
    }
}
