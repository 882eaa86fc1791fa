//! Checks that a plan means the same on another node. `datafusion-proto` drops some properties of a
//! plan without an error, and most of them do not show in the plan's text.

use super::codec::{Codec, local_only};
use crate::files::exec::FileExec;
use crate::user_function::values::is_json;
use arrow::datatypes::Schema;
use datafusion::common::Result;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_plan::analyze::AnalyzeExec;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{DisplayFormatType, ExecutionPlan, Partitioning};
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

/// Properties of window functions that the encoding drops. Their fields are private, so only the
/// `Debug` text shows them.
const WINDOW_PROPERTIES: [(&str, &str); 3] = [
    ("filter: Some(", "a window function with FILTER"),
    ("ignore_nulls: true", "a window function with IGNORE NULLS"),
    ("is_reversed: true", "windows with opposite orders"),
];
const COMPUTED_JSON: &str = "an expression of type jsonb";

/// Fails with the reason if `plan` must run on one node.
pub(super) fn check_portable(plan: &Plan, codec: &Codec) -> Result<()> {
    let plan = plan
        .downcast_ref::<AnalyzeExec>()
        .map_or(plan, AnalyzeExec::input);
    plan.apply(|node| {
        check_operator(node)?;
        check_windows(node)?;
        node.apply_expressions(&mut |root| root.apply(check_expression))
    })?;
    check_equal(plan, &codec.decode(&codec.encode(plan.clone())?)?)
}

fn check_operator(node: &Plan) -> Result<()> {
    // These pass rows to other operators through memory.
    match node.name() {
        "ScalarSubqueryExec" => local_only("a scalar subquery")?,
        "RecursiveQueryExec" => local_only("a recursive query")?,
        _ => {}
    }
    // The library encodes these expressions without our codec.
    if let Partitioning::Hash(keys, _) = &node.properties().partitioning {
        for key in keys {
            if key.exists(|one| Ok(one.is::<ScalarFunctionExpr>()))? {
                return local_only("a function in a partitioning key");
            }
        }
    }
    Ok(())
}

fn check_windows(node: &Plan) -> Result<()> {
    let bounded = node.downcast_ref().map(BoundedWindowAggExec::window_expr);
    let windows = bounded.or(node.downcast_ref().map(WindowAggExec::window_expr));
    let text = format!("{windows:?}");
    WINDOW_PROPERTIES
        .iter()
        .find(|(property, _)| text.contains(property))
        .map_or(Ok(()), |(_, name)| local_only(name))
}

/// Literals and results of functions lose their metadata, so JSON would become text.
fn check_expression(expression: &Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion> {
    let has_own_field = expression.is::<Literal>() || expression.is::<ScalarFunctionExpr>();
    if has_own_field && is_json(&*expression.return_field(&Schema::empty())?) {
        local_only(COMPUTED_JSON)?;
    }
    Ok(TreeNodeRecursion::Continue)
}

fn check_equal(original: &Plan, decoded: &Plan) -> Result<()> {
    // The text of this scan has conditions that only save work, and need not travel.
    if original.is::<FileExec>() && original.schema() == decoded.schema() {
        return Ok(());
    }
    let [before, after] = [original, decoded]
        .map(|node| std::fmt::from_fn(|f| node.fmt_as(DisplayFormatType::Verbose, f)).to_string());
    if before != after {
        return local_only(&format!("{before}, which is decoded as {after},"));
    }
    let [before, after] = [original, decoded]
        .map(|node| Vec::from_iter(node.schema().fields().iter().map(|field| is_json(field))));
    if before != after {
        return local_only(COMPUTED_JSON);
    }
    std::iter::zip(original.children(), decoded.children())
        .try_for_each(|(original, decoded)| check_equal(original, decoded))
}
