//! `GROUP BY` a table's primary key, with other columns of that table. Those columns become further
//! keys, which leaves the groups as they are. DataFusion does not learn that the key is unique,
//! because it would still assume so where that has ceased to be true.

use super::output::{expr_name, item_name};
use super::relations::{Relation, starred};
use crate::signatures::is_aggregate;
use crate::stubs::IMPLIED;
use crate::syntax::{normalized, string};
use crate::walk::walk;
use datafusion::catalog::TableProvider;
use datafusion::sql::sqlparser::ast::{
    AccessExpr, Expr, GroupByExpr, OrderByExpr, Query, Select, SelectItem, Visitor,
};
use std::convert::Infallible;
use std::ops::ControlFlow;

/// Extension of a session that returns the columns of a table's primary key, or none.
pub struct PrimaryKeys(pub fn(&dyn TableProvider) -> Vec<String>);

/// Returns whether a grouped SELECT may read a column that is no key. It needs no tables.
pub(super) fn has_ungrouped(select: &Select, order: &[OrderByExpr]) -> bool {
    let keys = written_keys(select, &[]).concat();
    let has_wildcard = select.projection.iter().any(|it| item_name(it).is_none());
    !keys.is_empty() && (has_wildcard || !ungrouped(select, order, &keys).is_empty())
}

/// Adds the columns that a SELECT reads from the tables whose whole primary key is among its keys.
pub(super) fn add_implied(select: &mut Select, order: &[OrderByExpr], inputs: &[Relation]) {
    let [plain, in_sets] = written_keys(select, inputs);
    let find = |key: &&Expr| column(key, inputs).filter(|_| !is_field(key, inputs));
    let fixed = Vec::from_iter(plain.iter().filter_map(find));
    let keys = [plain, in_sets].concat();
    let mut known = Vec::from_iter(keys.iter().filter_map(find));
    let read = ungrouped(select, order, &keys);
    let mut read = Vec::from_iter(read.iter().filter_map(|path| column(path, inputs)));
    for (at, input) in inputs.iter().enumerate() {
        let parts = select.projection.iter().filter_map(|it| starred(it, input));
        read.extend(parts.flat_map(|it| it.columns).map(|(name, _)| (at, name)));
    }
    let mut added = Vec::new();
    for (at, name) in read {
        let input = &inputs[at];
        let is_fixed = |part: &String| fixed.contains(&(at, part.clone()));
        if !input.key.is_empty()
            && input.key.iter().all(is_fixed)
            && !known.contains(&(at, name.clone()))
        {
            added.push(input.path(&name));
            known.push((at, name));
        }
    }
    if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
        if !added.is_empty() && !keys.contains(&string(IMPLIED)) {
            keys.push(string(IMPLIED));
        }
        keys.extend(added);
    }
}

/// Returns the expressions that the plain keys mean, and those in grouping sets.
fn written_keys<'a>(select: &'a Select, inputs: &[Relation]) -> [Vec<&'a Expr>; 2] {
    let [mut plain, mut in_sets] = [Vec::new(), Vec::new()];
    if let GroupByExpr::Expressions(keys, _) = &select.group_by {
        for key in keys {
            match key {
                Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets) => {
                    in_sets.extend(sets.iter().flatten());
                }
                Expr::Tuple(parts) => plain.extend(parts),
                Expr::Nested(inner) => plain.push(inner.as_ref()),
                _ => plain.push(key),
            }
        }
    }
    let meant = |key: &'a Expr| {
        let mut items = select.projection.iter();
        let item = match key {
            Expr::Value(literal) => {
                let position = literal.to_string().parse::<usize>().ok();
                position.and_then(|position| items.nth(position.checked_sub(1)?))
            }
            Expr::Identifier(_) if column(key, inputs).is_none() => {
                items.find(|item| item_name(item) == expr_name(key))
            }
            _ => None,
        };
        match item {
            Some(SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }) => expr,
            _ => key,
        }
    };
    [plain, in_sets].map(|keys| keys.into_iter().map(meant).collect())
}

/// Returns the index of the input and the name of the column with which a path starts. The column
/// of `USING` counts as that of the first table.
fn column(path: &Expr, inputs: &[Relation]) -> Option<(usize, String)> {
    let names = match path {
        Expr::Identifier(name) => vec![normalized(name)],
        Expr::CompoundIdentifier(parts) => parts.iter().map(normalized).collect(),
        _ => return None,
    };
    let first = names.first()?;
    match (inputs.iter().position(|it| it.name == *first), names.get(1)) {
        (Some(at), Some(name)) => inputs[at].has(name).then(|| (at, name.clone())),
        _ => Some((inputs.iter().position(|it| it.has(first))?, first.clone())),
    }
}

fn is_field(path: &Expr, inputs: &[Relation]) -> bool {
    column(path, inputs).map(|(_, name)| name) != expr_name(path)
}

/// Returns the paths that a SELECT reads outside of its keys and its aggregates.
fn ungrouped(select: &Select, order: &[OrderByExpr], keys: &[&Expr]) -> Vec<Expr> {
    let mut reader = Reader {
        keys,
        paths: Vec::new(),
        skipped: 0,
        queries: 0,
    };
    let _ = walk(&select.projection, &mut reader);
    let _ = walk(&select.distinct, &mut reader);
    let _ = walk(&select.named_window, &mut reader);
    let _ = walk(&select.having, &mut reader);
    for key in order.iter().map(|key| &key.expr) {
        let is_named = |item| item_name(item) == expr_name(key);
        if !matches!(key, Expr::Identifier(_)) || !select.projection.iter().any(is_named) {
            let _ = walk(key, &mut reader);
        }
    }
    reader.paths
}

struct Reader<'a> {
    keys: &'a [&'a Expr],
    paths: Vec<Expr>,
    /// Depth in a key or an aggregate.
    skipped: usize,
    /// Depth in subqueries, where a name without a table can be of their own tables.
    queries: usize,
}

impl Visitor for Reader<'_> {
    type Break = Infallible;

    fn pre_visit_query(&mut self, _query: &Query) -> ControlFlow<Infallible> {
        self.queries += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _query: &Query) -> ControlFlow<Infallible> {
        self.queries -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Infallible> {
        let aggregates = matches!(expr, Expr::Function(call) if call.over.is_none())
            && expr_name(expr).is_some_and(|name| is_aggregate(&name));
        if self.skipped > 0 || aggregates || self.keys.contains(&expr) {
            self.skipped += 1;
            return ControlFlow::Continue(());
        }
        match expr {
            Expr::Identifier(_) if self.queries == 0 => self.paths.push(expr.clone()),
            Expr::CompoundIdentifier(_) => self.paths.push(expr.clone()),
            Expr::CompoundFieldAccess { root, access_chain } => {
                if let (Expr::Identifier(table), Some(AccessExpr::Dot(Expr::Identifier(name)))) =
                    (root.as_ref(), access_chain.first())
                {
                    let path = vec![table.clone(), name.clone()];
                    self.paths.push(Expr::CompoundIdentifier(path));
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, _expr: &Expr) -> ControlFlow<Infallible> {
        self.skipped = self.skipped.saturating_sub(1);
        ControlFlow::Continue(())
    }
}
