//! Tells the copies of a volatile call from other calls, from `Meaning::SINGLE_CALLS` on. Each written
//! call gets a number. An expression in which a number repeats is shared, and so makes that call once.

use super::expression::{SharedExpression, uses};
use crate::opaque_filters::OPAQUE;
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{Expr, lit};
use std::collections::HashSet;

/// Gives a number to the volatile calls that have none.
pub(crate) fn numbered(expr: Expr, number: usize) -> Result<Expr> {
    if !expr.is_volatile() {
        return Ok(expr);
    }
    let changed = expr.transform_down(|part| {
        Ok(if is_numbered(&part) {
            Transformed::new(part, false, TreeNodeRecursion::Jump)
        } else if part.is_volatile_node() {
            let call = OPAQUE.call(vec![part, lit(number as u64)]);
            Transformed::new(call, true, TreeNodeRecursion::Jump)
        } else {
            Transformed::no(part)
        })
    });
    Ok(changed?.data)
}

/// Returns whether an expression has copies of a call, or would have them after the optimizer.
pub(crate) fn is_repeated(expr: &Expr) -> Result<bool> {
    let mut seen = HashSet::new();
    expr.exists(|part| {
        Ok(match part {
            _ if is_numbered(part) => !seen.insert(part.clone()),
            Expr::ScalarFunction(_) | Expr::BinaryExpr(_) => uses(part) > 1 && part.is_volatile(),
            _ => false,
        })
    })
}

/// A volatile shared expression has the numbers in its body.
pub(super) fn is_numbered(part: &Expr) -> bool {
    match part {
        Expr::ScalarFunction(call) if call.func == *OPAQUE => call.args[0].is_volatile_node(),
        _ => part.is_volatile_node() && SharedExpression::of(part).is_some(),
    }
}
