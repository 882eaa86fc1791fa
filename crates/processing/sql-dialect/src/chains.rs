//! Long chains of operators in the syntax tree, such as `id = 1 OR id = 2 OR …`.
//!
//! The parser nests a *chain* to the left: each *link*, an operator with its right operand, is one
//! level. Every walk then takes stack for each link, and DataFusion names each level after all below
//! it. [`limit`] runs before the first walk, and [`flatten`] before DataFusion's planner.

use crate::Error;
use crate::limits::CHAIN_LINKS_MAX;
use crate::set_returning::call_with;
use crate::stubs::CHAIN;
use crate::syntax::{string, string_of};
use crate::walk::{walk_expressions_mut, walk_mut};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator as Op, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Query, SetExpr,
    SetOperator, SetQuantifier, Statement, Value, Values, VisitorMut,
};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::ops::ControlFlow;

/// A chain with more links is *long*. Shorter ones keep their form, for the optimizer's rules.
pub(crate) const SHORT_LINKS_MAX: usize = 32;

/// Balances long chains of AND, OR and UNION, and refuses others that are too long.
pub(crate) fn limit(statement: &mut Statement) -> Result<(), Error> {
    let error = walk_mut(statement, &mut Limiter { depth: 0 }).break_value();
    error.map_or(Ok(()), Err)
}

/// Makes calls of [`CHAIN`] from the links of long chains.
///
/// The planner finds a key of `GROUP BY` only as a whole expression, and that key can be the start
/// of a chain. So the first links stay operators, and a call ends wherever any chain of the statement does.
pub(crate) fn flatten(statement: &mut Statement) {
    let mut ends = Ends(BTreeSet::new());
    let ControlFlow::Continue(()) = walk_mut(statement, &mut ends);
    let _ = walk_expressions_mut(statement, |expr| {
        if let Expr::Function(call) = expr
            && call.name.to_string() == CHAIN
            && let FunctionArguments::List(list) = &mut call.args
        {
            let args = list.args.drain(..).filter_map(|arg| match arg {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(arg)) => Some(arg),
                _ => None,
            });
            *expr = ends.divide(args);
        }
        ControlFlow::<()>::Continue(())
    });
}

/// Joins items in their order, as a tree of the least depth.
pub(crate) fn balanced<T>(mut items: Vec<T>, join: &impl Fn(T, T) -> T) -> Option<T> {
    if items.len() < 2 {
        return items.pop();
    }
    let second = items.split_off(items.len() / 2);
    Some(join(balanced(items, join)?, balanced(second, join)?))
}

struct Limiter {
    depth: usize,
}

impl VisitorMut for Limiter {
    type Break = Error;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Error> {
        // The last operation stays, because it can be that of a recursive query.
        let mut body = query.body.as_mut();
        while let SetExpr::SetOperation {
            left,
            op,
            set_quantifier,
            ..
        } = body
        {
            if *op == SetOperator::Union {
                let is_distinct = matches!(
                    set_quantifier,
                    SetQuantifier::None | SetQuantifier::Distinct
                );
                if balance_unions(left, is_distinct) {
                    break;
                }
            }
            body = left;
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Error> {
        if let Expr::BinaryOp { op, .. } = expr
            && matches!(op, Op::And | Op::Or)
            && let op = op.clone()
            && left_side(expr).take_while(|it| has(it, &op)).count() > SHORT_LINKS_MAX
        {
            let mut operands = Vec::new();
            while has(expr, &op) {
                operands.extend(pop_link(expr).map(|link| link.1));
            }
            operands.push(take(expr));
            operands.reverse();
            let join = |left, right| binary(left, op.clone(), right);
            *expr = balanced(operands, &join).unwrap_or_else(null);
        }
        // A count at every level would be quadratic.
        if self.depth.is_multiple_of(SHORT_LINKS_MAX)
            && let value = self.depth + left_side(expr).count() - 1
            && value > CHAIN_LINKS_MAX
        {
            let what = "a chain of operators with a length of";
            let limit = CHAIN_LINKS_MAX;
            return ControlFlow::Break(Error::TooComplex { what, value, limit });
        }
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, _expr: &mut Expr) -> ControlFlow<Error> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }
}

/// Makes one call of each long chain, and collects the numbers of their links.
struct Ends(BTreeSet<usize>);

impl VisitorMut for Ends {
    type Break = Infallible;

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<Infallible> {
        if length(expr) > SHORT_LINKS_MAX {
            let mut args = Vec::new();
            while let Some((op, right)) = pop_link(expr) {
                args.extend([right, string(&op.to_string())]);
            }
            self.0.insert(args.len() / 2);
            args.push(take(expr));
            *expr = call_with(CHAIN, args.into_iter().rev());
        }
        ControlFlow::Continue(())
    }
}

impl Ends {
    fn divide(&self, args: impl Iterator<Item = Expr>) -> Expr {
        let mut args = args.peekable();
        let mut start = args.next().unwrap_or_else(null);
        let mut rest = Vec::new();
        let mut count = 0;
        while let Some((symbol, right)) = args.next().zip(args.next()) {
            count += 1;
            if count <= SHORT_LINKS_MAX {
                let symbol = string_of(&symbol).unwrap_or_default();
                start = binary(start, Op::Custom(symbol.to_owned()), right);
                continue;
            }
            rest.extend([symbol, right]);
            if self.0.contains(&count) || args.peek().is_none() {
                start = call_with(CHAIN, [start].into_iter().chain(rest.drain(..)));
            }
        }
        start
    }
}

/// Balances the start of a long chain of unions, and returns whether it is one. With `is_distinct`,
/// the union after it removes all repeated rows.
fn balance_unions(start: &mut SetExpr, is_distinct: bool) -> bool {
    let joins = |part: &SetExpr| {
        matches!(part, SetExpr::SetOperation { op: SetOperator::Union, set_quantifier: kind, .. }
            if *kind == SetQuantifier::All || (is_distinct && matches!(kind, SetQuantifier::None | SetQuantifier::Distinct)))
    };
    let parts = std::iter::successors(Some(&*start), |part| match part {
        SetExpr::SetOperation { left, .. } if joins(part) => Some(left.as_ref()),
        _ => None,
    });
    if parts.count() <= SHORT_LINKS_MAX {
        return false;
    }
    let empty = || {
        SetExpr::Values(Values {
            explicit_row: false,
            value_keyword: false,
            rows: Vec::new(),
        })
    };
    let mut parts = Vec::new();
    while joins(start)
        && let SetExpr::SetOperation { left, right, .. } = std::mem::replace(start, empty())
    {
        parts.push(*right);
        *start = *left;
    }
    parts.push(std::mem::replace(start, empty()));
    parts.reverse();
    let union = |left, right| SetExpr::SetOperation {
        left: Box::new(left),
        op: SetOperator::Union,
        set_quantifier: SetQuantifier::All,
        right: Box::new(right),
    };
    *start = balanced(parts, &union).unwrap_or_else(empty);
    true
}

/// Returns an expression, its left operand, the left operand of that, and so on.
fn left_side(expr: &Expr) -> impl Iterator<Item = &Expr> {
    std::iter::successors(Some(expr), |expr| match expr {
        Expr::BinaryOp { left, .. } | Expr::Nested(left) => Some(left.as_ref()),
        _ => None,
    })
}

/// Returns the number of links that [`pop_link`] can take.
fn length(expr: &Expr) -> usize {
    fn operands(expr: &Expr, of: &Op) -> usize {
        match expr {
            Expr::BinaryOp { left, op, right } if op == of && matches!(op, Op::And | Op::Or) => {
                operands(left, of) + operands(right, of)
            }
            _ => 1,
        }
    }
    let links = left_side(expr).map(|part| match part {
        Expr::BinaryOp { op, right, .. } => operands(right, op),
        _ => 0,
    });
    links.sum()
}

/// Takes the last link from a chain, also from a balanced one.
fn pop_link(chain: &mut Expr) -> Option<(Op, Expr)> {
    loop {
        match take(chain) {
            Expr::Nested(inner) => *chain = *inner,
            Expr::BinaryOp { left, op, right } => match *right {
                Expr::BinaryOp {
                    left: middle,
                    op: inner,
                    right,
                } if inner == op && matches!(op, Op::And | Op::Or) => {
                    *chain = binary(binary(*left, inner, *middle), op, *right);
                }
                right => {
                    *chain = *left;
                    return Some((op, right));
                }
            },
            other => {
                *chain = other;
                return None;
            }
        }
    }
}

fn has(expr: &Expr, wanted: &Op) -> bool {
    matches!(expr, Expr::BinaryOp { op, .. } if op == wanted)
}

fn binary(left: Expr, op: Op, right: Expr) -> Expr {
    let [left, right] = [left, right].map(Box::new);
    Expr::BinaryOp { left, op, right }
}

fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, null())
}

fn null() -> Expr {
    Expr::value(Value::Null)
}
