//! The merged columns of `JOIN ... USING`. DataFusion takes them from one side whatever the join's
//! type, so outer joins lose their keys, and it does not find them in WHERE. This module replaces
//! them by qualified columns.

use super::normalized;
use crate::Error;
use crate::set_returning::call_with;
use crate::statement::unsupported;
use crate::walk::walk_mut;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, ExceptSelectItem, Expr, Ident, JoinConstraint, JoinOperator, OrderByKind,
    Query, Select, SelectItem, SelectItemQualifiedWildcardKind, SetExpr, TableFactor,
    TableWithJoins, VisitorMut, WildcardAdditionalOptions,
};
use std::convert::Infallible;
use std::ops::ControlFlow;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Inner,
    Left,
    Right,
    Full,
}

/// Rewrites the SELECTs of a query, without those of its subqueries.
///
/// # Errors
/// An outer join has a form that needs the schemas of its tables.
pub fn rewrite(query: &mut Query) -> Result<(), Error> {
    if let SetExpr::Select(select) = query.body.as_mut() {
        let Some(mut merged) = rewrite_select(select)? else {
            return Ok(());
        };
        if let Some(OrderByKind::Expressions(keys)) =
            query.order_by.as_mut().map(|order| &mut order.kind)
        {
            for key in keys.iter_mut().filter(|key| !is_alias(&key.expr, select)) {
                let ControlFlow::Continue(()) = walk_mut(&mut key.expr, &mut merged);
            }
        }
        return Ok(());
    }
    let mut bodies = vec![query.body.as_mut()];
    while let Some(body) = bodies.pop() {
        match body {
            SetExpr::Select(select) => drop(rewrite_select(select)?),
            SetExpr::SetOperation { left, right, .. } => {
                bodies.extend([left.as_mut(), right.as_mut()])
            }
            _ => {}
        }
    }
    Ok(())
}

fn is_alias(expr: &Expr, select: &Select) -> bool {
    let Expr::Identifier(name) = expr else {
        return false;
    };
    select
        .projection
        .iter()
        .any(|item| matches!(item, SelectItem::ExprWithAlias { alias, .. } if normalized(alias) == normalized(name)))
}

fn rewrite_select(select: &mut Select) -> Result<Option<MergedColumns>, Error> {
    let kinds: Vec<Kind> = select.from.iter_mut().flat_map(merging_joins).collect();
    if kinds.is_empty() {
        return Ok(None);
    }
    if let Some((rewritten, merged)) = resolve(select.clone()) {
        *select = rewritten;
        return Ok(Some(merged));
    }
    let has_star = select
        .projection
        .iter()
        .any(|item| matches!(item, SelectItem::Wildcard(_)));
    if kinds
        .iter()
        .all(|kind| *kind == Kind::Inner || (*kind == Kind::Left && !has_star))
    {
        return Ok(None);
    }
    Err(unsupported(
        "this form of outer join with USING or NATURAL",
        "write its condition with ON",
    ))
}

fn merging_joins(from: &mut TableWithJoins) -> Vec<Kind> {
    let nested = |table: &mut TableFactor| match table {
        TableFactor::NestedJoin {
            table_with_joins, ..
        } => merging_joins(table_with_joins),
        _ => Vec::new(),
    };
    let mut kinds = nested(&mut from.relation);
    for join in &mut from.joins {
        kinds.extend(nested(&mut join.relation));
        if let Some((kind, JoinConstraint::Using(_) | JoinConstraint::Natural)) =
            parts(&mut join.join_operator)
        {
            kinds.push(kind);
        }
    }
    kinds
}

pub(crate) const fn parts(join: &mut JoinOperator) -> Option<(Kind, &mut JoinConstraint)> {
    match join {
        JoinOperator::Join(on) | JoinOperator::Inner(on) | JoinOperator::CrossJoin(on) => {
            Some((Kind::Inner, on))
        }
        JoinOperator::Left(on)
        | JoinOperator::LeftOuter(on)
        | JoinOperator::AsOf { constraint: on, .. } => Some((Kind::Left, on)),
        JoinOperator::Right(on) | JoinOperator::RightOuter(on) => Some((Kind::Right, on)),
        JoinOperator::FullOuter(on) => Some((Kind::Full, on)),
        _ => None,
    }
}

/// Returns `None` if the rewrite would need the schemas of the tables.
fn resolve(mut select: Select) -> Option<(Select, MergedColumns)> {
    let [mut from]: [TableWithJoins; 1] = std::mem::take(&mut select.from).try_into().ok()?;
    let mut merged = MergedColumns {
        tables: vec![(table_name(&from.relation)?, Vec::new())],
        columns: Vec::new(),
        depth: 0,
    };
    for join in &mut from.joins {
        let table = table_name(&join.relation)?;
        let (kind, constraint) = parts(&mut join.join_operator)?;
        let ControlFlow::Continue(()) = walk_mut(constraint, &mut merged);
        merged.join(table, kind, constraint)?;
    }
    let items = select.projection.iter().map(|item| merged.items(item));
    select.projection = items.collect::<Option<Vec<_>>>()?.concat();
    let ControlFlow::Continue(()) = walk_mut(&mut select, &mut merged);
    select.from = vec![from];
    Some((select, merged))
}

fn table_name(table: &TableFactor) -> Option<Ident> {
    match table {
        TableFactor::Table {
            alias: Some(alias), ..
        }
        | TableFactor::Derived {
            alias: Some(alias), ..
        }
        | TableFactor::UNNEST {
            alias: Some(alias), ..
        } => Some(alias.name.clone()),
        TableFactor::Table {
            name, args: None, ..
        } => name.0.last()?.as_ident().cloned(),
        _ => None,
    }
}

/// The joins of one FROM. As a visitor, it replaces the names of merged columns by their values.
struct MergedColumns {
    /// Each table with the columns that `*` leaves out.
    tables: Vec<(Ident, Vec<Ident>)>,
    /// Each merged column with its source tables. Its value is the first non-null value among these
    /// tables.
    columns: Vec<(Ident, Vec<Ident>)>,
    /// Depth in subqueries, which have their own names.
    depth: usize,
}

impl MergedColumns {
    fn join(&mut self, table: Ident, kind: Kind, constraint: &mut JoinConstraint) -> Option<()> {
        let names: Vec<Ident> = match constraint {
            JoinConstraint::Using(names) => names
                .iter()
                .map(|name| name.0.last()?.as_ident().cloned())
                .collect::<Option<_>>()?,
            JoinConstraint::Natural => return None,
            _ => Vec::new(),
        };
        if let [(first, left_out)] = self.tables.as_mut_slice() {
            left_out.clone_from(&names);
            self.columns = names
                .iter()
                .map(|name| (name.clone(), vec![first.clone()]))
                .collect();
        }
        let equalities: Vec<Expr> = names
            .iter()
            .filter_map(|name| self.merge(name, &table, kind))
            .collect();
        // If the left table of a column is unknown, USING stays. That is right for joins that keep
        // the left value.
        if equalities.len() < names.len()
            && (!equalities.is_empty() || matches!(kind, Kind::Right | Kind::Full))
        {
            return None;
        }
        if let Some(condition) = equalities
            .into_iter()
            .reduce(|all, one| binary(all, BinaryOperator::And, one))
        {
            *constraint = JoinConstraint::On(condition);
        }
        self.tables.push((table, names));
        Some(())
    }

    /// Adds a table to a merged column, and returns the condition of their join.
    fn merge(&mut self, name: &Ident, table: &Ident, kind: Kind) -> Option<Expr> {
        let left = self.value(name)?;
        let (_, tables) = self
            .columns
            .iter_mut()
            .find(|column| normalized(&column.0) == normalized(name))?;
        match kind {
            Kind::Inner | Kind::Left => {}
            Kind::Right => *tables = vec![table.clone()],
            Kind::Full => tables.push(table.clone()),
        }
        Some(binary(
            left,
            BinaryOperator::Eq,
            Expr::CompoundIdentifier(vec![table.clone(), name.clone()]),
        ))
    }

    fn value(&self, name: &Ident) -> Option<Expr> {
        let (_, tables) = self
            .columns
            .iter()
            .find(|column| normalized(&column.0) == normalized(name))?;
        let mut sides = tables
            .iter()
            .map(|table| Expr::CompoundIdentifier(vec![table.clone(), name.clone()]));
        if tables.len() == 1 {
            sides.next()
        } else {
            Some(call_with("coalesce", sides))
        }
    }

    /// Expands `*`, and keeps the name of a merged column.
    fn items(&self, item: &SelectItem) -> Option<Vec<SelectItem>> {
        let named = |name: &Ident| match self.value(name) {
            Some(expr @ Expr::Function(_)) => SelectItem::ExprWithAlias {
                expr,
                alias: name.clone(),
            },
            _ => SelectItem::UnnamedExpr(Expr::Identifier(name.clone())),
        };
        match item {
            SelectItem::UnnamedExpr(Expr::Identifier(name)) => Some(vec![named(name)]),
            SelectItem::Wildcard(options) => options.to_string().is_empty().then(|| {
                let others = self
                    .tables
                    .iter()
                    .map(|(table, left_out)| all_except(table, left_out));
                self.columns
                    .iter()
                    .map(|(name, _)| named(name))
                    .chain(others)
                    .collect()
            }),
            other => Some(vec![other.clone()]),
        }
    }
}

impl VisitorMut for MergedColumns {
    type Break = Infallible;

    fn pre_visit_query(&mut self, _query: &mut Query) -> ControlFlow<Infallible> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _query: &mut Query) -> ControlFlow<Infallible> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        if let Expr::Identifier(name) = expr
            && self.depth == 0
            && let Some(value) = self.value(name)
        {
            *expr = value;
        }
        ControlFlow::Continue(())
    }
}

fn all_except(table: &Ident, columns: &[Ident]) -> SelectItem {
    let mut columns = columns
        .iter()
        .map(|column| Ident::with_quote('"', normalized(column)));
    let opt_except = columns.next().map(|first_element| ExceptSelectItem {
        first_element,
        additional_elements: columns.collect(),
    });
    let table = SelectItemQualifiedWildcardKind::ObjectName(vec![table.clone()].into());
    SelectItem::QualifiedWildcard(
        table,
        WildcardAdditionalOptions {
            opt_except,
            ..Default::default()
        },
    )
}

fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp {
        left: Box::new(left),
        op,
        right: Box::new(right),
    }
}
