//! Replaces the call of a function with `LANGUAGE sql` by its body. The body is bound like an
//! expression over a table whose columns are the arguments.

use super::{Binder, Value};
use crate::plan::unbound_expression;
use crate::sharing::expression::weight;
use crate::signatures::{Context, SqlBody, can_cast};
use crate::types::{Type, Written};
use crate::{SqlState, unsupported};
use arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, Result, TableReference};
use datafusion::logical_expr::{Expr, LogicalPlan, when};
use std::collections::HashMap;
use std::iter::zip;

/// Maximum number of bodies that are inside each other.
const DEPTH_MAX: usize = 16;
/// Maximum size of an inlined call. Each use of an argument copies it, so nested calls multiply.
const PARTS_MAX: usize = 50_000;
/// Maximum number of bodies that one call binds. A small result can take many, because a body can
/// ignore an argument, and each volatile argument binds it once more.
const BODIES_MAX: usize = 2_000;
/// Maximum weight of an argument that the binder sees within the body.
const ARGUMENT_WEIGHT_MAX: usize = 16;

impl Binder<'_> {
    /// Binds a call whose arguments fit the signature.
    pub(super) fn inline(&self, body: &SqlBody, args: Vec<Value>) -> Result<Value> {
        let name = &body.name;
        if self.inlining.contains(name) {
            let what = format!("the function {name}, which calls itself,");
            return Err(unsupported(&what, "write a query with WITH RECURSIVE").into());
        }
        if self.inlining.len() >= DEPTH_MAX {
            return Err(SqlState::TooLarge.error(format!(
                "the function {name} is nested in {DEPTH_MAX} functions, which is the limit; combine some of them"
            )).into());
        }
        if self.inlining.is_empty() {
            self.bodies.set(0);
        }
        if self.bodies.get() > BODIES_MAX {
            return Err(SqlState::TooLarge.error(format!(
                "the function {name} is reached after {BODIES_MAX} nested calls, which is the limit; combine some of the functions"
            )).into());
        }
        let args = zip(args, &body.arguments).map(|(arg, (_, kind))| self.typed(arg, kind));
        let args = args.collect::<Result<Vec<_>>>()?;
        for at in (0..args.len()).filter(|at| is_volatile(&args[*at].expr)) {
            // The binder copies values too, as for BETWEEN, so only the bound body shows all uses.
            let probe = Expr::Column(Column::new_unqualified(format!("{name}${at}")));
            let mut probed = args.clone();
            probed[at].expr = probe.clone();
            if count(&self.body(body, probed)?.expr, |part| *part == probe)? > 1 {
                let what = format!(
                    "a volatile value for argument {} of {name}, which uses it more than once,",
                    at + 1
                );
                return Err(unsupported(&what, "select the value in a subquery first").into());
            }
        }
        let value = self.body(body, args)?;
        if count(&value.expr, |_| true)? > PARTS_MAX {
            return Err(SqlState::TooLarge.error(format!(
                "a call of {name} has more than {PARTS_MAX} parts, which is the limit; select its arguments in a subquery first"
            )).into());
        }
        Ok(value)
    }

    /// Large arguments are put in last. Otherwise each shared expression of the body would hide a copy.
    fn body(&self, body: &SqlBody, mut args: Vec<Value>) -> Result<Value> {
        let mut large = HashMap::new();
        for (at, arg) in args.iter_mut().enumerate() {
            if self.is_sharing() && weight(&arg.expr) > ARGUMENT_WEIGHT_MAX {
                let name = Column::new_unqualified(format!("{}${at}", body.name));
                large.insert(name.clone(), std::mem::replace(&mut arg.expr, name.into()));
            }
        }
        let mut value = self.body_over(body, args)?;
        let complete = value.expr.transform_up(|part| {
            let arg = part.try_as_col().and_then(|name| large.get(name));
            Ok(arg.cloned().map_or(Transformed::no(part), Transformed::yes))
        });
        value.expr = complete?.data;
        Ok(value)
    }

    fn body_over(&self, body: &SqlBody, args: Vec<Value>) -> Result<Value> {
        let field = |(name, _): &(String, Type)| Field::new(name, DataType::Null, true);
        let fields = Schema::new(Vec::from_iter(body.arguments.iter().map(field)));
        let table = TableReference::bare(body.name.rsplit('.').next().unwrap_or_default());
        let schema = DFSchema::try_from_qualified_schema(table, &fields)?;
        let unbound = unbound_expression(body.expr.clone(), &schema, self.state)?;
        let may_be_null = |arg: &&Value| arg.constant().is_none() || arg.is_null();
        let tests = args.iter().filter(|arg| body.is_strict && may_be_null(arg));
        let test = tests.map(|arg| arg.expr.clone().is_not_null());
        let test = test.reduce(Expr::and);

        let mut inner = Binder::new(self.state);
        inner.meaning = body.meaning;
        inner.inlining.clone_from(&self.inlining);
        inner.inlining.push(body.name.clone());
        // A shared expression needs the types of the columns that the arguments read.
        inner.scopes.push(self.scope_of(&args));
        inner.repeats.nodes.set(self.repeats.nodes.get());
        inner.scopes.push(zip(schema.columns(), args).collect());
        inner.bodies.set(self.bodies.get() + 1);
        let value = inner.expr(&unbound)?;
        self.bodies.set(inner.bodies.get());
        self.repeats.nodes.set(inner.repeats.nodes.get());
        if !can_cast(&value.kind, &body.result, Context::Assignment) {
            let reason = format!(
                "the body of {} has the type {}, expected {}; cast it, or change RETURNS",
                body.name, value.kind, body.result
            );
            return Err(SqlState::InvalidFunction.error(reason).into());
        }
        let mut value = self.typed(value, &body.result)?;
        if let Some(test) = test {
            value.expr = when(test, value.expr).end()?;
        }
        Ok(value)
    }

    fn typed(&self, value: Value, kind: &Type) -> Result<Value> {
        let written = Written {
            kind: kind.clone(),
            modifier: None,
        };
        Ok(self.cast(value, &written)?.map(|expr| expr))
    }
}

/// Returns whether two copies of an expression can have different values in one row.
fn is_volatile(expr: &Expr) -> bool {
    let has_volatile = |node: &LogicalPlan| Ok(node.expressions().iter().any(is_volatile));
    let found = expr.exists(|part| match part {
        Expr::ScalarSubquery(rows) => rows.subquery.exists(has_volatile),
        Expr::Exists(test) => test.subquery.subquery.exists(has_volatile),
        Expr::InSubquery(test) => test.subquery.subquery.exists(has_volatile),
        Expr::SetComparison(test) => test.subquery.subquery.exists(has_volatile),
        _ => Ok(part.is_volatile_node()),
    });
    found.unwrap_or(true)
}

fn count(expr: &Expr, matches: impl Fn(&Expr) -> bool) -> Result<usize> {
    let mut found = 0;
    expr.apply(|part| {
        found += usize::from(matches(part));
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(found)
}
