//! Optimizer rules that tell the scan of an index about the limit or the join above it.

use super::exec::{FirstRows, IndexExec, IndexScan, Plan};
use super::join::IndexJoinExec;
use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{PhysicalExprRef, PhysicalSortExpr};
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use std::sync::Arc;

/// Operators that treat each row on its own, unless they have a limit.
const ROW_BY_ROW: [&str; 6] = [
    "CoalescePartitionsExec",
    "CooperativeExec",
    "FilterExec",
    "ProjectionExec",
    "RepartitionExec",
    "SerialExec",
];
/// The optimizer can move a sort below a join.
const SORTS: [&str; 2] = ["SortExec", "SortPreservingMergeExec"];

#[derive(Debug)]
pub(crate) enum IndexRule {
    /// Runs first, before other rules move limits.
    Limits,
    /// Runs last, because other rules do not know its operator.
    Joins,
}

/// The scan below a chain of operators that sort rows, or treat each on its own.
pub(crate) struct Chain {
    pub(crate) scan: Arc<IndexScan>,
    /// Some expressions over the chain's rows, over the columns of the scan.
    exprs: Vec<PhysicalExprRef>,
    /// The filters of the chain over the columns of the scan, in the order in which they run.
    filters: Vec<PhysicalExprRef>,
    has_sort: bool,
}

impl PhysicalOptimizerRule for IndexRule {
    fn optimize(&self, plan: Plan, _config: &ConfigOptions) -> Result<Plan> {
        // A join has other keys in each round of a recursive query.
        let is_recursive = plan.exists(|node| Ok(node.name() == "RecursiveQueryExec"))?;
        let changed = plan.transform_up(|node| {
            match self {
                Self::Limits => drop(pass_limit(&node)),
                Self::Joins if is_recursive => {}
                Self::Joins => {
                    if let Some(join) = IndexJoinExec::of(&node) {
                        return Ok(Transformed::yes(Arc::new(join) as Plan));
                    }
                }
            }
            Ok(Transformed::no(node))
        });
        Ok(changed?.data)
    }

    fn name(&self) -> &'static str {
        match self {
            Self::Limits => "index_limits",
            Self::Joins => "index_joins",
        }
    }

    fn schema_check(&self) -> bool {
        false
    }
}

impl Chain {
    pub(crate) fn of(mut node: &Plan, mut exprs: Vec<PhysicalExprRef>) -> Option<Self> {
        let mut operators = Vec::new();
        let mut has_sort = false;
        while node.fetch().is_none()
            && (ROW_BY_ROW.contains(&node.name()) || SORTS.contains(&node.name()))
        {
            has_sort |= SORTS.contains(&node.name());
            operators.push(node);
            node = node.children().pop()?;
        }
        let scan = node.downcast_ref::<IndexExec>()?.0.clone();
        let count = exprs.len();
        for operator in operators {
            for expr in &mut exprs {
                *expr = over_input(expr.clone(), operator).ok()?;
            }
            exprs.extend(operator.downcast_ref().map(FilterExec::predicate).cloned());
        }
        Some(Self {
            filters: exprs.drain(count..).rev().collect(),
            exprs,
            scan,
            has_sort,
        })
    }

    /// Returns for each expression the position of its key column in an index.
    pub(crate) fn positions(&self, index: usize) -> impl Iterator<Item = Option<usize>> {
        let table = &self.scan.plan.indexes[index];
        self.exprs.iter().map(|expr| table.position(expr))
    }

    /// Returns whether an index must be read backwards for an order, or `None` if it has another.
    fn direction(&self, index: usize, order: &[PhysicalSortExpr]) -> Option<bool> {
        let fixed = self.scan.fixed_columns(index);
        let mut columns = self.scan.plan.indexes[index]
            .columns
            .iter()
            .enumerate()
            .skip(fixed);
        let mut direction = None;
        for (key, position) in order.iter().zip(self.positions(index)) {
            if position? < fixed {
                continue;
            }
            let (next, column) = columns.next()?;
            let is_backwards = key.options.descending != column.is_descending;
            if position != Some(next)
                || key.options.nulls_first != key.options.descending
                || *direction.get_or_insert(is_backwards) != is_backwards
            {
                return None;
            }
        }
        Some(direction == Some(true))
    }
}

/// Returns `None` unless the node limits the rows of an index, in no order or in that of the index.
fn pass_limit(node: &Plan) -> Option<()> {
    let (order, skipped): (&[PhysicalSortExpr], _) = match node.downcast_ref::<SortExec>() {
        Some(sort) => (sort.expr(), 0),
        None => (&[], node.downcast_ref::<GlobalLimitExec>()?.skip()),
    };
    let count = node.fetch()?.checked_add(skipped)?;
    let exprs = order.iter().map(|key| key.expr.clone()).collect();
    let chain = Chain::of(node.children().pop()?, exprs).filter(|chain| !chain.has_sort)?;
    // The scan evaluates the filters too, and must count the same rows.
    if chain.filters.iter().any(is_volatile) {
        return None;
    }
    let scan = &chain.scan;
    let best = scan.best_index();
    let indexes = [best].into_iter().chain(0..scan.regions.len());
    let (index, is_descending) = indexes
        .filter(|index| scan.rank(*index, &[]) >= scan.rank(best, &[]))
        .find_map(|index| Some((index, chain.direction(index, order)?)))?;
    let first = FirstRows {
        index,
        count,
        is_descending,
        filters: chain.filters,
    };
    scan.first_rows.set(first).ok()
}

/// Converts an expression over the output of an operator to one over its input.
fn over_input(expr: PhysicalExprRef, operator: &Plan) -> Result<PhysicalExprRef> {
    let source = |column: &Column| -> Option<PhysicalExprRef> {
        if let Some(projection) = operator.downcast_ref::<ProjectionExec>() {
            return Some(projection.expr()[column.index()].expr.clone());
        }
        let kept = operator
            .downcast_ref::<FilterExec>()?
            .projection()
            .as_ref()?;
        Some(Arc::new(Column::new(column.name(), kept[column.index()])))
    };
    let changed = expr.transform_up(|part| {
        let source = part.downcast_ref().and_then(source);
        Ok(source.map_or(Transformed::no(part), Transformed::yes))
    });
    Ok(changed?.data)
}
