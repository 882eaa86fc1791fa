//! DataFusion's type coercion, which may change the layouts of a bound plan but none of its types.
//! In a debug build, a plan fails if coercion converts a type, because the binder has then left a
//! decision to DataFusion.

use crate::types::Type;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan};
use datafusion::optimizer::AnalyzerRule;
use datafusion::optimizer::analyzer::Analyzer;
use datafusion::optimizer::analyzer::type_coercion::TypeCoercion;
use std::cell::LazyCell;
use std::sync::Arc;

#[derive(Debug, Default)]
struct CheckedCoercion(TypeCoercion);

/// Returns DataFusion's analyzer rules, with the check in a debug build.
pub(crate) fn analyzer_rules() -> Vec<Arc<dyn AnalyzerRule + Send + Sync>> {
    let mut rules = Analyzer::new().rules;
    let checked = Arc::new(CheckedCoercion::default());
    for rule in &mut rules {
        if cfg!(debug_assertions) && rule.name() == checked.name() {
            *rule = checked.clone();
        }
    }
    rules
}

impl AnalyzerRule for CheckedCoercion {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn analyze(&self, plan: LogicalPlan, options: &ConfigOptions) -> Result<LogicalPlan> {
        let bound = conversions(&plan)?;
        let coerced = self.0.analyze(plan, options)?;
        let all = conversions(&coerced)?;
        match all.iter().find(|one| !bound.contains(one)) {
            Some((from, to)) => internal_err!("type coercion has converted {from} to {to}"),
            None => Ok(coerced),
        }
    }
}

/// Returns the types of the casts that can change a computed value.
fn conversions(plan: &LogicalPlan) -> Result<Vec<(Type, Type)>> {
    let mut found = Vec::new();
    plan.apply_with_subqueries(|node| {
        let schema = LazyCell::new(|| merge_schema(&node.inputs()));
        let mut visit = |part: &Expr| {
            if let Expr::Cast(cast) = part
                && cast.expr.as_literal().is_none()
                && let Ok(from) = cast.expr.get_type(&*schema)
            {
                let [from, to] = [&from, cast.field.data_type()].map(Type::of_layout);
                let is_exact = *from.innermost() == Type::Unknown
                    || (from.innermost().is_integer() && to.innermost().is_integer());
                if from != to && !is_exact && !from.is_document() {
                    found.push((from, to));
                }
            }
            Ok(TreeNodeRecursion::Continue)
        };
        node.apply_expressions(|expr| expr.apply(&mut visit))
    })?;
    Ok(found)
}
