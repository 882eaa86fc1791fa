//! Finds the tables whose columns a catalog query can return, so that only their schemas are
//! loaded. A condition that is not understood here restricts nothing.

use super::quote_ident;
use super::snapshot::{Snapshot, Table};
use super::syntax::{expr_name, first_argument, normalized};
use arrow::array::StringArray;
use arrow::compute::like;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DataType, Expr, JoinConstraint, JoinOperator, Query, Select, TableFactor,
    Value, Visitor,
};
use millstream_sql_dialect::walk::walk;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::ControlFlow;

/// Catalog tables with one row per column, or with the numbers of a key's columns.
const OF_COLUMNS: [&str; 4] = ["pg_attribute", "columns", OF_KEYS[0], OF_KEYS[1]];
const OF_KEYS: [&str; 2] = ["pg_constraint", "pg_index"];

/// Returns the oids of the tables.
pub(super) fn tables(query: &Query, snapshot: &Snapshot) -> BTreeSet<i32> {
    let mut finder = Finder {
        snapshot,
        oids: BTreeSet::new(),
        unexamined: 0,
    };
    let ControlFlow::Continue(()) = walk(query, &mut finder);
    match finder.unexamined {
        0 => finder.oids,
        _ => snapshot.tables.keys().copied().collect(),
    }
}

struct Finder<'a> {
    snapshot: &'a Snapshot,
    oids: BTreeSet<i32>,
    /// Uses of [`OF_COLUMNS`] that are not directly in a `FROM`, such as those in nested joins.
    unexamined: isize,
}

/// A catalog table in a `FROM`.
struct Source<'a> {
    name: String,
    alias: String,
    /// Condition of its inner or left join.
    on: Option<&'a Expr>,
}

impl Visitor for Finder<'_> {
    type Break = Infallible;

    fn pre_visit_table_factor(&mut self, table: &TableFactor) -> ControlFlow<Infallible> {
        if let TableFactor::Table { name, .. } = table
            && let Some((_, name)) = super::tables::find(name)
        {
            self.unexamined += isize::from(OF_COLUMNS.contains(&name.as_str()));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &Select) -> ControlFlow<Infallible> {
        let all = sources(select);
        let filter = select.selection.as_ref();
        for columns in all
            .iter()
            .filter(|one| OF_COLUMNS.contains(&one.name.as_str()))
        {
            self.unexamined -= 1;
            let mut restricted = vec![columns];
            restricted.extend(all.iter().filter(|class| {
                let mut conditions = [filter, columns.on, class.on].into_iter().flatten();
                conditions.any(|condition| joins(condition, columns, class))
            }));
            let snapshot = self.snapshot;
            let needs_key = OF_KEYS.contains(&columns.name.as_str());
            let wanted = snapshot.tables.values().filter(|table| {
                !(needs_key && table.indexes().next().is_none())
                    && restricted.iter().all(|source| {
                        filter.is_none_or(|filter| source.may_pass(filter, table, snapshot))
                    })
            });
            self.oids.extend(wanted.map(|table| table.oid));
        }
        ControlFlow::Continue(())
    }
}

impl Source<'_> {
    /// Returns false only if a condition rejects all of this source's rows about `table`, and also
    /// the nulls that an outer join puts in their place.
    fn may_pass(&self, condition: &Expr, table: &Table, snapshot: &Snapshot) -> bool {
        let passes = |part: &Expr| self.may_pass(part, table, snapshot);
        let name = &table.relation.name;
        let equals = |column: &Expr, value: &Expr| {
            if self.is_oid(column) {
                let text = constant(argument(value, "to_regclass").unwrap_or(value));
                let found = text.and_then(|text| snapshot.table(text));
                found.is_none_or(|found| found.oid == table.oid)
            } else if argument(column, "quote_ident").is_some_and(|inner| self.is_name(inner)) {
                // Grafana compares with a name, or with a part of `parse_ident(name)`.
                let whole = match value {
                    Expr::CompoundFieldAccess { root, .. } => argument(root, "parse_ident"),
                    _ => Some(value),
                };
                let part = quote_ident(name).to_lowercase();
                whole
                    .and_then(constant)
                    .is_none_or(|text| text.to_lowercase().contains(&part))
            } else {
                !self.is_name(column) || constant(value).is_none_or(|text| text == name)
            }
        };
        match condition {
            Expr::Nested(inner) => passes(inner),
            Expr::BinaryOp { left, op, right } => match op {
                BinaryOperator::And => passes(left) && passes(right),
                BinaryOperator::Or => passes(left) || passes(right),
                BinaryOperator::Eq => equals(left, right) && equals(right, left),
                _ => true,
            },
            Expr::InList {
                expr,
                list,
                negated: false,
            } => list.iter().any(|value| equals(expr, value)),
            Expr::AnyOp {
                left,
                compare_op: BinaryOperator::Eq,
                right,
                ..
            } => elements(right).is_none_or(|list| list.iter().any(|value| equals(left, value))),
            Expr::Case {
                conditions,
                else_result,
                ..
            } => {
                conditions.iter().any(|case| passes(&case.result))
                    || else_result.as_deref().is_some_and(passes)
            }
            Expr::Like {
                negated: false,
                any: false,
                expr,
                pattern,
                ..
            } if self.is_name(expr) => constant(pattern)
                .and_then(|pattern| {
                    like(
                        &StringArray::new_scalar(name),
                        &StringArray::new_scalar(pattern),
                    )
                    .ok()
                })
                .is_none_or(|matches| matches.value(0)),
            _ => true,
        }
    }

    fn is_name(&self, expr: &Expr) -> bool {
        self.is(expr, ("pg_class", "relname")) || self.is(expr, ("columns", "table_name"))
    }

    fn is_oid(&self, expr: &Expr) -> bool {
        let columns = [
            ("pg_class", "oid"),
            ("pg_attribute", "attrelid"),
            ("pg_constraint", "conrelid"),
            ("pg_index", "indrelid"),
        ];
        columns.into_iter().any(|column| self.is(expr, column))
    }

    fn is(&self, expr: &Expr, (table, column): (&str, &str)) -> bool {
        self.name == table
            && match expr {
                Expr::Identifier(name) => normalized(name) == column,
                Expr::CompoundIdentifier(path) => {
                    let path = path.iter().rev().take(2).map(normalized);
                    path.eq([column, self.alias.as_str()])
                }
                _ => false,
            }
    }
}

fn sources(select: &Select) -> Vec<Source<'_>> {
    use JoinOperator::{Inner, Join, Left, LeftOuter};
    let mut all = Vec::new();
    for from in &select.from {
        let joined = from.joins.iter().map(|join| match &join.join_operator {
            Join(JoinConstraint::On(on))
            | Inner(JoinConstraint::On(on))
            | Left(JoinConstraint::On(on))
            | LeftOuter(JoinConstraint::On(on)) => (&join.relation, Some(on)),
            _ => (&join.relation, None),
        });
        for (table, on) in joined.chain([(&from.relation, None)]) {
            if let TableFactor::Table { name, alias, .. } = table
                && let Some((_, name)) = super::tables::find(name)
                && alias.as_ref().is_none_or(|alias| alias.columns.is_empty())
            {
                let alias = alias
                    .as_ref()
                    .map_or_else(|| name.clone(), |alias| normalized(&alias.name));
                all.push(Source { name, alias, on });
            }
        }
    }
    all
}

/// Returns whether a condition requires that the rows of two sources are about the same table.
fn joins(condition: &Expr, one: &Source<'_>, other: &Source<'_>) -> bool {
    match condition {
        Expr::Nested(inner) => joins(inner, one, other),
        Expr::BinaryOp { left, op, right } => match op {
            BinaryOperator::And => joins(left, one, other) || joins(right, one, other),
            BinaryOperator::Eq => {
                (one.is_oid(left) && other.is_oid(right))
                    || (one.is_oid(right) && other.is_oid(left))
            }
            _ => false,
        },
        _ => false,
    }
}

/// Returns the text of a literal or a parameter.
pub(super) fn constant(expr: &Expr) -> Option<&str> {
    use DataType::{BigInt, Integer, Text, Varchar};
    match expr {
        Expr::Nested(expr)
        | Expr::Cast {
            expr,
            data_type: Text | Varchar(None) | Integer(_) | BigInt(_),
            ..
        } => constant(expr),
        Expr::Value(literal) => match &literal.value {
            Value::SingleQuotedString(text)
            | Value::EscapedStringLiteral(text)
            | Value::Number(text, _) => Some(text),
            _ => None,
        },
        _ => None,
    }
}

/// Returns the elements of an array that is written out or is a parameter.
fn elements(list: &Expr) -> Option<&[Expr]> {
    match list {
        Expr::Array(array) => Some(&array.elem),
        Expr::Nested(inner) | Expr::Cast { expr: inner, .. } => elements(inner),
        _ => None,
    }
}

/// Returns the first argument of a call of `function`.
fn argument<'a>(expr: &'a Expr, function: &str) -> Option<&'a Expr> {
    if let Expr::Nested(inner) = expr {
        return argument(inner, function);
    }
    let first = first_argument(expr)?;
    (expr_name(expr)? == function).then_some(first)
}
