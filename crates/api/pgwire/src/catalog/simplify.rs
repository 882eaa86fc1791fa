//! Removes the parts of a catalog query that cannot have rows. Topics have no defaults, triggers,
//! or constraints other than a primary key, and the queries about those use SQL that the
//! engine cannot plan.

use super::syntax::{
    array, boolean, expr_name, first_argument, is_null, item_name, null, sql_type, take,
};
use super::{tables, wanted};
use datafusion::common::Result;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, FunctionArguments, GroupByExpr, Ident, JoinOperator, Query, Select,
    SelectItem, SetExpr, TableFactor, TableWithJoins, Visitor, VisitorMut,
};
use millstream_sql_dialect::walk::{walk, walk_mut};
use millstream_sql_dialect::{Type, call_with, cast, is_aggregate, written_field};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::iter::zip;
use std::ops::ControlFlow;

/// `used` has the schema and the name of each catalog table in the query.
pub(super) fn simplify(query: &mut Query, used: &BTreeSet<(&str, String)>) -> Result<()> {
    let mut types = HashMap::new();
    for (_, table) in used {
        for field in tables::schema(table)?.fields() {
            types.insert(field.name().clone(), Type::of(field));
        }
    }
    // The visitor never stops early.
    let _ = walk_mut(query, &mut Simplifier { types });
    Ok(())
}

struct Simplifier {
    /// The types of the columns of catalog tables and emptied subqueries. A name suffices, because
    /// the catalog's names start with a prefix for their table.
    types: HashMap<String, Type>,
}

impl VisitorMut for Simplifier {
    type Break = ();

    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let names: Option<Vec<String>> = select.projection.iter().map(item_name).collect();
        if let Some(names) = names
            && (select.from.iter().any(is_empty_join) || select.selection.iter().any(rejects_keys))
            && (has_groups(select) || !aggregates(select))
        {
            let mut taken = HashSet::new();
            for (index, (item, mut name)) in zip(&mut select.projection, names).enumerate() {
                if !taken.insert(name.clone()) {
                    name = format!("{name}_{index}");
                }
                *item = self.null_column(item, name);
            }
            (select.from, select.selection) = (Vec::new(), Some(boolean(false)));
            (select.distinct, select.having) = (None, None);
            select.group_by = GroupByExpr::Expressions(Vec::new(), Vec::new());
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        if is_empty(&query.body) {
            query.order_by = None;
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Some(constant) = constant(expr) {
            *expr = constant;
        } else if let Expr::Subquery(query) = expr {
            aggregate_lookup(query);
        }
        ControlFlow::Continue(())
    }
}

impl Simplifier {
    /// Returns a null in the type of an item. An untyped one would be text outside of its subquery.
    fn null_column(&mut self, item: &SelectItem, name: String) -> SelectItem {
        let mut value = null();
        if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item
            && let Some(kind) = self.type_of(expr)
            && let Some(written) = sql_type(&kind.to_string())
        {
            value = cast(value, written);
            self.types.entry(name.clone()).or_insert(kind);
        }
        SelectItem::ExprWithAlias {
            expr: value,
            alias: Ident::with_quote('"', name),
        }
    }

    /// Knows the forms of expressions that tools use in their queries.
    fn type_of(&self, expr: &Expr) -> Option<Type> {
        let first = || self.type_of(first_argument(expr)?);
        match expr {
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => {
                self.types.get(&expr_name(expr)?).cloned()
            }
            Expr::Nested(inner) => self.type_of(inner),
            Expr::Cast { data_type, .. } => {
                Some(Type::of(&written_field("", &data_type.to_string()).ok()?))
            }
            Expr::Function(_) => match expr_name(expr)?.as_str() {
                "count" | "row_number" | "generate_subscripts" => Some(Type::BigInt),
                "min" | "max" | "bool_and" | "bool_or" | "coalesce" => first(),
                "array_agg" => Some(Type::Array(Box::new(first().unwrap_or(Type::Text)))),
                "unnest" => match first()? {
                    Type::Array(element) => Some(*element),
                    _ => None,
                },
                _ => None,
            },
            _ => None,
        }
    }
}

/// Returns whether a condition asks for another constraint than a primary key.
fn rejects_keys(condition: &Expr) -> bool {
    let is_column = |expr: &Expr, name: &str| {
        matches!(expr, Expr::Identifier(_) | Expr::CompoundIdentifier(_))
            && expr_name(expr).is_some_and(|found| found == name)
    };
    let is_other = |kind: &Expr| wanted::constant(kind).is_some_and(|kind| kind != "p");
    let is_foreign = |one: &Expr, other: &Expr| {
        is_column(one, "confrelid") && wanted::constant(other) != Some("0")
    };
    match condition {
        Expr::Nested(inner) => rejects_keys(inner),
        Expr::BinaryOp { left, op, right } => match op {
            BinaryOperator::And => rejects_keys(left) || rejects_keys(right),
            BinaryOperator::Eq => {
                is_column(left, "contype") && is_other(right)
                    || is_foreign(left, right)
                    || is_foreign(right, left)
            }
            _ => false,
        },
        Expr::InList {
            expr,
            list,
            negated: false,
        } => is_column(expr, "contype") && list.iter().all(is_other),
        _ => false,
    }
}

fn aggregates(select: &Select) -> bool {
    let mut finder = AggregateFinder { depth: 0 };
    select.having.is_some() || walk(&select.projection, &mut finder).is_break()
}

/// Wraps the value of a lookup in a catalog table in `max`. The engine runs correlated
/// subqueries only if they aggregate, and the maximum of at most one row is its value.
fn aggregate_lookup(query: &mut Query) {
    let is_catalog = |from: &TableWithJoins| matches!(&from.relation, TableFactor::Table { name, .. } if tables::find(name).is_some());
    if let (SetExpr::Select(select), None, None) =
        (query.body.as_mut(), &query.limit_clause, &query.order_by)
        && select.from.iter().any(is_catalog)
        && !has_groups(select)
        && !aggregates(select)
        && let [SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }] =
            &mut select.projection[..]
    {
        *expr = call_with("max", [take(expr)]);
    }
}

/// Stops at the first aggregate function outside of subqueries.
struct AggregateFinder {
    depth: usize,
}

impl Visitor for AggregateFinder {
    type Break = ();

    fn pre_visit_query(&mut self, _query: &Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _query: &Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
        let name = expr_name(expr).filter(|_| self.depth == 0 && matches!(expr, Expr::Function(_)));
        let found = name.is_some_and(|name| is_aggregate(&name));
        if found {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    }
}

/// Returns the value of an expression over an empty subquery.
fn constant(expr: &Expr) -> Option<Expr> {
    match expr {
        Expr::Subquery(query) => is_empty(&query.body).then(null),
        Expr::Exists { subquery, negated }
        | Expr::InSubquery {
            subquery, negated, ..
        } => is_empty(&subquery.body).then(|| boolean(*negated)),
        Expr::Function(function) if matches!(&function.args, FunctionArguments::Subquery(query) if is_empty(&query.body)) => {
            Some(cast(array([]), sql_type("text[]")?))
        }
        Expr::Case {
            conditions,
            else_result,
            ..
        } => conditions
            .iter()
            .map(|case| &case.result)
            .chain(else_result.as_deref())
            .all(is_null)
            .then(null),
        _ => None,
    }
}

/// Returns whether a SELECT has groups, so that empty input gives no row. ROLLUP and similar
/// clauses do give a row.
fn has_groups(select: &Select) -> bool {
    let has_total =
        |key: &Expr| matches!(key, Expr::Rollup(_) | Expr::Cube(_) | Expr::GroupingSets(_));
    matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if !keys.iter().all(has_total))
}

/// Recognizes a query that the simplifier has emptied, or would have but for its `*`.
fn is_empty(body: &SetExpr) -> bool {
    let is_emptied = |item: &SelectItem| match item {
        SelectItem::ExprWithAlias {
            expr: Expr::Cast { expr, .. },
            ..
        } => is_null(expr),
        SelectItem::ExprWithAlias { expr, .. } => is_null(expr),
        _ => false,
    };
    match body {
        SetExpr::Select(select)
            if select
                .projection
                .iter()
                .any(|item| item_name(item).is_none()) =>
        {
            matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty())
                && select.from.iter().any(is_empty_join)
        }
        SetExpr::Select(select) => {
            select.selection == Some(boolean(false)) && select.projection.iter().all(is_emptied)
        }
        SetExpr::Query(query) => is_empty(&query.body),
        SetExpr::SetOperation { left, right, .. } => is_empty(left) && is_empty(right),
        _ => false,
    }
}

fn is_empty_join(from: &TableWithJoins) -> bool {
    from.joins
        .iter()
        .fold(is_empty_table(&from.relation), |left, join| {
            match join.join_operator {
                JoinOperator::Join(_) | JoinOperator::Inner(_) | JoinOperator::CrossJoin(_) => {
                    left || is_empty_table(&join.relation)
                }
                JoinOperator::Left(_) | JoinOperator::LeftOuter(_) => left,
                _ => left && is_empty_table(&join.relation),
            }
        })
}

fn is_empty_table(table: &TableFactor) -> bool {
    match table {
        TableFactor::Table {
            name, args: None, ..
        } => tables::find(name).is_some_and(|(_, name)| tables::is_empty(&name)),
        TableFactor::Derived { subquery, .. } => is_empty(&subquery.body),
        TableFactor::NestedJoin {
            table_with_joins, ..
        } => is_empty_join(table_with_joins),
        // No table has storage options.
        TableFactor::UNNEST { array_exprs, .. } => array_exprs
            .iter()
            .all(|list| expr_name(list).as_deref() == Some("reloptions")),
        _ => false,
    }
}
