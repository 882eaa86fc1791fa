//! Distinguishes the errors of a record from those of the changing rows that it is joined with.
//!
//! In `amount::int / total`, a failed cast is permanent and rejects the record. A total of 0 can
//! pass, so that error belongs to the result row.

use super::{Compiler, DraftNode, column, unaliased};
use crate::delta::Expression;
use crate::guest::calls_guest;
use arrow::datatypes::DataType;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, Result};
use datafusion::logical_expr::{Expr, LogicalPlan, Operator, cast, lit};
use millstream_sql_dialect::unchecked_formula;

impl Compiler<'_> {
    /// Returns `Node::record_checks` for each node.
    pub(super) fn record_checks(&self) -> Result<Vec<Vec<Vec<Expression>>>> {
        let mut changing: Vec<Vec<bool>> = Vec::new();
        let mut all = Vec::new();
        for draft in &self.drafts {
            let exprs = draft.plan.expressions();
            let can_recover = |expr: &Expr| {
                unaliased(expr).try_as_col().is_none() && self.can_change(expr, draft, &changing)
            };
            let mut checks = Vec::new();
            // With lateness, a join forgets its records and can no longer retract a failed row.
            if self.options.lateness_ms.is_none()
                && exprs.iter().any(can_recover)
                && !exprs.iter().any(calls_guest)
            {
                for input in &draft.inputs {
                    checks.push(self.fixed_parts(&exprs, *input, &changing[*input])?);
                }
            }
            all.push(checks);
            changing.push(self.changing_columns(draft, &changing));
        }
        Ok(all)
    }

    /// Returns for each column whether later input can change its value.
    fn changing_columns(&self, draft: &DraftNode<'_>, changing: &[Vec<bool>]) -> Vec<bool> {
        let schema = draft.plan.schema();
        let can_change = |index: usize| match draft.plan {
            _ if draft.properties.is_append_only => false,
            _ if !draft.properties.grows_with_records => true,
            LogicalPlan::Projection(projection) => {
                self.can_change(&projection.expr[index], draft, changing)
            }
            LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => {
                draft.inputs.iter().all(|input| changing[*input][index])
            }
            _ => self.can_change(&column(schema, index), draft, changing),
        };
        (0..schema.fields().len()).map(can_change).collect()
    }

    fn can_change(&self, expr: &Expr, draft: &DraftNode<'_>, changing: &[Vec<bool>]) -> bool {
        expr.column_refs().into_iter().any(|name| {
            draft.inputs.iter().any(|input| {
                let index = self.schema(*input).maybe_index_of_column(name);
                index.is_some_and(|index| changing[*input][index])
            })
        })
    }

    /// Compiles the largest parts of `exprs` that read only fixed columns of `input`.
    fn fixed_parts(
        &self,
        exprs: &[Expr],
        input: usize,
        changing: &[bool],
    ) -> Result<Vec<Expression>> {
        let schema = self.schema(input);
        let is_fixed = |name: &Column| {
            let index = schema.maybe_index_of_column(name);
            index.is_some_and(|index| !changing[index])
        };
        let compile = |expr: &Expr| {
            let names = expr.column_refs();
            if names.is_empty() || !names.into_iter().all(is_fixed) {
                return None;
            }
            self.expression(expr, schema).ok()
        };
        let mut parts = Vec::new();
        for expr in exprs {
            expr.apply(|part| {
                if let Some(compiled) = compile(part) {
                    parts.push(compiled);
                    return Ok(TreeNodeRecursion::Jump);
                }
                parts.extend(divisor_checks(part).iter().filter_map(compile));
                Ok(TreeNodeRecursion::Continue)
            })?;
        }
        Ok(parts)
    }
}

/// Returns for each divisor of a formula an expression that fails if it is 0, as the division does
/// with every dividend.
fn divisor_checks(expr: &Expr) -> Vec<Expr> {
    let formula = unchecked_formula(expr);
    let mut open = vec![formula.as_ref().unwrap_or(expr)];
    let mut checks = Vec::new();
    while let Some(part) = open.pop() {
        let Expr::BinaryExpr(binary) = part else {
            continue;
        };
        if matches!(binary.op, Operator::Divide | Operator::Modulo) {
            let is_valid =
                cast(binary.right.as_ref().clone(), DataType::Float64).not_eq(lit(0.0_f64));
            checks.push(lit(1_i32) / cast(is_valid, DataType::Int32));
        }
        if formula.is_some() {
            open.extend([&*binary.left, &*binary.right]);
        }
    }
    checks
}
