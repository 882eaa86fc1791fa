//! Comparisons of rows, such as `(a, b) < (1, 2)`, become comparisons of their fields. DataFusion
//! compares structs, in which null is an ordinary value.

use super::plain_arguments;
use crate::Error;
use crate::grammar::Postgres;
use crate::names::repeated;
use crate::sharing::named::{DEFINITION, REPETITION};
use crate::statement::unsupported;
use crate::walk::walk_expressions;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator as Op, Expr, Ident, Query, SetExpr, TableFactor, UnaryOperator, Value, Visit,
};
use datafusion::sql::sqlparser::parser::Parser;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::ControlFlow;

/// Limits for a row whose fields are repeated in the result.
const REPEATED_BYTES_MAX: usize = 500;
const REPEATED_FIELDS_MAX: usize = 16;

pub(super) fn rewrite(expr: &Expr, is_sharing: bool) -> Result<Option<Expr>, Error> {
    Ok(match expr {
        Expr::IsNull(row) => test_fields(row, Expr::IsNull),
        Expr::IsNotNull(row) => test_fields(row, Expr::IsNotNull),
        Expr::BinaryOp {
            left,
            op: Op::Eq,
            right,
        } => equal(left, right),
        Expr::BinaryOp {
            left,
            op: Op::NotEq,
            right,
        } => equal(left, right).map(not),
        Expr::BinaryOp {
            left,
            op: op @ (Op::Lt | Op::LtEq | Op::Gt | Op::GtEq),
            right,
        } => {
            let Some(pairs) = pairs(left, right) else {
                return Ok(None);
            };
            check_repeatable(left)?;
            check_repeatable(right)?;
            compare_ordered(pairs, op)
        }
        Expr::InList {
            expr: row,
            list,
            negated,
        } if fields(row).is_some() => {
            check_repeatable(row)?;
            let tests: Option<Vec<Expr>> = list.iter().map(|other| equal(row, other)).collect();
            let found = tests.and_then(|tests| combine(tests, &Op::Or));
            if *negated { found.map(not) } else { found }
        }
        Expr::InSubquery { negated, .. } => {
            membership(expr, is_sharing).map(|[found, is_unknown]| {
                let null = binary(is_unknown, &Op::And, Expr::value(Value::Null));
                let found = binary(found, &Op::Or, null);
                if *negated { not(found) } else { found }
            })
        }
        _ => None,
    })
}

/// Rewrites `(a, b) IN (SELECT ...)` in a condition, for which null and false have the same effect.
pub(super) fn rewrite_condition(condition: &mut Expr, is_sharing: bool) {
    let mut parts = vec![condition];
    while let Some(part) = parts.pop() {
        // Such a row waits for the check of its expanded length.
        let waits = is_sharing && matches!(part, Expr::InSubquery { expr, .. } if has_test(expr));
        if !waits && let Some([found, is_unknown]) = membership(part, is_sharing) {
            *part = nested(match part {
                Expr::InSubquery { negated: false, .. } => found,
                _ => binary(not(found), &Op::And, not(is_unknown)),
            });
            continue;
        }
        match part {
            Expr::Nested(inner) => parts.push(inner),
            Expr::BinaryOp {
                left,
                op: Op::And | Op::Or,
                right,
            } => parts.extend([left.as_mut(), right.as_mut()]),
            _ => {}
        }
    }
}

/// For `(a, b) IN (SELECT ...)`, returns whether a row is equal, and whether a comparison is null.
/// Only the first test is a join by keys, so the second one compares only the rows with a null.
fn membership(test: &Expr, is_sharing: bool) -> Option<[Expr; 2]> {
    let Expr::InSubquery { expr, subquery, .. } = test else {
        return None;
    };
    let own = fields(expr).filter(|all| all.len() > 1)?;
    let names = Vec::from_iter((1..=own.len()).map(|at| format!("__field_{at}")));
    let columns = Vec::from_iter(names.iter().map(|it| Expr::Identifier(Ident::new(it))));
    let other = Expr::Tuple(columns);
    let mut rows = subquery.clone();
    repeated::rewrite_subquery(&mut rows);
    // A subquery with another one inside it is written once, so that the copies do not multiply.
    let is_nested = is_sharing && has_test(&rows);
    let key = is_nested.then(|| BuildHasherDefault::<DefaultHasher>::new().hash_one(&rows));
    let select = |item: &str, condition: Expr, prefix: &str| -> Option<Box<Query>> {
        let alias = key.map_or("__rows".to_owned(), |key| format!("{prefix}{key}"));
        let text = format!(
            "SELECT {item} FROM (SELECT 1) AS {alias}({})",
            names.join(", ")
        );
        let mut parser = Parser::new(&Postgres).try_with_sql(&text).ok()?;
        let mut query = parser.parse_query().ok()?;
        if let SetExpr::Select(select) = query.body.as_mut()
            && let TableFactor::Derived { subquery, .. } = &mut select.from[0].relation
        {
            if !is_nested || prefix == DEFINITION {
                subquery.clone_from(&rows);
            }
            select.selection = Some(condition);
        }
        Some(query)
    };
    let exists = |subquery| Expr::Exists {
        subquery,
        negated: false,
    };
    let is_equal = equal(&other, expr)?;
    let is_unknown = Expr::IsNull(Box::new(nested(is_equal.clone())));
    let with_null = |row: &Expr| {
        let has_null = not(test_fields(row, Expr::IsNotNull)?);
        Some(binary(has_null, &Op::And, is_unknown.clone()))
    };
    // Unlike EXISTS, a count leaves out the outer rows without a null before it compares.
    let in_own = Expr::Subquery(select("count(*) > 0", with_null(expr)?, REPETITION)?);
    let in_other = exists(select("1", with_null(&other)?, REPETITION)?);
    Some([
        exists(select("1", is_equal, DEFINITION)?),
        binary(in_other, &Op::Or, in_own),
    ])
}

fn has_test(tree: &impl Visit) -> bool {
    let found = walk_expressions(tree, |part| match part {
        Expr::InSubquery { .. } | Expr::Exists { .. } => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}

pub(super) fn fields(row: &Expr) -> Option<Vec<&Expr>> {
    match row {
        Expr::Tuple(fields) => Some(fields.iter().collect()),
        Expr::Nested(inner) => fields(inner),
        Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case("row") => {
            plain_arguments(call)
        }
        _ => None,
    }
}

fn pairs<'a>(left: &'a Expr, right: &'a Expr) -> Option<Vec<(&'a Expr, &'a Expr)>> {
    let left = fields(left)?;
    let right = fields(right)?;
    (left.len() == right.len()).then(|| left.into_iter().zip(right).collect())
}

fn check_repeatable(row: &Expr) -> Result<(), Error> {
    if fields(row).is_some_and(|all| all.len() > REPEATED_FIELDS_MAX)
        || row.to_string().len() > REPEATED_BYTES_MAX
    {
        return Err(unsupported(
            "comparing such a long row",
            "compare its fields one by one",
        ));
    }
    Ok(())
}

fn test_fields(row: &Expr, test: fn(Box<Expr>) -> Expr) -> Option<Expr> {
    combine(
        fields(row)?
            .into_iter()
            .map(|field| test(Box::new(nested(field.clone()))))
            .collect(),
        &Op::And,
    )
}

fn equal(left: &Expr, right: &Expr) -> Option<Expr> {
    let tests = pairs(left, right)?
        .into_iter()
        .map(|(left, right)| binary(left.clone(), &Op::Eq, right.clone()));
    combine(tests.collect(), &Op::And)
}

/// The first pair that is not equal decides.
fn compare_ordered(mut pairs: Vec<(&Expr, &Expr)>, op: &Op) -> Option<Expr> {
    let strict = if matches!(op, Op::Lt | Op::LtEq) {
        Op::Lt
    } else {
        Op::Gt
    };
    let test = |(left, right): (&Expr, &Expr), op: &Op| binary(left.clone(), op, right.clone());
    let last = test(pairs.pop()?, op);
    Some(pairs.into_iter().rfold(last, |rest, pair| {
        binary(
            test(pair, &strict),
            &Op::Or,
            binary(test(pair, &Op::Eq), &Op::And, rest),
        )
    }))
}

/// Joins conditions as a balanced tree, so that a long list does not nest deeply.
fn combine(mut tests: Vec<Expr>, op: &Op) -> Option<Expr> {
    if tests.len() < 2 {
        return tests.pop();
    }
    let second = tests.split_off(tests.len() / 2);
    Some(binary(combine(tests, op)?, op, combine(second, op)?))
}

fn binary(left: Expr, op: &Op, right: Expr) -> Expr {
    Expr::BinaryOp {
        left: Box::new(nested(left)),
        op: op.clone(),
        right: Box::new(nested(right)),
    }
}

fn not(test: Expr) -> Expr {
    Expr::UnaryOp {
        op: UnaryOperator::Not,
        expr: Box::new(nested(test)),
    }
}

fn nested(expr: Expr) -> Expr {
    Expr::Nested(Box::new(expr))
}
