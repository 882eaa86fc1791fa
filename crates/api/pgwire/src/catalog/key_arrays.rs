//! Rewrites the ways in which tools take apart the column numbers of a key, `conkey` and `indkey`,
//! to `unnest`.

use super::syntax::{expr_name, expression, first_argument, item_name};
use datafusion::sql::sqlparser::ast::{
    AccessExpr, Expr, FunctionArguments, Query, TableFactor, VisitorMut,
};
use millstream_sql_dialect::walk::walk_mut;
use std::ops::ControlFlow;

/// Function that returns the names of a key's columns, separated by [`SEPARATOR`].
pub(super) const KEY_COLUMNS: &str = "pg_get_constraint_columns";
pub(super) const SEPARATOR: &str = "\u{1f}";

/// Returns the function of the catalog that the query needs afterwards, if any.
pub(super) fn rewrite(query: &mut Query) -> Option<String> {
    let mut rewriter = Rewriter { has_names: false };
    // The visitor never stops early.
    let _ = walk_mut(query, &mut rewriter);
    rewriter.has_names.then(|| KEY_COLUMNS.to_owned())
}

struct Rewriter {
    has_names: bool,
}

impl VisitorMut for Rewriter {
    type Break = ();

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::UNNEST {
            array_exprs,
            with_ordinality: is_numbered @ true,
            ..
        } = table
            && let Some(numbers) = array_exprs
                .first()
                .and_then(|it| expression(&subscripts(it)))
        {
            array_exprs.push(numbers);
            *is_numbered = false;
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let names = names_of_key(expr);
        self.has_names |= names.is_some();
        if let Some(new) = names
            .or_else(|| elements(expr))
            .and_then(|it| expression(&it))
        {
            *expr = new;
        }
        ControlFlow::Continue(())
    }
}

fn subscripts(array: &Expr) -> String {
    format!("range(1, cardinality({array}) + 1)")
}

/// `_pg_expandarray` gives each element as `x`, with its place as `n`.
fn elements(expr: &Expr) -> Option<String> {
    let argument = |expr: &Expr, name: &str| {
        let is_call = matches!(expr, Expr::Function(_)) && expr_name(expr)? == name;
        first_argument(expr).filter(|_| is_call).cloned()
    };
    let places = |array: &Expr| format!("CAST(unnest({}) AS integer)", subscripts(array));
    if let Expr::CompoundFieldAccess { root, access_chain } = expr
        && let (Expr::Nested(call), [AccessExpr::Dot(field)]) = (&**root, &access_chain[..])
    {
        let array = argument(call, "_pg_expandarray")?;
        return Some(match expr_name(field)?.as_str() {
            "n" => places(&array),
            _ => format!("unnest({array})"),
        });
    }
    if let Some(array) = argument(expr, "_pg_expandarray") {
        let places = places(&array);
        return Some(format!("named_struct('x', unnest({array}), 'n', {places})"));
    }
    Some(places(&argument(expr, "generate_subscripts")?))
}

/// Recognizes Django's `ARRAY(SELECT attname FROM unnest(c.conkey) …)`, which is a correlated
/// subquery that the engine cannot plan.
fn names_of_key(expr: &Expr) -> Option<String> {
    let Expr::Function(call) = expr else {
        return None;
    };
    let FunctionArguments::Subquery(query) = &call.args else {
        return None;
    };
    let select = query.body.as_select()?;
    if let ([item], [from]) = (&select.projection[..], &select.from[..])
        && item_name(item)? == "attname"
        && let TableFactor::UNNEST { array_exprs, .. } = &from.relation
        && let [key @ Expr::CompoundIdentifier(path)] = &array_exprs[..]
        && expr_name(key)? == "conkey"
    {
        let constraint = path.first()?;
        return Some(format!(
            "string_to_array({KEY_COLUMNS}({constraint}.oid), '{SEPARATOR}')"
        ));
    }
    None
}
