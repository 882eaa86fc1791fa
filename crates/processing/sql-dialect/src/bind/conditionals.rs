//! Expressions whose result is one of several values.

use super::casts::shared_source;
use super::comparisons::sides;
use super::{Binder, Call, Implementation, Need, Value, keys};
use crate::signatures::Kind;
use datafusion::common::Result;
use datafusion::functions::core::expr_fn as functions;
use datafusion::logical_expr::{Case, Expr, Operator, when};
use std::iter::zip;

pub(super) const IMPLEMENTATIONS: &[(&str, Implementation)] = &[
    ("coalesce", coalesce),
    ("nvl2", nvl2),
    ("extreme", extreme),
    ("nullif", nullif),
];

impl Binder<'_> {
    pub(super) fn case(&mut self, case: &Case) -> Result<Value> {
        let subject = match &case.expr {
            Some(subject) => Some(self.expr(subject).and_then(|it| self.known(it))?),
            None => None,
        };
        let mut compared = Vec::from_iter(subject.clone());
        let mut tests = Vec::new();
        let mut results = Vec::new();
        for (test, result) in &case.when_then_expr {
            tests.push(match &subject {
                Some(subject) => {
                    let other = self.expr(test)?;
                    compared.push(other.clone());
                    self.compare(subject.clone(), "=", other)?.expr
                }
                None => self.condition(test, "CASE/WHEN")?,
            });
            results.push(self.expr(result)?);
        }
        // PostgreSQL prefers the type of `ELSE`.
        if let Some(otherwise) = &case.else_expr {
            results.insert(0, self.expr(otherwise)?);
        }
        let results = self.unify(results, "CASE")?;
        let mut exprs = results.iter().map(|result| Box::new(result.expr.clone()));
        let otherwise = case.else_expr.as_ref().and_then(|_| exprs.next());
        let shared =
            subject.and_then(|_| shared_subject(&tests).or_else(|| self.common_keys(compared)));
        let (subject, tests) = shared.map_or((None, tests), |(one, rest)| (Some(one), rest));
        let branches = zip(tests.into_iter().map(Box::new), exprs).collect();
        let case = Case::new(subject.map(Box::new), branches, otherwise);
        Ok(one_of(Expr::Case(case), &results))
    }

    /// Like [`shared_subject`], in the common type of all values. A copy of the subject for each
    /// test would make nested expressions grow exponentially.
    fn common_keys(&self, values: Vec<Value>) -> Option<(Expr, Vec<Expr>)> {
        let values = self.unify(values, "CASE").ok()?.into_iter();
        let keys = values.map(|value| keys::key(value.map(|it| it), Need::Equality));
        let mut keys = exprs(&keys.collect::<Result<Vec<_>>>().ok()?);
        Some((keys.remove(0), keys))
    }
}

/// Returns an expression whose result is one of `values`, which have one type and layout.
fn one_of(expr: Expr, values: &[Value]) -> Value {
    Value {
        source: shared_source(values),
        ..Value::new(expr, values[0].kind.clone(), values[0].layout.clone())
    }
}

/// Splits equalities that have the same left side, which is then computed once.
fn shared_subject(tests: &[Expr]) -> Option<(Expr, Vec<Expr>)> {
    let mut subject = None;
    let mut others = Vec::new();
    for test in tests {
        let [left, right] = sides(test.clone(), Operator::Eq).ok()?;
        if *subject.get_or_insert_with(|| left.clone()) != left {
            return None;
        }
        others.push(right);
    }
    Some((subject?, others))
}

fn exprs(values: &[Value]) -> Vec<Expr> {
    Vec::from_iter(values.iter().map(|value| value.expr.clone()))
}

fn coalesce(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let values = binder.common_layout(call.args)?;
    Ok(one_of(functions::coalesce(exprs(&values)), &values))
}

fn nvl2(binder: &Binder<'_>, mut call: Call<'_>) -> Result<Value> {
    let test = call.args.remove(0).expr.is_not_null();
    let values = binder.common_layout(call.args)?;
    let case = when(test, values[0].expr.clone()).otherwise(values[1].expr.clone())?;
    Ok(one_of(case, &values))
}

fn extreme(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let function = match call.name {
        "greatest" => functions::greatest,
        _ => functions::least,
    };
    let values = binder.common_layout(call.args)?;
    let like = one_of(function(exprs(&values)), &values);
    if keys::is_own_key(&like, Need::Order) {
        return Ok(like);
    }
    // The first value with the extreme key is the result.
    let keys = (values.iter()).map(|value| keys::key(value.clone().map(|it| it), Need::Order));
    let keys = exprs(&keys.collect::<Result<Vec<_>>>()?);
    let extreme = Box::new(function(keys.clone()));
    let branches = zip(keys, exprs(&values)).map(|(key, it)| (Box::new(key), Box::new(it)));
    let case = Case::new(Some(extreme), branches.collect(), None);
    Ok(one_of(Expr::Case(case), &values))
}

/// The result has the type that the first argument gets in the comparison.
fn nullif(binder: &Binder<'_>, call: Call<'_>) -> Result<Value> {
    let mut args = binder.resolve("=", &[Kind::Operator], call.args)?.1.args;
    let value = args.remove(0);
    let test = binder.compare(value.clone(), "=", args.remove(0))?.expr;
    let null = Value::null(value.kind.clone(), &value.layout)?;
    let expr = match sides(test.clone(), Operator::Eq) {
        Ok([left, right]) if left == value.expr && value.layout.is_numeric() => {
            functions::nullif(left, right)
        }
        _ => when(test, null.expr).otherwise(value.expr.clone())?,
    };
    Ok(Value { expr, ..value })
}
