//! Hides computed conditions of filters from DataFusion's interval analysis. From
//! `at::date = '2026-01-01'` or `n / 100 = 0` that analysis concludes that the column has only one
//! value, and removes every sort by it.
//!
//! It also hides the parts of long conditions, on which DataFusion would spend quadratic time.

use crate::chains::{SHORT_LINKS_MAX, balanced};
use crate::guards::risk;
use crate::subqueries::is_fixed_in_place;
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::internal_err;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::error::DataFusionError;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};

/// Returns its first argument.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Opaque {
    signature: Signature,
}

pub(crate) static OPAQUE: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    Arc::new(ScalarUDF::new_from_impl(Opaque {
        signature: Signature::variadic_any(Volatility::Immutable),
    }))
});

/// Wraps the computed filter conditions of an optimized plan.
pub(crate) fn rewrite(plan: LogicalPlan) -> Result<LogicalPlan, DataFusionError> {
    let rewritten = plan.transform_up_with_subqueries(|node| {
        Ok(match node {
            LogicalPlan::Filter(mut filter) if is_computed(&filter.predicate) => {
                let hide = |part: &Expr| {
                    if is_computed(part) {
                        OPAQUE.call(vec![part.clone()])
                    } else {
                        part.clone()
                    }
                };
                if let Some(hidden) =
                    conjunction(split_conjunction(&filter.predicate).into_iter().map(hide))
                {
                    filter.predicate = hidden;
                }
                Transformed::yes(LogicalPlan::Filter(filter))
            }
            other => Transformed::no(other),
        })
    })?;
    Ok(rewritten.data)
}

/// Joins the later parts of a long conjunction into *groups*, which the optimizer moves as a whole.
/// The parts of a group read one table, and have the same place among the guards.
pub(crate) fn group_conditions(plan: &mut LogicalPlan) {
    let LogicalPlan::Filter(filter) = plan else {
        return;
    };
    let parts = split_conjunction(&filter.predicate);
    if parts.len() <= 2 * SHORT_LINKS_MAX {
        return;
    }
    let mut visible = Vec::new();
    let mut groups = BTreeMap::<_, Vec<Expr>>::new();
    for (at, part) in parts.into_iter().enumerate() {
        let tables = part.column_refs().into_iter().map(|it| &it.relation);
        let tables = BTreeSet::from_iter(tables);
        if at < SHORT_LINKS_MAX || tables.len() != 1 || is_fixed_in_place(part) {
            visible.push(part.clone());
        } else {
            let key = (risk(part, filter.input.schema()), tables);
            groups.entry(key).or_default().push(part.clone());
        }
    }
    let hide = |parts: Vec<Expr>| match parts.len() {
        1 => balanced(parts, &Expr::and),
        _ => Some(OPAQUE.call(vec![balanced(parts, &Expr::and)?])),
    };
    visible.extend(groups.into_values().filter_map(hide));
    filter.predicate = balanced(visible, &Expr::and).unwrap_or_default();
}

pub(crate) fn is_group(expr: &Expr) -> bool {
    matches!(expr, Expr::ScalarFunction(call) if call.func == *OPAQUE
        && matches!(&call.args[..], [Expr::BinaryExpr(all)] if all.op == Operator::And))
}

/// Returns whether a condition is long, or has a cast, arithmetic or a subquery, or a column that the
/// optimizer has extracted from one.
fn is_computed(condition: &Expr) -> bool {
    let mut links = 0;
    let found = condition.exists(|expr| {
        Ok(match expr {
            Expr::BinaryExpr(binary) if binary.op == Operator::Or => {
                links += 1;
                links > SHORT_LINKS_MAX
            }
            Expr::Cast(_) | Expr::TryCast(_) | Expr::Negative(_) | Expr::ScalarSubquery(_) => true,
            // After `-n = n`, DataFusion would sort by one side and expect the order of the other.
            Expr::BinaryExpr(binary) if binary.op == Operator::Eq => {
                !(binary.left.column_refs()).is_disjoint(&binary.right.column_refs())
            }
            Expr::BinaryExpr(binary) => binary.op.is_numerical_operators(),
            Expr::Column(column) => column.name.starts_with("__common_expr"),
            _ => false,
        })
    });
    found.unwrap_or(true)
}

impl ScalarUDFImpl for Opaque {
    fn name(&self) -> &'static str {
        "opaque"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType, DataFusionError> {
        Ok(DataType::Boolean)
    }

    fn return_field_from_args(
        &self,
        args: ReturnFieldArgs<'_>,
    ) -> Result<FieldRef, DataFusionError> {
        match args.arg_fields {
            [value, ..] => Ok(value.clone()),
            [] => internal_err!("expected an argument"),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue, DataFusionError> {
        match args.args.into_iter().next() {
            Some(value) => Ok(value),
            None => internal_err!("expected an argument"),
        }
    }
}
