//! Rewrites subqueries that DataFusion runs wrongly or not at all. Its `IN (SELECT ...)` is false
//! where it must be null, which gives extra rows below a NOT, and it has no `EXISTS` in a SELECT
//! list.

mod correlated;
mod derived;

use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{Column, DFSchema, Result, ScalarValue};
use datafusion::functions_aggregate::expr_fn::count;
use datafusion::logical_expr::expr::{Exists, InSubquery, SetComparison, SetQuantifier};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Operator, Subquery, lit, when,
};
use std::sync::Arc;

pub(crate) fn rewrite(plan: LogicalPlan) -> Result<LogicalPlan> {
    derived::check(&plan)?;
    let rewritten = correlated::rewrite(plan)?.transform_up_with_subqueries(|node| match node {
        LogicalPlan::Filter(_) | LogicalPlan::Join(_) => {
            let schema = merge_schema(&node.inputs());
            node.map_expressions(|expr| condition(expr, true, &schema))
        }
        LogicalPlan::Projection(_) => node.map_expressions(|expr| {
            if !expr.exists(|inner| Ok(matches!(inner, Expr::Exists(_))))? {
                return Ok(Transformed::no(expr));
            }
            let name = NamePreserver::new_for_projection().save(&expr);
            Ok(expr
                .transform_up(exists_by_count)?
                .update_data(|expr| name.restore(expr)))
        }),
        _ => Ok(Transformed::no(node)),
    });
    Ok(rewritten?.data)
}

fn exists_by_count(expr: Expr) -> Result<Transformed<Expr>> {
    let Expr::Exists(Exists { subquery, negated }) = &expr else {
        return Ok(Transformed::no(expr));
    };
    let rows = count_in(subquery, lit(1))?;
    Ok(Transformed::yes(if *negated {
        rows.eq(lit(0))
    } else {
        rows.gt(lit(0))
    }))
}

/// Rewrites an expression for which null and false have the same effect. An uncorrelated `NOT IN`
/// that every row must pass (`is_required`) stays, because DataFusion's join for it handles nulls.
fn condition(expr: Expr, is_required: bool, schema: &DFSchema) -> Result<Transformed<Expr>> {
    match &expr {
        Expr::BinaryExpr(binary) if matches!(binary.op, Operator::And | Operator::Or) => {
            let is_required = is_required && binary.op == Operator::And;
            expr.map_children(|side| condition(side, is_required, schema))
        }
        Expr::InSubquery(test)
            if !test.negated || (is_required && test.subquery.outer_ref_columns.is_empty()) =>
        {
            Ok(Transformed::no(expr))
        }
        _ => expr.transform_up(|inner| match inner {
            Expr::InSubquery(test) if can_be_null(&test, schema) => {
                let negated = test.negated;
                let found = three_valued_in(InSubquery {
                    negated: false,
                    ..test
                })?;
                Ok(Transformed::yes(if negated { !found } else { found }))
            }
            other => Ok(Transformed::no(other)),
        }),
    }
}

fn can_be_null(test: &InSubquery, schema: &DFSchema) -> bool {
    let [field] = &test.subquery.subquery.schema().fields()[..] else {
        return false;
    };
    field.is_nullable() || test.expr.nullable(schema).unwrap_or(true)
}

fn three_valued_in(test: InSubquery) -> Result<Expr> {
    let InSubquery { expr, subquery, .. } = test.clone();
    if !subquery.outer_ref_columns.is_empty() {
        return Ok(Expr::SetComparison(SetComparison {
            expr,
            subquery,
            op: Operator::Eq,
            quantifier: SetQuantifier::Any,
        }));
    }
    // `= ANY` would compare all pairs of rows.
    let column = Expr::Column(Column::from(subquery.subquery.schema().qualified_field(0)));
    let comparable = when(expr.is_null(), lit(0_i64)).otherwise(count_in(&subquery, column)?)?;
    when(Expr::InSubquery(test), lit(true))
        .when(
            count_in(&subquery, lit(1))?.gt(comparable),
            lit(ScalarValue::Boolean(None)),
        )
        .otherwise(lit(false))
}

fn count_in(subquery: &Subquery, counted: Expr) -> Result<Expr> {
    let plan = LogicalPlanBuilder::from(subquery.subquery.clone())
        .aggregate(Vec::<Expr>::new(), [count(counted)])?;
    let columns = plan.schema().columns().into_iter().map(Expr::Column);
    Ok(Expr::ScalarSubquery(
        subquery.with_plan(Arc::new(plan.project(columns)?.build()?)),
    ))
}
