//! Names for columns that repeat in a SELECT list. PostgreSQL accepts `SELECT at, at::date`;
//! DataFusion refuses it, because both columns have the name `at`.

use crate::error_messages::{is_repeated_column, needs_labels};
use crate::functions::LABEL;
use crate::set_returning::call_with;
use crate::statement::identifier;
use crate::syntax::{arrays, normalized, plain_arguments, standard_sql};
use crate::walk::walk_mut;
use datafusion::common::Result;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::execution::SessionState;
use datafusion::logical_expr::utils::grouping_set_to_exprlist;
use datafusion::logical_expr::{Distinct, LogicalPlan};
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Ident, Query, Select, SelectItem, SetExpr, Statement as Sql, TableFactor,
    Value, VisitorMut,
};
use std::collections::HashSet;
use std::convert::Infallible;
use std::ops::ControlFlow;

/// Runs DataFusion's planner. If it gives two expressions one name, it runs again with aliases or
/// labels. Only the planner knows these names, and aliases for every statement would rename the
/// columns of stored views.
pub(crate) async fn plan(state: &SessionState, mut statement: Statement) -> Result<LogicalPlan> {
    // Aliases are the texts of expressions, and must not show the rewrite of arrays.
    let attempt = |mut statement: Statement| {
        arrays::rewrite(&mut statement);
        state.statement_to_plan(statement)
    };
    let mut planned = attempt(statement.clone()).await;
    if planned.as_ref().is_err_and(is_repeated_column)
        && let Some(Sql::Query(query)) = standard_sql(&mut statement)
    {
        number_in_query(query);
        planned = attempt(statement.clone()).await;
    }
    if planned.as_ref().map_or_else(needs_labels, repeats_key_name)
        && let Some(sql) = standard_sql(&mut statement)
    {
        let ControlFlow::Continue(()) = walk_mut(sql, &mut Labeler);
        planned = attempt(statement).await.or(planned);
    }
    planned
}

/// Adds numbered aliases to the columns whose names repeat: `at`, `at_2`.
fn number_in_query(query: &mut Query) {
    for table in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
        number_in_query(&mut table.query);
    }
    let mut bodies = vec![query.body.as_mut()];
    while let Some(body) = bodies.pop() {
        match body {
            SetExpr::Select(select) => number_in_select(select),
            SetExpr::Query(query) => number_in_query(query),
            SetExpr::SetOperation { left, right, .. } => {
                bodies.extend([left.as_mut(), right.as_mut()])
            }
            _ => {}
        }
    }
}

fn number_in_select(select: &mut Select) {
    let tables = select.from.iter_mut().flat_map(|from| {
        std::iter::once(&mut from.relation)
            .chain(from.joins.iter_mut().map(|join| &mut join.relation))
    });
    for table in tables {
        if let TableFactor::Derived { subquery, .. } = table {
            number_in_query(subquery);
        }
    }
    let is_star = |item: &SelectItem| {
        matches!(
            item,
            SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..)
        )
    };
    let has_star = select.projection.iter().any(is_star);
    let mut taken: HashSet<String> = select.projection.iter().filter_map(alias).collect();
    for item in &mut select.projection {
        let SelectItem::UnnamedExpr(expr) = item else {
            continue;
        };
        let (name, is_column) = name(expr);
        let is_first = taken.insert(name.clone());
        let alias = match (is_first, is_column) {
            (true, true) if !has_star => continue,
            (true, false) => name,
            _ => {
                let mut numbered = (2..).map(|number| format!("{name}_{number}"));
                numbered
                    .find(|name| taken.insert(name.clone()))
                    .unwrap_or_default()
            }
        };
        *item = SelectItem::ExprWithAlias {
            expr: expr.clone(),
            alias: Ident::with_quote('"', alias),
        };
    }
}

fn alias(item: &SelectItem) -> Option<String> {
    match item {
        SelectItem::ExprWithAlias { alias, .. } => {
            Some(identifier(&alias.value, alias.quote_style.is_some()))
        }
        _ => None,
    }
}

/// Returns the name of an expression, and true if it is a column or the cast of one.
fn name(expr: &Expr) -> (String, bool) {
    let mut inner = expr;
    while let Expr::Nested(next) | Expr::Cast { expr: next, .. } = inner {
        inner = next;
    }
    let column = match inner {
        Expr::Identifier(column) => Some(column),
        Expr::CompoundIdentifier(path) => path.last(),
        _ => None,
    };
    match column {
        Some(column) => (
            identifier(&column.value, column.quote_style.is_some()),
            true,
        ),
        None => (expr.to_string(), false),
    }
}

/// Returns whether different keys of GROUP BY or DISTINCT ON have one name, as `x` and `x::text`
/// do. Only the optimizer would fail on them.
fn repeats_key_name(plan: &LogicalPlan) -> bool {
    let found = plan.apply_with_subqueries(|node| {
        let keys = match node {
            LogicalPlan::Aggregate(aggregate) => grouping_set_to_exprlist(&aggregate.group_expr)?,
            LogicalPlan::Distinct(Distinct::On(distinct)) => distinct.on_expr.iter().collect(),
            _ => Vec::new(),
        };
        let names: HashSet<String> = keys
            .iter()
            .map(|key| key.schema_name().to_string())
            .collect();
        Ok(
            match names.len() < keys.iter().collect::<HashSet<_>>().len() {
                true => TreeNodeRecursion::Stop,
                false => TreeNodeRecursion::Continue,
            },
        )
    });
    matches!(found, Ok(TreeNodeRecursion::Stop))
}

/// Adds what DataFusion leaves out of the names of expressions: the type of a cast, the table
/// of a JSON operator, and the text of a subquery.
/// Without that, `max(id)` and `max(id::text)` have the same name.
struct Labeler;

impl VisitorMut for Labeler {
    type Break = Infallible;

    /// Keeps the labels out of the names of the result.
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Infallible> {
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) = item
                && !matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
            {
                *item = SelectItem::ExprWithAlias {
                    alias: Ident::with_quote('"', expr.to_string()),
                    expr: expr.clone(),
                };
            }
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        let label = match &*expr {
            Expr::Cast {
                expr, data_type, ..
            } if !matches!(**expr, Expr::Value(_)) => Some(format!(
                "{} {data_type}",
                json_table(expr, false).unwrap_or_default()
            )),
            Expr::BinaryOp {
                left,
                op: BinaryOperator::LongArrow,
                ..
            } => json_table(left, true),
            Expr::Exists { .. } | Expr::InSubquery { .. } | Expr::Subquery(_) => {
                Some(expr.to_string())
            }
            _ => None,
        };
        // The query of ANY and ALL is not a value, so it loses its label again.
        if let Expr::AnyOp { right, .. } | Expr::AllOp { right, .. } = expr
            && let Expr::Function(call) = right.as_ref()
            && call.name.to_string() == LABEL
            && let Some(query @ Expr::Subquery(_)) =
                plain_arguments(call).and_then(|args| args.into_iter().next().cloned())
        {
            **right = query;
        }
        if let Some(label) = label {
            let value = std::mem::replace(expr, Expr::value(Value::Null));
            *expr = call_with(
                LABEL,
                [value, Expr::value(Value::SingleQuotedString(label))],
            );
        }
        ControlFlow::Continue(())
    }
}

/// Returns the table of the column at the start of a chain of JSON operators.
fn json_table(expr: &Expr, is_in_chain: bool) -> Option<String> {
    match expr {
        Expr::Nested(inner) => json_table(inner, is_in_chain),
        Expr::BinaryOp {
            left,
            op: BinaryOperator::Arrow,
            ..
        } => json_table(left, true),
        Expr::CompoundIdentifier(path) if is_in_chain => path.iter().nth_back(1).map(normalized),
        _ => None,
    }
}
