//! The syntax of SQL that a release before 0.4 has stored.
//!
//! The planners of those releases are gone. Their SQL runs only if it is known to give the old
//! answer, and is refused otherwise. This pass handles what only the text shows, and
//! `bind/earlier.rs` what depends on types.

use crate::syntax::calls::cast;
use crate::syntax::{standard_sql, string};
use crate::walk::{walk_expressions_mut, walk_mut};
use crate::{Error, Semantics};
use datafusion::execution::SessionState;
use datafusion::sql::parser::Statement;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, DataType, Expr, JoinConstraint, JoinOperator, Query, Select,
    SelectItem, Value, VisitorMut,
};
use millstream_upgrade::Meaning;
use std::ops::ControlFlow::{self, Break, Continue};

/// Most digits of a literal that was exact.
const DIGITS_MAX: usize = 38;

/// Returns the error for a part of a statement whose old answer we cannot give.
pub fn may_differ(what: &str, meaning: Meaning) -> Error {
    let release = meaning.earlier_release().unwrap_or_default();
    let reason = format!(
        "{what} can have another answer than in {release}, which stored this SQL; \
         check the query against the changes in docs/operating/upgrade.md, and store a changed one with OR REPLACE"
    );
    Error::Invalid { reason }
}

/// Writes the old meaning of literals and quotients as casts, and refuses other changed syntax. A
/// second call changes nothing.
pub(crate) fn rewrite(state: &SessionState, statement: &mut Statement) -> Result<(), Error> {
    let meaning = Semantics::meaning_in(state);
    let Some(sql) = standard_sql(statement).filter(|_| meaning < Meaning::FIRST) else {
        return Ok(());
    };
    let refused = walk_mut(sql, &mut Clauses(meaning)).break_value();
    let refused = refused.or_else(|| {
        walk_expressions_mut(sql, |expr| rewrite_expression(expr, meaning)).break_value()
    });
    refused.map_or(Ok(()), |what| Err(may_differ(what, meaning)))
}

fn rewrite_expression(expr: &mut Expr, meaning: Meaning) -> ControlFlow<&'static str> {
    match expr {
        Expr::Value(literal) => {
            let Value::Number(text, _) = &literal.value else {
                return Continue(());
            };
            let digits = text.bytes().filter(u8::is_ascii_digit).count();
            if meaning == Meaning::OF_FLOAT_LITERALS && text.contains('.') {
                return Break("a number with a point");
            } else if text.contains(['e', 'E']) || digits > DIGITS_MAX {
                *expr = cast(string(text), DataType::DoublePrecision);
            }
        }
        // A field of a time was an integer, but not in a quotient of the same expression.
        Expr::BinaryOp {
            left,
            op: BinaryOperator::Divide,
            right,
        } => {
            if is_field(left) {
                **left = cast(Expr::clone(left), DataType::DoublePrecision);
            } else if has_field(left) || has_field(right) {
                return Break("a quotient with extract");
            }
        }
        Expr::Cast {
            kind: CastKind::TryCast | CastKind::SafeCast,
            ..
        } => return Break("try_cast"),
        _ => {}
    }
    Continue(())
}

fn is_field(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) => is_field(inner),
        Expr::Function(call) => call.name.to_string().eq_ignore_ascii_case("date_part"),
        other => matches!(other, Expr::Extract { .. }),
    }
}

fn has_field(expr: &Expr) -> bool {
    let mut operands = vec![expr];
    while let Some(operand) = operands.pop() {
        match operand {
            Expr::Nested(inner) => operands.push(inner),
            Expr::BinaryOp { left, right, .. } => operands.extend([&**left, &**right]),
            other if is_field(other) => return true,
            _ => {}
        }
    }
    false
}

struct Clauses(Meaning);

impl VisitorMut for Clauses {
    type Break = &'static str;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Self::Break> {
        match &query.with {
            Some(with) if with.recursive => Break("WITH RECURSIVE"),
            _ => Continue(()),
        }
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Self::Break> {
        use JoinOperator::{FullOuter, Inner, Join, Left, LeftOuter, Right, RightOuter};
        let mut items = select.projection.iter();
        let has_wildcard = items.any(|item| matches!(item, SelectItem::Wildcard(_)));
        let joins = select.from.iter().flat_map(|from| &from.joins);
        for join in joins.filter(|_| self.0 < Meaning::OF_0_3) {
            let (Join(on) | Inner(on) | Left(on) | LeftOuter(on) | Right(on) | RightOuter(on)
            | FullOuter(on)) = &join.join_operator
            else {
                continue;
            };
            match on {
                JoinConstraint::Natural => return Break("NATURAL JOIN"),
                JoinConstraint::Using(_) if has_wildcard => return Break("* with USING"),
                _ => {}
            }
        }
        Continue(())
    }
}
