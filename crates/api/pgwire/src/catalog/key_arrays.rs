//! Rewrites the ways in which tools take apart the column numbers of a key, `conkey` and `indkey`,
//! to `unnest`. The *vectors* of `pg_index` are arrays here. In PostgreSQL they count from 0, and
//! their text has only numbers and spaces.

use super::syntax::{expr_name, expression, first_argument, item_name, string, take};
use datafusion::sql::sqlparser::ast::{
    AccessExpr, Expr, FunctionArguments, Ident, Query, SelectItem, SetExpr, Subscript, TableFactor,
    VisitorMut,
};
use millstream_sql_dialect::call_with;
use millstream_sql_dialect::walk::walk_mut;
use std::ops::ControlFlow;

/// Function that returns the names of a key's columns, separated by [`SEPARATOR`].
pub(super) const KEY_COLUMNS: &str = "pg_get_constraint_columns";
pub(super) const SEPARATOR: &str = "\u{1f}";
const VECTORS: [&str; 4] = ["indkey", "indoption", "indclass", "indcollation"];

/// Returns the function of the catalog that the query needs afterwards, if any.
pub(super) fn rewrite(query: &mut Query) -> Option<String> {
    let mut rewriter = Rewriter { has_names: false };
    // The visitor never stops early.
    let _ = walk_mut(query, &mut rewriter);
    if let SetExpr::Select(select) = query.body.as_mut() {
        select.projection.iter_mut().for_each(print_vector);
    }
    rewriter.has_names.then(|| KEY_COLUMNS.to_owned())
}

/// JDBC reads `indoption` under the name `i_indoption`.
fn is_vector(expr: &Expr) -> bool {
    matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
        && expr_name(expr).is_some_and(|name| VECTORS.contains(&name.trim_start_matches("i_")))
}

fn print_vector(item: &mut SelectItem) {
    if let Some(name) = item_name(item)
        && let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item
        && is_vector(expr)
    {
        *item = SelectItem::ExprWithAlias {
            expr: call_with("array_to_string", [take(expr), string(" ")]),
            alias: Ident::with_quote('"', name),
        };
    }
}

fn shift_subscript(expr: &mut Expr) -> Option<()> {
    let Expr::CompoundFieldAccess { root, access_chain } = expr else {
        return None;
    };
    let (array, index) = match &mut access_chain[..] {
        [AccessExpr::Subscript(Subscript::Index { index })] => (&**root, index),
        [
            AccessExpr::Dot(field),
            AccessExpr::Subscript(Subscript::Index { index }),
        ] => (&*field, index),
        _ => return None,
    };
    *index = expression(&format!("({index}) + 1")).filter(|_| is_vector(array))?;
    Some(())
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
        shift_subscript(expr);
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
    let array = argument(expr, "generate_subscripts")?;
    let shift = if is_vector(&array) { " - 1" } else { "" };
    Some(format!("({}{shift})", places(&array)))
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
