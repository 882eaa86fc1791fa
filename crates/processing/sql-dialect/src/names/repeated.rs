//! Aliases for the items of a SELECT list to which DataFusion could give one name, which it refuses.
//! `at, at::date` become `at` and `at_2`, and other expressions are named by their text.

use super::JoinedColumn;
use super::output::item_name;
use super::relations::{Origin, Relation, Relations, starred};
use crate::syntax::{column_names, normalized, standard_sql, string, string_of};
use crate::walk::walk_expressions_mut;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Ident, Query, Select, SelectItem, SetExpr, Statement as Sql, TableFactor,
    UnaryOperator, Value,
};
use std::collections::HashSet;
use std::convert::Infallible;
use std::ops::ControlFlow;

pub(crate) fn rewrite(statement: &mut Statement, joined: &HashSet<JoinedColumn>) {
    if let Some(Sql::Query(query)) = standard_sql(statement) {
        rewrite_query(query, &mut Relations::default(), joined);
    }
}

/// Like [`rewrite`], for a subquery in an expression.
pub(crate) fn rewrite_subquery(query: &mut Query) {
    rewrite_query(query, &mut Relations::default(), &HashSet::new());
}

/// Numbers each alias that an earlier alias or a wildcard has too. The names in `sorted` stay, so
/// that the planner refuses an ambiguous ORDER BY.
pub(super) fn number_aliases(items: &mut [SelectItem], inputs: &[Relation], sorted: &[String]) {
    let parts = |item| inputs.iter().filter_map(move |input| starred(item, input));
    let selected = items.iter().flat_map(parts).flat_map(|part| part.columns);
    let mut taken: HashSet<String> = selected.map(|(name, _)| name).collect();
    let mut written: HashSet<String> = items.iter().filter_map(item_name).collect();
    written.extend(sorted.iter().cloned());
    written.extend(
        inputs
            .iter()
            .flat_map(|it| &it.columns)
            .map(|it| it.0.clone()),
    );
    for item in items {
        if let SelectItem::ExprWithAlias { alias, .. } = item
            && let stem = normalized(alias)
            && !taken.insert(stem.clone())
            && !sorted.contains(&stem)
            && let Some(name) = (2..usize::MAX)
                .map(|number| format!("{stem}_{number}"))
                .find(|name| !written.contains(name) && taken.insert(name.clone()))
        {
            *alias = Ident::with_quote('"', name);
        }
    }
}

fn rewrite_query(query: &mut Query, relations: &mut Relations, joined: &HashSet<JoinedColumn>) {
    let outer = relations.with.len();
    relations.add_with(query);
    for table in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
        rewrite_query(&mut table.query, relations, joined);
    }
    let mut bodies = vec![query.body.as_mut()];
    while let Some(body) = bodies.pop() {
        match body {
            SetExpr::Select(select) => rewrite_select(select, relations, joined),
            SetExpr::Query(query) => rewrite_query(query, relations, joined),
            SetExpr::SetOperation { left, right, .. } => {
                bodies.extend([left.as_mut(), right.as_mut()])
            }
            _ => {}
        }
    }
    relations.with.truncate(outer);
}

fn rewrite_select(select: &mut Select, relations: &mut Relations, joined: &HashSet<JoinedColumn>) {
    let tables = select.from.iter_mut().flat_map(|from| {
        std::iter::once(&mut from.relation)
            .chain(from.joins.iter_mut().map(|join| &mut join.relation))
    });
    for table in tables {
        if let TableFactor::Derived { subquery, .. } = table {
            rewrite_query(subquery, relations, joined);
        }
    }
    let inputs = relations.of_select(select);
    for (index, name) in aliases(select, &inputs, joined) {
        let item = &mut select.projection[index];
        if let SelectItem::UnnamedExpr(expr) = item {
            *item = SelectItem::ExprWithAlias {
                expr: expr.clone(),
                alias: Ident::with_quote('"', name),
            };
        }
    }
}

/// Returns the indexes of the items that need an alias, each with that alias.
fn aliases(
    select: &Select,
    inputs: &[Relation],
    joined: &HashSet<JoinedColumn>,
) -> Vec<(usize, String)> {
    let mut taken = HashSet::new();
    let mut wildcards = Vec::new();
    let mut paths = Vec::new();
    let mut expressions = Vec::new();
    for (index, item) in select.projection.iter().enumerate() {
        match item {
            SelectItem::UnnamedExpr(expr) => match Path::of(expr, inputs) {
                Some(path) => paths.push((index, path)),
                None => expressions.push((index, expr)),
            },
            SelectItem::ExprWithAlias { alias, .. } => taken.extend([normalized(alias)]),
            _ => wildcards.push(item),
        }
    }
    let mut wanted = Vec::new();
    for (at, (index, path)) in paths.iter().enumerate() {
        if taken.contains(&path.name)
            || paths[..at].iter().any(|(_, other)| path.repeats(other))
            || wildcards
                .iter()
                .any(|item| path.is_in(item, inputs, joined))
        {
            wanted.push((*index, path.name.clone()));
        }
    }
    let has_field = paths.iter().any(|(_, path)| path.is_field);
    let outlines = Vec::from_iter(expressions.iter().map(|(_, expr)| Outline::of(expr)));
    for ((index, expr), outline) in expressions.into_iter().zip(&outlines) {
        let alike = outlines.iter().filter(|other| outline.can_repeat(other));
        let is_in_input = !wildcards.is_empty() && has_unnamed(inputs, &select.projection[index]);
        if is_in_input {
            let columns = inputs.iter().flat_map(|input| &input.columns);
            taken.extend(columns.map(|(name, _)| name.clone()));
            // DataFusion's name for a call such as `count(*)` is its text.
            taken.extend(matches!(expr, Expr::Function(_)).then(|| expr.to_string()));
        }
        if alike.count() > 1
            || is_in_input
            || can_have_name_of_input(expr)
            || (has_field && matches!(named_part(expr), Expr::CompoundFieldAccess { .. }))
        {
            wanted.push((index, expr.to_string()));
        }
    }
    taken.extend(paths.into_iter().map(|(_, path)| path.name));
    for (_, name) in &mut wanted {
        let stem = name.clone();
        let mut number = 1;
        while !taken.insert(name.clone()) {
            number += 1;
            *name = format!("{stem}_{number}");
        }
    }
    wanted
}

/// Returns whether an input has an expression without `AS` that PostgreSQL names like `item`.
fn has_unnamed(inputs: &[Relation], item: &SelectItem) -> bool {
    let own = item_name(item);
    let mut columns = inputs.iter().flat_map(|input| &input.columns);
    columns.any(|(name, origin)| matches!(origin, Origin::Unnamed(_)) && own.as_ref() == Some(name))
}

/// An estimate of DataFusion's name for an expression.
struct Outline {
    /// The text without casts, parentheses, tables, windows and subqueries.
    text: String,
    columns: HashSet<String>,
    /// Set if another text can get the same name, as `trim(s)` and `btrim(s)` do.
    has_synonyms: bool,
}

impl Outline {
    fn of(expr: &Expr) -> Self {
        let mut plain = expr.clone();
        let mut has_synonyms = false;
        let ControlFlow::Continue(()) = walk_expressions_mut(&mut plain, |part| {
            has_synonyms |= can_be_spelled_otherwise(part);
            simplify(part);
            ControlFlow::<Infallible>::Continue(())
        });
        Self {
            text: plain.to_string().to_lowercase().replace('"', ""),
            columns: column_names(&plain),
            has_synonyms,
        }
    }

    fn can_repeat(&self, other: &Self) -> bool {
        self.text == other.text || (self.has_synonyms && self.columns == other.columns)
    }
}

fn simplify(part: &mut Expr) {
    match part {
        Expr::Nested(inner)
        | Expr::Cast { expr: inner, .. }
        | Expr::UnaryOp {
            op: UnaryOperator::Plus,
            expr: inner,
        } => {
            *part = std::mem::replace(inner.as_mut(), Expr::value(Value::Null));
        }
        Expr::UnaryOp {
            op: UnaryOperator::Minus,
            expr: inner,
        } => {
            if let Some(Ok(number)) = string_of(inner).map(str::parse::<f64>) {
                *part = string(&(0.0 - number).to_string());
            }
        }
        Expr::CompoundIdentifier(path) => *path = Vec::from_iter(path.pop()),
        Expr::Function(call) => call.over = None,
        Expr::Exists { .. } | Expr::InSubquery { .. } | Expr::Subquery(_) => {
            *part = Expr::value(Value::Null);
        }
        Expr::Value(literal) => {
            let number = literal.to_string().trim_matches('\'').parse::<f64>().ok();
            let number = number.map(|number| number.to_string());
            if let Some(text) = number.or_else(|| literal.value.clone().into_string()) {
                *part = string(&text);
            }
        }
        _ => {}
    }
}

const fn can_be_spelled_otherwise(part: &Expr) -> bool {
    match part {
        Expr::BinaryOp { op, .. } => matches!(op, BinaryOperator::PGExp),
        Expr::Identifier(_)
        | Expr::CompoundIdentifier(_)
        | Expr::Value(_)
        | Expr::Function(_)
        | Expr::Nested(_)
        | Expr::Cast { .. }
        | Expr::UnaryOp { .. }
        | Expr::Case { .. }
        | Expr::IsNull(_)
        | Expr::IsNotNull(_)
        | Expr::Between { .. }
        | Expr::InList { .. } => false,
        _ => true,
    }
}

/// A column, or a field of one.
struct Path {
    table: Option<String>,
    /// The parts after the table, joined by dots.
    name: String,
    is_field: bool,
}

impl Path {
    fn of(expr: &Expr, inputs: &[Relation]) -> Option<Self> {
        let parts = match named_part(expr) {
            Expr::Identifier(name) => vec![normalized(name)],
            Expr::CompoundIdentifier(path) => path.iter().map(normalized).collect(),
            _ => return None,
        };
        let is_table = |name: &String| inputs.iter().any(|input| input.name == *name);
        let table = parts.split_last()?.1.iter().position(is_table);
        let rest = &parts[table.map_or(0, |at| at + 1)..];
        Some(Self {
            table: table.map(|at| parts[at].clone()),
            name: rest.join("."),
            is_field: rest.len() > 1,
        })
    }

    fn repeats(&self, other: &Self) -> bool {
        self.name == other.name
            && (self.table == other.table || self.table.is_none() || other.table.is_none())
    }

    /// Returns whether a wildcard selects this column too.
    fn is_in(
        &self,
        wildcard: &SelectItem,
        inputs: &[Relation],
        joined: &HashSet<JoinedColumn>,
    ) -> bool {
        let mut owners = inputs.iter().filter(|input| match &self.table {
            Some(table) => *table == input.name,
            None if inputs.len() == 1 || matches!(wildcard, SelectItem::Wildcard(_)) => true,
            None => joined.contains(&JoinedColumn {
                table: input.name.clone(),
                column: self.name.clone(),
            }),
        });
        let is_selected = |owner: &Relation| {
            let column = Relation {
                name: owner.name.clone(),
                ..Relation::of(vec![(self.name.clone(), Origin::Declared)])
            };
            starred(wildcard, &column).is_some_and(|part| part.has(&self.name))
        };
        !self.is_field && owners.any(is_selected)
    }
}

/// A subquery has the name of its column, and `row_number() OVER ()` has one name in every query.
fn can_have_name_of_input(expr: &Expr) -> bool {
    match named_part(expr) {
        Expr::Function(call) => call.over.is_some(),
        other => matches!(other, Expr::Subquery(_)),
    }
}

/// Returns the part of an expression after which DataFusion names it.
fn named_part(mut expr: &Expr) -> &Expr {
    while let Expr::Nested(inner)
    | Expr::Cast { expr: inner, .. }
    | Expr::UnaryOp {
        op: UnaryOperator::Plus,
        expr: inner,
    } = expr
    {
        expr = inner;
    }
    expr
}
