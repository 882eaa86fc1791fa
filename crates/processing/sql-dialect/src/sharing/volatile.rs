//! Tells the copies of a volatile call from other calls, from `Meaning::SINGLE_CALLS` on. Each written
//! call gets a number. An expression in which a number repeats is shared, and so makes that call once.

use super::expression::{SharedExpression, uses};
use crate::Error;
use crate::opaque_filters::OPAQUE;
use crate::statement::unsupported;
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

/// Refuses an expression that cannot be shared, if `coalesce` would test one random value and return
/// another.
pub(crate) fn check_unshared(expr: &Expr) -> Result<()> {
    let is_random = |part: &Expr| {
        Ok(part.is_volatile_node()
            && matches!(part, Expr::ScalarFunction(it) if it.args.is_empty()))
    };
    let is_copied = expr.exists(|part| match part {
        Expr::ScalarFunction(call) if call.name() == "coalesce" => {
            let mut tested = call.args.iter().rev().skip(1);
            tested.try_fold(false, |found, arg| Ok(found || arg.exists(is_random)?))
        }
        _ => Ok(false),
    })?;
    if is_copied {
        return Err(copied_random("in coalesce, beside a correlated subquery").into());
    }
    Ok(())
}

pub(crate) fn copied_random(place: &str) -> Error {
    let instead = "select the value as a column of a subquery, and name that column";
    unsupported(&format!("a random value {place}"), instead)
}

/// A volatile shared expression has the numbers in its body.
pub(super) fn is_numbered(part: &Expr) -> bool {
    match part {
        Expr::ScalarFunction(call) if call.func == *OPAQUE => call.args[0].is_volatile_node(),
        _ => part.is_volatile_node() && SharedExpression::of(part).is_some(),
    }
}
