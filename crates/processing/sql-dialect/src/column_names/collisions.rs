//! Finds the expressions to which DataFusion would give equal names.

use super::{label, uncast};
use crate::names::relations::last_name;
use crate::syntax::{for_each, normalized, string};
use datafusion::execution::SessionState;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Distinct, Expr, GroupByExpr, Ident, Query, Select, SelectItem, SetExpr,
    TableFactor, Value, Visit, VisitMut, Visitor, VisitorMut,
};
use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::ops::ControlFlow;

pub(super) struct Collisions<'a> {
    /// Set if two items of a SELECT list have one name.
    pub(super) in_columns: bool,
    /// Set if different keys, aggregates or window functions of a SELECT have one name.
    pub(super) in_groups: bool,
    state: &'a SessionState,
    /// Names of tables, which tell `table.column` from `column.field`.
    tables: HashSet<String>,
    /// For each enclosing query, the keys, aggregates and window functions of each of its SELECTs.
    computed: Vec<Vec<Vec<Expr>>>,
}

impl<'a> Collisions<'a> {
    pub(super) fn of(query: &Query, state: &'a SessionState) -> Self {
        let mut found = Self {
            in_columns: false,
            in_groups: false,
            state,
            tables: HashSet::new(),
            computed: Vec::new(),
        };
        let ControlFlow::Continue(()) = Visit::visit(query, &mut found);
        found
    }

    /// Returns whether two expressions have one name. With `must_differ`, equal ones do not count.
    fn collide(&self, exprs: Vec<Expr>, must_differ: bool) -> bool {
        let mut earlier: HashMap<String, Vec<Omitted<'_>>> = HashMap::new();
        exprs.into_iter().any(|mut expr| {
            let mut own = Omitted {
                tables: &self.tables,
                qualifiers: Vec::new(),
                labels: Vec::new(),
            };
            let ControlFlow::Continue(()) = VisitMut::visit(&mut expr, &mut own);
            let others = earlier.entry(expr.to_string()).or_default();
            let collides = others.iter().any(|other| {
                let mut pairs = own.qualifiers.iter().zip(&other.qualifiers);
                pairs.all(|(a, b)| a.is_none() || b.is_none() || a == b)
                    && !(must_differ && own.labels == other.labels)
            });
            others.push(own);
            collides
        })
    }

    /// In the later parts of a set operation, only plain columns keep their own names.
    fn repeats_column(&self, body: &SetExpr, is_first: bool) -> bool {
        match body {
            SetExpr::Select(select) if select.projection.len() > 1 => {
                let items = select.projection.iter().filter_map(|item| match item {
                    SelectItem::UnnamedExpr(
                        expr @ (Expr::Identifier(_) | Expr::CompoundIdentifier(_)),
                    ) => Some(expr.clone()),
                    SelectItem::UnnamedExpr(expr) if is_first => Some(expr.clone()),
                    _ => None,
                });
                self.collide(items.collect(), false)
            }
            SetExpr::SetOperation { left, right, .. } => {
                self.repeats_column(left, is_first) || self.repeats_column(right, false)
            }
            _ => false,
        }
    }
}

impl Visitor for Collisions<'_> {
    type Break = Infallible;

    fn pre_visit_query(&mut self, _query: &Query) -> ControlFlow<Infallible> {
        self.computed.push(Vec::new());
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &Query) -> ControlFlow<Infallible> {
        self.in_columns |= self.repeats_column(&query.body, true);
        for exprs in self.computed.pop().unwrap_or_default() {
            self.in_groups |= self.collide(exprs, true);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<Infallible> {
        let keys =
            |keys: &[Expr]| Vec::from_iter(keys.iter().flat_map(|key| key_values(key, select)));
        if let Some(lists) = self.computed.last_mut() {
            if let Some(Distinct::On(on)) = &select.distinct {
                lists.push(keys(on));
            }
            lists.push(match &select.group_by {
                GroupByExpr::Expressions(groups, _) => keys(groups),
                GroupByExpr::All(_) => select.projection.iter().filter_map(value).collect(),
            });
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<Infallible> {
        self.tables.extend(match table {
            TableFactor::Table {
                alias: Some(alias), ..
            }
            | TableFactor::Derived {
                alias: Some(alias), ..
            } => Some(normalized(&alias.name)),
            TableFactor::Table { name, .. } => last_name(name),
            _ => None,
        });
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<Infallible> {
        if let Expr::Function(call) = expr
            && let Some(name) = last_name(&call.name)
            && (call.over.is_some() || self.state.aggregate_functions().contains_key(&name))
            && let Some(list) = self.computed.last_mut().and_then(|lists| lists.last_mut())
        {
            list.push(expr.clone());
        }
        ControlFlow::Continue(())
    }
}

/// Returns the expressions behind a key, which can be a position, an alias or a grouping set.
fn key_values(key: &Expr, select: &Select) -> Vec<Expr> {
    let items = &select.projection;
    let item = match key {
        Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets) => {
            return sets
                .iter()
                .flatten()
                .flat_map(|key| key_values(key, select))
                .collect();
        }
        Expr::Value(number) => number
            .to_string()
            .parse::<usize>()
            .ok()
            .and_then(|position| items.get(position.checked_sub(1)?)),
        Expr::Identifier(name) => items
            .iter()
            .find(|item| super::alias(item) == Some(normalized(name))),
        _ => None,
    };
    vec![item.and_then(value).unwrap_or_else(|| key.clone())]
}

fn value(item: &SelectItem) -> Option<Expr> {
    match item {
        SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } => {
            Some(expr.clone())
        }
        _ => None,
    }
}

/// As a visitor, it removes from an expression all that need not show in its name.
struct Omitted<'a> {
    tables: &'a HashSet<String>,
    /// The table of each column; `None` fits any table.
    qualifiers: Vec<Option<String>>,
    /// Each label, with the number of columns before it.
    labels: Vec<(usize, String)>,
}

impl VisitorMut for Omitted<'_> {
    type Break = Infallible;

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        let columns = self.qualifiers.len();
        self.labels
            .extend(label(expr).map(|label| (columns, label)));
        match expr {
            Expr::Exists { negated, .. } => *expr = string(&format!("EXISTS {negated}")),
            Expr::InSubquery { negated, .. } => *expr = string(&format!("IN {negated}")),
            Expr::Subquery(query) => {
                if let Some(name) = subquery_name(query) {
                    *expr = Expr::Nested(Box::new(name));
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        use BinaryOperator as B;
        let folded = |name: &Ident| Ident::with_quote('"', normalized(name));
        match expr {
            Expr::Nested(inner) | Expr::Cast { expr: inner, .. } => {
                *expr = std::mem::replace(inner.as_mut(), Expr::value(Value::Null));
            }
            Expr::Identifier(name) => {
                *name = folded(name);
                self.qualifiers.push(None);
            }
            Expr::CompoundIdentifier(path) => {
                let table = path
                    .first()
                    .map(normalized)
                    .filter(|name| self.tables.contains(name));
                *path = path
                    .iter()
                    .skip(usize::from(table.is_some()))
                    .map(folded)
                    .collect();
                self.qualifiers.push(table);
            }
            Expr::BinaryOp {
                op: B::Arrow | B::LongArrow,
                ..
            } => {
                if let Some(table) = self.qualifiers.last_mut() {
                    *table = None;
                }
            }
            Expr::Function(call) => {
                call.name = vec![Ident::new(last_name(&call.name).unwrap_or_default())].into()
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

/// A scalar subquery has the name of its column, which includes the table only inside an expression.
fn subquery_name(query: &Query) -> Option<Expr> {
    let mut body = query.body.as_ref();
    while let SetExpr::SetOperation { left, .. } = body {
        body = left;
    }
    let select = body.as_select()?;
    let item = select.projection.first()?;
    let mut expr = match item {
        SelectItem::UnnamedExpr(expr)
            if !matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_)) =>
        {
            uncast(expr).clone()
        }
        _ => return Some(string(&format!("column {}", crate::item_name(item)?))),
    };
    if let [from] = &select.from[..]
        && from.joins.is_empty()
        && let TableFactor::Table { name, alias, .. } = &from.relation
    {
        let table = alias
            .as_ref()
            .map(|alias| &alias.name)
            .or(name.0.last()?.as_ident())?;
        for_each(&mut expr, |part| {
            if let Expr::Identifier(column) = part {
                *part = Expr::CompoundIdentifier(vec![table.clone(), column.clone()]);
            }
        });
    }
    Some(expr)
}
