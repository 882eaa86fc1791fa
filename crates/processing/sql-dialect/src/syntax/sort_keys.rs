//! Names inside an expression of ORDER BY are columns of the input. DataFusion prefers a result
//! column of that name, so such an expression is computed in the SELECT list of a subquery.
//! HAVING and QUALIFY have this problem only with columns that belong to no table.

use super::{column_names, normalized, using};
use crate::Error;
use crate::names::output::{expr_name, item_name};
use crate::set_returning::alias_of;
use crate::signatures::is_aggregate;
use crate::statement::unsupported;
use crate::walk::{walk_expressions, walk_expressions_mut};
use datafusion::sql::sqlparser::ast::{
    Distinct, Expr, GroupByExpr, Ident, ObjectNamePart, OrderByExpr, OrderByKind, Query, Select,
    SelectItem, SetExpr, TableFactor, Value,
};
use datafusion::sql::sqlparser::dialect::GenericDialect;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::Span;
use std::collections::HashSet;
use std::convert::Infallible;
use std::ops::ControlFlow;

pub(super) fn rewrite(query: &mut Query) -> Result<(), Error> {
    let order = query.order_by.as_mut().map(|order| &mut order.kind);
    let (SetExpr::Select(select), Some(OrderByKind::Expressions(keys))) =
        (query.body.as_mut(), order)
    else {
        return Ok(());
    };
    if matches!(select.distinct, Some(Distinct::On(_))) {
        for key in keys.iter_mut() {
            use_item(&mut key.expr, &select.projection);
        }
    }
    let hidden = hidden_columns(select, &column_names(&*keys));
    // Another item would change the groups.
    let is_fixed = select.distinct.is_some() || matches!(select.group_by, GroupByExpr::All(_));
    let mut needs_subquery = false;
    for key in keys.iter_mut().map(|key| &mut key.expr) {
        use_alias(key, select, &hidden);
        if select.distinct == Some(Distinct::Distinct) {
            use_position(key, select);
        }
        if matches!(key, Expr::Identifier(_)) {
            continue;
        }
        if is_fixed {
            if matches!(select.distinct, Some(Distinct::On(_))) && !has_subquery(key) {
                qualify_hidden(key, select, &hidden);
            }
            refuse_hidden(key, &hidden)?;
        } else {
            needs_subquery |= !column_names(&*key).is_disjoint(&hidden);
        }
    }
    name_sorted_items(select, keys);
    if needs_subquery {
        let added = select_keys(keys, &mut select.projection);
        leave_out(&mut query.body, &added)?;
    }
    Ok(())
}

/// Gives an alias to each formula of a grouped query that ORDER BY means by its position, as in
/// `SELECT g, round(avg(x)) … ORDER BY 2`. DataFusion would take it for a column outside GROUP BY.
fn name_sorted_items(select: &mut Select, keys: &[OrderByExpr]) {
    let positions: Vec<usize> = keys.iter().filter_map(|it| position(&it.expr)).collect();
    let groups = match &select.group_by {
        GroupByExpr::Expressions(groups, _) => &groups[..],
        GroupByExpr::All(_) => &[],
    };
    let found = || {
        walk_expressions(&select.projection, |expr| {
            if is_aggregate_call(expr) {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        })
    };
    if positions.is_empty() || (groups.is_empty() && found().is_continue()) {
        return;
    }
    // The positions after a wildcard are unknown.
    let known = select.projection.iter().map_while(item_expr).count();
    let mut taken: HashSet<String> = select.projection.iter().filter_map(item_name).collect();
    for (at, item) in (1..).zip(&mut select.projection) {
        if let SelectItem::UnnamedExpr(expr) = item
            && (at > known || positions.contains(&at))
            && !matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
            && !is_aggregate_call(expr)
            && !(groups.iter()).any(|key| *key == *expr || position(key) == Some(at))
        {
            let mut name = expr.to_string();
            if !taken.insert(name.clone()) {
                name = format!("{name}_{at}");
            }
            let alias = Ident::with_quote('"', name);
            let expr = expr.clone();
            *item = SelectItem::ExprWithAlias { expr, alias };
        }
    }
}

fn position(key: &Expr) -> Option<usize> {
    let Expr::Value(literal) = key else {
        return None;
    };
    literal.to_string().parse().ok()
}

fn is_aggregate_call(expr: &Expr) -> bool {
    matches!(expr, Expr::Function(call) if call.over.is_none())
        && expr_name(expr).is_some_and(|name| is_aggregate(&name))
}

/// Names the subqueries after FROM if an alias would hide their column from HAVING or QUALIFY.
pub(super) fn name_inputs(select: &mut Select) {
    let mut filtered = column_names(&select.having);
    filtered.extend(column_names(&select.qualify));
    if filtered.is_empty() || hidden_columns(select, &filtered).is_disjoint(&filtered) {
        return;
    }
    let tables = select.from.iter_mut().flat_map(|from| {
        std::iter::once(&mut from.relation)
            .chain(from.joins.iter_mut().map(|join| &mut join.relation))
    });
    for (index, table) in tables.enumerate() {
        if let TableFactor::Derived {
            alias: alias @ None,
            ..
        } = table
        {
            *alias = Some(alias_of(Ident::new(format!("__input_{index}"))));
        }
    }
}

/// Moves the keys that the result lacks into the SELECT list, and returns their aliases.
fn select_keys(keys: &mut [OrderByExpr], items: &mut Vec<SelectItem>) -> Vec<String> {
    let listed: HashSet<String> = items.iter().filter_map(item_name).collect();
    let mut added = Vec::new();
    for key in keys {
        match &key.expr {
            Expr::Value(_) => {}
            Expr::Identifier(name) if listed.contains(&normalized(name)) => {}
            _ => {
                let alias = Ident::new(format!("__sort_key_{}", added.len()));
                added.push(alias.value.clone());
                let expr = std::mem::replace(&mut key.expr, Expr::Identifier(alias.clone()));
                items.push(SelectItem::ExprWithAlias { expr, alias });
            }
        }
    }
    added
}

/// Replaces `body` by `SELECT * EXCEPT (columns) FROM (body)`.
fn leave_out(body: &mut SetExpr, columns: &[String]) -> Result<(), Error> {
    let sql = format!("SELECT * EXCEPT ({}) FROM (SELECT 1)", columns.join(", "));
    let mut outer = Parser::new(&GenericDialect {})
        .try_with_sql(&sql)
        .and_then(|mut parser| parser.parse_select())
        .map_err(|error| Error::Invalid {
            reason: error.to_string(),
        })?;
    if let TableFactor::Derived { subquery, .. } = &mut outer.from[0].relation {
        std::mem::swap(subquery.body.as_mut(), body);
        using::rewrite(subquery)?;
    }
    *body = SetExpr::Select(Box::new(outer));
    Ok(())
}

/// Returns the aliases that hide an input column which the query uses. A name `in_clause` cannot
/// mean an alias that an earlier pass added, which has no position in the text.
fn hidden_columns(select: &Select, in_clause: &HashSet<String>) -> HashSet<String> {
    let mut used = column_names(&select.projection);
    used.extend(column_names(&select.selection));
    let hides = |item: &SelectItem| {
        let SelectItem::ExprWithAlias { expr, alias } = item else {
            return None;
        };
        let column = match expr {
            Expr::Identifier(column) => Some(column),
            Expr::CompoundIdentifier(path) => path.last(),
            _ => None,
        };
        let is_added = alias.quote_style.is_some() && alias.span == Span::empty();
        Some(normalized(alias))
            .filter(|alias| used.contains(alias) || (is_added && in_clause.contains(alias)))
            .filter(|alias| column.map(normalized).as_ref() != Some(alias))
    };
    select.projection.iter().filter_map(hides).collect()
}

/// Replaces a key by the alias of an equal item.
fn use_alias(key: &mut Expr, select: &Select, hidden: &HashSet<String>) {
    while let Expr::Nested(inner) = key {
        *key = std::mem::replace(inner.as_mut(), Expr::value(Value::Null));
    }
    if matches!(key, Expr::Identifier(_) | Expr::Value(_)) || hidden.is_empty() {
        return;
    }
    let alias = select.projection.iter().find_map(|item| match item {
        SelectItem::ExprWithAlias { expr, alias } if *expr == *key => Some(alias.clone()),
        _ => None,
    });
    if let Some(alias) = alias {
        *key = Expr::Identifier(alias);
    }
}

/// Replaces a key by the position of an equal item, which DataFusion would not find after DISTINCT.
fn use_position(key: &mut Expr, select: &Select) {
    let mut items = select.projection.iter().map_while(item_expr);
    if !matches!(key, Expr::Identifier(_) | Expr::Value(_))
        && let Some(at) = items.position(|item| item == key)
    {
        *key = Expr::value(Value::Number((at + 1).to_string(), false));
    }
}

/// Replaces the positions in `DISTINCT ON` by their items. DataFusion takes them for constants.
pub(super) fn resolve_distinct_positions(select: &mut Select) -> Result<(), Error> {
    let Some(Distinct::On(keys)) = &mut select.distinct else {
        return Ok(());
    };
    for key in keys {
        use_item(key, &select.projection);
        if let Some(at) = position(key) {
            let what = format!("the position {at} in this DISTINCT ON");
            return Err(unsupported(&what, "write the name of a column"));
        }
    }
    Ok(())
}

/// Replaces a position by the alias or the expression of its item, unless that is a number too,
/// or another item has its name.
fn use_item(key: &mut Expr, items: &[SelectItem]) {
    let known = items.iter().map_while(item_expr).count();
    let is_ambiguous = |item: &SelectItem| {
        let name = item_name(item);
        let alike = Vec::from_iter(items.iter().filter(|other| item_name(other) == name));
        let has_alias = |it: &&SelectItem| matches!(it, SelectItem::ExprWithAlias { .. });
        alike.len() > 1 && alike.iter().any(has_alias)
    };
    match position(key).and_then(|at| items[..known].get(at.checked_sub(1)?)) {
        Some(item) if is_ambiguous(item) => {}
        Some(SelectItem::ExprWithAlias { alias, .. }) => *key = Expr::Identifier(alias.clone()),
        Some(SelectItem::UnnamedExpr(expr)) if position(expr).is_none() => *key = expr.clone(),
        _ => {}
    }
}

/// Replaces the positions in `ROLLUP` and the like by their items. DataFusion takes them for constants.
pub(super) fn resolve_grouped_positions(select: &mut Select) {
    let GroupByExpr::Expressions(keys, _) = &mut select.group_by else {
        return;
    };
    *keys = Vec::from_iter(std::mem::take(keys).into_iter().flat_map(|key| match key {
        Expr::Tuple(parts) if !parts.is_empty() => parts,
        other => vec![other],
    }));
    let items = Vec::from_iter(select.projection.iter().map_while(item_expr));
    for key in keys {
        let (Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets)) = key else {
            continue;
        };
        for part in sets.iter_mut().flatten() {
            if let Some(at @ 1..) = position(part)
                && let Some(item) = items.get(at - 1)
            {
                *part = Expr::clone(item);
            }
        }
    }
}

const fn item_expr(item: &SelectItem) -> Option<&Expr> {
    match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => Some(expr),
        _ => None,
    }
}

/// Writes the hidden columns as `table.column` if the query has only one table.
fn qualify_hidden(key: &mut Expr, select: &Select, hidden: &HashSet<String>) {
    let table = match select.from.as_slice() {
        [from] if from.joins.is_empty() => match &from.relation {
            TableFactor::Table {
                alias: Some(alias), ..
            }
            | TableFactor::Derived {
                alias: Some(alias), ..
            } => Some(&alias.name),
            TableFactor::Table { name, .. } => name.0.last().and_then(ObjectNamePart::as_ident),
            _ => None,
        },
        _ => None,
    };
    let ControlFlow::Continue(()) = walk_expressions_mut(key, |expr| {
        if let (Some(table), Expr::Identifier(column)) = (table, &*expr)
            && hidden.contains(&normalized(column))
        {
            *expr = Expr::CompoundIdentifier(vec![table.clone(), column.clone()]);
        }
        ControlFlow::<Infallible>::Continue(())
    });
}

fn refuse_hidden(key: &Expr, hidden: &HashSet<String>) -> Result<(), Error> {
    let found = walk_expressions(key, |expr| match expr {
        Expr::Identifier(column) if hidden.contains(&normalized(column)) => {
            ControlFlow::Break(normalized(column))
        }
        _ => ControlFlow::Continue(()),
    });
    match found.break_value() {
        Some(column) => Err(Error::Invalid {
            reason: format!(
                "{column:?} in ORDER BY is a column of both the input and the result; give the result column another name with AS"
            ),
        }),
        None => Ok(()),
    }
}

fn has_subquery(key: &Expr) -> bool {
    let found = walk_expressions(key, |expr| match expr {
        Expr::Subquery(_) | Expr::Exists { .. } | Expr::InSubquery { .. } => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}
