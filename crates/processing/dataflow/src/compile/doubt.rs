//! Finds the steps of a query whose result SQL leaves open, so that a view and a batch query of the
//! same records can both be right and still differ. A function that is not listed here is one of them.

use super::{Compiler, DraftNode, column_index, unaliased};
use crate::operator::Operator;
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, SortExpr, WindowFrameUnits};

const WATERMARK: &str = "its results depend on the watermark";
const TIES: &str = "its results depend on the order of rows that tie";
const ARRIVAL: &str =
    "the rounding or the estimate of an aggregate depends on the order of its rows";

/// Dependence of a function on the order of its rows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Dependence {
    None,
    /// The result is fixed if ORDER BY leaves no ties.
    Ties,
    Arrival,
}

impl Compiler<'_> {
    pub(super) fn doubt(&self) -> Option<&'static str> {
        let has_lateness = self.options.lateness_ms.is_some();
        self.drafts.iter().find_map(|draft| match &draft.operator {
            Operator::Scan(scan) if scan.latest.is_none() => None,
            Operator::Union
            | Operator::Filter(_)
            | Operator::Project(_)
            | Operator::Unnest(_)
            | Operator::Values(..) => None,
            Operator::Aggregate(_) => self.order_doubt(draft),
            _ if has_lateness => Some(WATERMARK),
            Operator::Session(_) => None,
            _ => self.order_doubt(draft),
        })
    }

    fn order_doubt(&self, draft: &DraftNode<'_>) -> Option<&'static str> {
        let input = *draft.inputs.first()?;
        let (calls, groups) = match draft.plan {
            LogicalPlan::Sort(sort) => {
                return (sort.fetch.is_some() && self.has_ties(input, &[], &sort.expr))
                    .then_some(TIES);
            }
            LogicalPlan::Aggregate(plan) => (&plan.aggr_expr, plan.group_expr.as_slice()),
            LogicalPlan::Window(plan) => (&plan.window_expr, &[][..]),
            _ => return None,
        };
        calls.iter().find_map(|call| {
            let (dependence, groups, order) = match unaliased(call) {
                Expr::AggregateFunction(call) => {
                    let params = &call.params;
                    let is_sorted = |arg: &Expr| params.order_by.iter().any(|key| key.expr == *arg);
                    let dependence = match self.dependence(call.func.name(), &params.args, input) {
                        Dependence::Ties if params.args.iter().all(is_sorted) => Dependence::None,
                        // The check adds floats without rounding, like the view.
                        _ if matches!(call.func.name(), "sum" | "avg") && !params.distinct => {
                            Dependence::None
                        }
                        other => other,
                    };
                    (dependence, groups, &params.order_by)
                }
                Expr::WindowFunction(call) => (
                    self.window_dependence(call, input),
                    call.params.partition_by.as_slice(),
                    &call.params.order_by,
                ),
                _ => return Some(ARRIVAL),
            };
            match dependence {
                Dependence::None => None,
                Dependence::Ties => self.has_ties(input, groups, order).then_some(TIES),
                Dependence::Arrival => Some(ARRIVAL),
            }
        })
    }

    fn window_dependence(&self, call: &WindowFunction, input: usize) -> Dependence {
        let frame = &call.params.window_frame;
        let splits_peers = frame.units == WindowFrameUnits::Rows
            && !(frame.start_bound.is_unbounded() && frame.end_bound.is_unbounded());
        match call.fun.name() {
            "rank" | "dense_rank" | "percent_rank" | "cume_dist" => Dependence::None,
            name => match self.dependence(name, &call.params.args, input) {
                Dependence::None if splits_peers => Dependence::Ties,
                other => other,
            },
        }
    }

    fn dependence(&self, function: &str, args: &[Expr], input: usize) -> Dependence {
        let is_exact = |arg: &Expr| {
            let data_type = arg.get_type(self.schema(input));
            data_type.is_ok_and(|it| !it.is_floating())
        };
        match function {
            "count" | "min" | "max" | "bool_and" | "bool_or" | "bit_and" | "bit_or" | "bit_xor" => {
                Dependence::None
            }
            "sum" if args.iter().all(is_exact) => Dependence::None,
            "row_number" | "ntile" | "lag" | "lead" | "first_value" | "last_value"
            | "nth_value" | "array_agg" | "string_agg" => Dependence::Ties,
            _ => Dependence::Arrival,
        }
    }

    /// Returns whether two rows of a group can have the same place in `order`.
    fn has_ties(&self, input: usize, groups: &[Expr], order: &[SortExpr]) -> bool {
        let sorted = groups.iter().chain(order.iter().map(|key| &key.expr));
        let sorted = Vec::from_iter(sorted.filter_map(|it| column_index(it, self.schema(input))));
        let mut keys = self.drafts[input].properties.keys.iter();
        !keys.any(|key| key.iter().all(|column| sorted.contains(column)))
    }
}
