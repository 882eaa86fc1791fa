//! Checks that a plan means the same on another node. `datafusion-proto` drops some properties of a
//! plan without an error, and most of them do not show in the plan's text.

use super::codec::{Codec, local_only};
use crate::worker::files::exec::FileExec;
use arrow::datatypes::Schema;
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_expr::scalar_subquery::ScalarSubqueryExpr;
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{DisplayFormatType, ExecutionPlan, Partitioning};
use datafusion_distributed::{DistributedExec, DistributedLeafExec};
use std::sync::Arc;

type Plan = Arc<dyn ExecutionPlan>;

/// The operators of distributed plans. The test `random_queries_give_the_same_answers` fails if it
/// never distributes one of them. Others can pass rows through memory, as recursion does.
const OPERATORS: &str = include_str!("operators.txt");
/// Properties of window functions that the encoding drops. Their fields are private, so only the
/// `Debug` text shows them.
const WINDOW_PROPERTIES: [(&str, &str); 3] = [
    ("filter: Some(", "a window function with FILTER"),
    ("ignore_nulls: true", "a window function with IGNORE NULLS"),
    ("is_reversed: true", "windows with opposite orders"),
];
const COMPUTED_JSON: &str = "an expression of a type such as jsonb";

/// Fails with the reason if `plan` must run on one node.
pub(crate) fn check_portable(plan: &Plan) -> Result<()> {
    let checked = plan.apply(|node| {
        let name = node.name().trim_end_matches("(TopK)");
        if name == "LazyMemoryExec" {
            local_only("generate_series")?;
        }
        if name != "AnalyzeExec" && !OPERATORS.split_whitespace().any(|one| one == name) {
            local_only(&format!("the operator {name}"))?;
        }
        check_windows(node)?;
        node.apply_expressions(&mut |root| root.apply(check_expression))
    });
    checked.map(drop)
}

/// Like [`check_portable`], for the plan with its exchanges.
pub(crate) fn check_stages(plan: &Plan, codec: &Codec) -> Result<()> {
    if !plan.exists(|node| Ok(node.is::<DistributedExec>()))? {
        return local_only("a plan whose operators each need all rows");
    }
    let sent = plan.clone().transform_up(|node| {
        check_exchange(&node)?;
        Ok(
            if let Some(leaf) = node.downcast_ref::<DistributedLeafExec>() {
                Transformed::yes(leaf.original().clone())
            } else if node.is::<DistributedExec>() || node.name().ends_with("AnalyzeExec") {
                Transformed::yes(node.children()[0].clone())
            } else {
                Transformed::no(node)
            },
        )
    })?;
    check_equal(
        &sent.data,
        &codec.decode(&codec.encode(sent.data.clone())?)?,
    )
}

/// Refuses the exchanges with which `datafusion-distributed` 4 gives wrong answers.
fn check_exchange(node: &Plan) -> Result<()> {
    let input = node.children().first().map_or("", |input| input.name());
    match (node.name(), input) {
        // The shuffle claims the order, but does not merge (the library's pull request 735).
        ("NetworkShuffleExec", _) if node.properties().output_ordering().is_some() => {
            local_only("the order of shuffled rows")?;
        }
        // Each task would choose other rows.
        (_, "NetworkBroadcastExec") if node.fetch().is_some() => {
            local_only("a joined LIMIT without ORDER BY")?;
        }
        // Each task would take its share for all rows.
        ("CoalescePartitionsExec" | "SortPreservingMergeExec", "NetworkShuffleExec")
        | ("NetworkCoalesceExec", "RepartitionExec") => {
            local_only("a merge of repartitioned rows")?
        }
        _ => {}
    }
    // The library encodes these expressions without our codec.
    if let Partitioning::Hash(keys, _) = &node.properties().partitioning {
        for key in keys {
            if key.exists(|one| {
                Ok(one.is::<ScalarFunctionExpr>() || one.is::<ScalarSubqueryExpr>())
            })? {
                return local_only("a function or subquery in a partitioning key");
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
    if has_own_field
        && !expression
            .return_field(&Schema::empty())?
            .metadata()
            .is_empty()
    {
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
    let [before, after] = [original, decoded].map(|node| {
        Vec::from_iter(
            node.schema()
                .fields()
                .iter()
                .map(|field| field.metadata().clone()),
        )
    });
    if before != after {
        return local_only(COMPUTED_JSON);
    }
    // A decoded exchange forgets which columns are sorted, constant or equal. Only a merge does not
    // ask its input for these.
    for (order, input) in std::iter::zip(original.required_input_ordering(), decoded.children()) {
        let known = input.properties().equivalence_properties();
        if let Some(order) = order.filter(|_| original.name() != "SortPreservingMergeExec")
            && !known.ordering_satisfy_requirement(order.into_single())?
        {
            return local_only(&format!("the order that {} needs", original.name()));
        }
    }
    std::iter::zip(original.children(), decoded.children())
        .try_for_each(|(original, decoded)| check_equal(original, decoded))
}
