//! Hides computed conditions of filters from DataFusion's interval analysis. From
//! `at::date = '2026-01-01'` or `n / 100 = 0` that analysis concludes that the column has only one
//! value, and removes every sort by it.

use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::internal_err;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::error::DataFusionError;
use datafusion::logical_expr::utils::{conjunction, split_conjunction};
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, Operator, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};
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

/// Returns whether a condition has a cast, arithmetic or a subquery, or a column that the optimizer
/// has extracted from one.
fn is_computed(condition: &Expr) -> bool {
    let found = condition.exists(|expr| {
        Ok(match expr {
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
