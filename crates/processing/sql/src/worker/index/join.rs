//! A hash join that first reads the side without the index. If that has few rows, the other side
//! reads only their keys.
//!
//! DataFusion's dynamic filters cannot do this: they reach only the probe side, which is chosen
//! before the sizes are known, and they confuse columns with equal names, such as two `id`.

use super::exec::{IndexScan, Plan};
use super::rules::Chain;
use crate::both::index::selection::Region;
use crate::both::limits::BATCH_ROWS_MAX;
use crate::both::query::batch_bytes;
use crate::worker::files::exec::FileExec;
use arrow::array::RecordBatch;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{DataFusionError, JoinType, Result};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExprRef;
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, execute_stream_partitioned,
    replace_children_if_necessary,
};
use futures::future::{BoxFuture, Shared};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryFutureExt, stream};
use parking_lot::Mutex;
use std::fmt;
use std::sync::{Arc, OnceLock};

/// Limits on the rows whose keys are looked up.
const ROWS_MAX: usize = BATCH_ROWS_MAX;
const BYTES_MAX: usize = 16 << 20;
const LEFT: usize = 0;
const RIGHT: usize = 1;

type Started = Shared<BoxFuture<'static, Result<Plan, Arc<DataFusionError>>>>;

#[derive(Debug)]
pub(crate) struct IndexJoinExec {
    join: Plan,
    lookup: Lookup,
    /// The join after the first rows were read. All its streams share it.
    started: OnceLock<Started>,
}

#[derive(Debug, Clone)]
struct Lookup {
    scan: Arc<IndexScan>,
    /// Position among the indexes of the scan.
    index: usize,
    /// The input of the join that has the keys.
    outer: usize,
    /// Positions of key columns, each with its value in the rows of that input.
    keys: Vec<(usize, PhysicalExprRef)>,
}

/// Replaces an input whose streams have begun before their reader.
struct ResumedExec {
    /// Properties of the input. A join keeps the order of its right input only if that claims one.
    properties: Arc<PlanProperties>,
    streams: Mutex<Vec<Option<BoxStream<'static, Result<RecordBatch>>>>>,
}

impl IndexJoinExec {
    /// Returns `None` unless the node is a join on the key of an index.
    pub(crate) fn of(node: &Plan) -> Option<Self> {
        let join = node
            .downcast_ref::<HashJoinExec>()
            .filter(|join| !join.null_aware)?;
        let lookups = [RIGHT, LEFT]
            .into_iter()
            .filter_map(|outer| Lookup::of(join, outer));
        let lookup = lookups.max_by_key(|Lookup { scan, .. }| {
            (scan.selection(scan.best_index()).is_all(), scan.offsets)
        })?;
        lookup.scan.joined.get_or_init(|| lookup.index);
        Some(Self {
            join: node.clone(),
            lookup,
            started: OnceLock::new(),
        })
    }
}

impl Lookup {
    fn of(join: &HashJoinExec, outer: usize) -> Option<Self> {
        use JoinType as J;
        let needs_only_matches = match join.join_type {
            J::Inner | J::LeftSemi | J::RightSemi => true,
            J::Left | J::LeftAnti | J::LeftMark => outer == LEFT,
            J::Right | J::RightAnti | J::RightMark => outer == RIGHT,
            J::Full => false,
        };
        // Files on the right skip rows by the keys of the left, which must therefore run first.
        let has_files = join.right.exists(|node| Ok(node.is::<FileExec>())).ok()?;
        if !needs_only_matches || (outer == RIGHT && has_files) {
            return None;
        }
        let (left, right): (Vec<_>, Vec<_>) = join.on.iter().cloned().unzip();
        let (chain, values) = match outer {
            LEFT => (Chain::of(&join.right, right)?, left),
            _ => (Chain::of(&join.left, left)?, right),
        };
        let scan = &chain.scan;
        let of_filters = scan.rank(scan.best_index(), &[]);
        let ranked = |index: usize| {
            let keys = chain.positions(index).zip(values.iter().cloned());
            let keys = keys.filter_map(|(at, value)| Some((at?, value)));
            let keys = Vec::from_iter(keys.filter(|(_, value)| !is_volatile(value)));
            let joined = Vec::from_iter(keys.iter().map(|(at, _)| *at));
            let useful = [
                scan.fixed_columns(index),
                scan.plan.indexes[index].columns.len(),
            ];
            let rank = scan.rank(index, &joined);
            let is_useful = joined.iter().any(|at| useful.contains(at)) && rank >= of_filters;
            is_useful.then_some((rank, index, keys))
        };
        let all = (0..scan.regions.len()).rev().filter_map(ranked);
        let (_, index, keys) = all.max_by_key(|(rank, ..)| *rank)?;
        Some(Self {
            scan: scan.clone(),
            index,
            outer,
            keys,
        })
    }

    /// Reads the first rows of the outer input, and returns the join that continues with them.
    async fn start(self, join: Plan, task: Arc<TaskContext>) -> Result<Plan> {
        let mut inputs = Vec::from_iter(join.children().into_iter().cloned());
        let properties = inputs[self.outer].properties().clone();
        let streams = execute_stream_partitioned(inputs[self.outer].clone(), task)?;
        let mut streams = Vec::from_iter(streams.into_iter().map(StreamExt::fuse));
        let mut read = vec![Vec::new(); streams.len()];
        let mut all = stream::SelectAll::new();
        for (at, rows) in streams.iter_mut().enumerate() {
            all.push(stream::repeat(at).zip(rows));
        }
        let mut regions = Some(Vec::new());
        let mut bytes = 0;
        while let Some(known) = &mut regions
            && let Some((at, batch)) = all.next().await
        {
            let batch = batch?;
            bytes += batch_bytes(&batch);
            let is_small = known.len() + batch.num_rows() <= ROWS_MAX && bytes <= BYTES_MAX;
            match is_small.then(|| self.regions(&batch)).flatten() {
                Some(more) => known.extend(more),
                None => regions = None,
            }
            read[at].push(batch);
        }
        drop(all);
        if let Some(regions) = regions {
            self.scan.joined_keys.get_or_init(|| (self.index, regions));
        }
        let resumed = read.into_iter().zip(streams);
        let resumed = resumed.map(|(first, rest)| stream::iter(first).map(Ok).chain(rest).boxed());
        inputs[self.outer] = Arc::new(ResumedExec {
            properties,
            streams: Mutex::new(resumed.map(Some).collect()),
        });
        replace_children_if_necessary(join, inputs)
    }

    /// Returns `None` also after an error, which the join reports.
    fn regions(&self, batch: &RecordBatch) -> Option<Vec<Region>> {
        let mut columns = Vec::new();
        for (at, value) in &self.keys {
            let values = value.evaluate(batch).ok()?.into_array(batch.num_rows());
            columns.push((*at, values.ok()?));
        }
        self.scan.plan.indexes[self.index].points(&columns)
    }
}

impl DisplayAs for IndexJoinExec {
    fn fmt_as(&self, _kind: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "IndexJoinExec: looks up at most {ROWS_MAX} keys in {}",
            self.lookup.scan.plan.table().topic.name
        )
    }
}

impl ExecutionPlan for IndexJoinExec {
    fn name(&self) -> &'static str {
        "IndexJoinExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.join.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.join]
    }

    fn with_new_children(self: Arc<Self>, mut children: Vec<Plan>) -> Result<Plan> {
        let join = children.remove(0);
        Ok(Self::of(&join).map_or(join, |exec| Arc::new(exec)))
    }

    fn apply_expressions(
        &self,
        _visit: &mut dyn FnMut(&PhysicalExprRef) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn execute(&self, stream: usize, task: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let started = self.started.get_or_init(|| {
            let join = self.lookup.clone().start(self.join.clone(), task.clone());
            join.map_err(Arc::new).boxed().shared()
        });
        let rows = started
            .clone()
            .map(move |join| join.map_err(DataFusionError::Shared)?.execute(stream, task));
        Ok(Box::pin(RecordBatchStreamAdapter::new(
            self.schema(),
            rows.try_flatten_stream(),
        )))
    }
}

impl fmt::Debug for ResumedExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for ResumedExec {
    fn fmt_as(&self, _kind: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for ResumedExec {
    fn name(&self) -> &'static str {
        "ResumedExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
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

    fn execute(&self, stream: usize, _task: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let rows = self.streams.lock()[stream].take();
        let rows =
            rows.ok_or_else(|| crate::both::index::internal("a join has read its input twice"))?;
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), rows)))
    }
}
