//! Binds chains of operators. DataFusion's work on an expression grows with its size times its
//! depth, so a long run of one operator becomes a list, a balanced tree, or one call of [`Steps`].

use super::comparisons::{logic, other_zero};
use super::{Binder, Value};
use crate::chains::{SHORT_LINKS_MAX, balanced};
use crate::functions::steps::{Steps, input};
use crate::stubs::Link;
use crate::types::Type;
use datafusion::common::Result;
use datafusion::functions_nested::expr_fn::array_concat;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator, binary_expr};
use millstream_upgrade::Meaning;
use std::collections::HashMap;

const ARITHMETIC: [&str; 8] = ["+", "-", "*", "/", "%", "&", "|", "#"];

impl Binder<'_> {
    pub(super) fn chain(&mut self, first: &Expr, links: &[Link<'_>]) -> Result<Value> {
        let is_arithmetic = |link: &Link<'_>| ARITHMETIC.contains(&link.0);
        let start = self.repeats.nodes.get();
        let mut value = self.expr(first)?;
        let mut previous = "AND";
        for run in links.chunk_by(|a, b| a.0 == b.0 || (is_arithmetic(a) && is_arithmetic(b))) {
            // The runs so far are the operand of this one, as in `(a AND b OR c) AND d`.
            if previous != "AND" && value.kind == Type::Boolean && self.is_sharing() {
                value = self.bounded(value, start, false)?;
            }
            previous = run[0].0;
            let is_long = run.len() > SHORT_LINKS_MAX && self.meaning >= Meaning::SHARED_PLANS;
            value = match run[0].0 {
                "AND" if is_long => self.conditions(value, Operator::And, run)?,
                "OR" if is_long => self.conditions(value, Operator::Or, run)?,
                // The first link gives the value its type.
                symbol if is_long && (symbol == "||" || is_arithmetic(&run[0])) => {
                    let value = self.one_by_one(value, &run[..1])?;
                    if symbol == "||" && !value.kind.is_json() {
                        self.concatenation(value, &run[1..])?
                    } else {
                        self.steps(value, &run[1..])?
                    }
                }
                _ => self.one_by_one(value, run)?,
            };
        }
        Ok(value)
    }

    fn one_by_one(&mut self, first: Value, links: &[Link<'_>]) -> Result<Value> {
        links.iter().try_fold(first, |left, (symbol, right)| {
            let right = self.expr(right)?;
            self.operator(left, symbol, right)
        })
    }

    /// The comparisons of one value with constants become one list, in the place of the first.
    fn conditions(&mut self, first: Value, op: Operator, links: &[Link<'_>]) -> Result<Value> {
        let place = links[0].0;
        let mut tests = vec![self.required(first, &Type::Boolean, place)?.expr];
        for (_, right) in links {
            tests.push(self.condition(right, place)?);
        }
        let is_negated = op == Operator::And;
        let mut places = HashMap::new();
        let mut merged: Vec<Expr> = Vec::new();
        for test in tests {
            let Some((key, constant)) = compared(&test, is_negated) else {
                merged.push(test);
                continue;
            };
            let at = *places.entry(key.clone()).or_insert_with(|| {
                merged.push(key.clone().in_list(Vec::new(), is_negated));
                merged.len() - 1
            });
            if let Expr::InList(list) = &mut merged[at] {
                (list.list).extend(other_zero(constant).into_iter().chain([constant.clone()]));
            }
        }
        let join = |left: Result<Expr>, right: Result<Expr>| logic(left?, op, right?);
        let joined = balanced(merged.into_iter().map(Ok).collect(), &join).transpose()?;
        Ok(Value::of(joined.unwrap_or_default(), Type::Boolean))
    }

    /// Binds `||` of texts, bytes or arrays, which is associative while it keeps the layout.
    fn concatenation(&mut self, mut value: Value, links: &[Link<'_>]) -> Result<Value> {
        let mut parts = Vec::new();
        for (symbol, right) in links {
            let right = self.expr(right)?;
            let joined = self.operator(stand_in(&value, 0), symbol, right.clone())?;
            let keeps_type = joined.layout == value.layout && joined.kind == value.kind;
            match appended(joined.expr) {
                Some(part) if keeps_type => parts.push(part),
                _ => {
                    let left = concatenated(value, std::mem::take(&mut parts));
                    value = self.operator(left, symbol, right)?;
                }
            }
        }
        Ok(concatenated(value, parts))
    }

    /// Binds operators whose order matters: a sum can overflow or round at each of them.
    fn steps(&mut self, first: Value, links: &[Link<'_>]) -> Result<Value> {
        let mut left = stand_in(&first, 0);
        let mut args = vec![first.expr];
        let mut steps = Steps::default();
        for (symbol, right) in links {
            let mut right = self.expr(right)?;
            let mut layouts = vec![left.layout.clone()];
            // A literal or a parameter gets its type from the operator.
            if right.constant().is_none() && right.kind != Type::Unknown {
                layouts.push(right.layout.clone());
                let operand = stand_in(&right, 1);
                args.push(std::mem::replace(&mut right, operand).expr);
            }
            let result = self.operator(left, symbol, right)?;
            left = stand_in(&result, 0);
            steps.push(result.expr, &layouts)?;
        }
        let call = steps.call(args, left.layout.clone());
        Ok(left.map(|_| call))
    }
}

/// Returns an input of a step with the type of `value`.
fn stand_in(value: &Value, at: usize) -> Value {
    Value::new(input(at), value.kind.clone(), value.layout.clone())
}

/// Matches `key = constant`, or `key <> constant` if `is_negated`.
fn compared(test: &Expr, is_negated: bool) -> Option<(&Expr, &Expr)> {
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = test else {
        return None;
    };
    let is_constant = |it: &Expr| it.as_literal().is_some_and(|value| !value.is_null());
    let wanted = [Operator::Eq, Operator::NotEq][usize::from(is_negated)];
    let mut pairs = [(left.as_ref(), right.as_ref()), (right, left)].into_iter();
    pairs.find(|(key, constant)| *op == wanted && is_constant(constant) && !key.is_volatile())
}

/// Returns the right operand of a concatenation that takes the first input as it is.
fn appended(joined: Expr) -> Option<Expr> {
    let [left, right] = match joined {
        Expr::BinaryExpr(both) if both.op == Operator::StringConcat => [*both.left, *both.right],
        Expr::ScalarFunction(call) if call.name() == "array_concat" => call.args.try_into().ok()?,
        _ => return None,
    };
    (left == input(0)).then_some(right)
}

fn concatenated(first: Value, mut parts: Vec<Expr>) -> Value {
    let are_arrays = first.layout.is_nested() && !parts.is_empty();
    first.map(|first| {
        parts.insert(0, first);
        if are_arrays {
            return array_concat(parts);
        }
        let join = |left, right| binary_expr(left, Operator::StringConcat, right);
        balanced(parts, &join).unwrap_or_default()
    })
}
