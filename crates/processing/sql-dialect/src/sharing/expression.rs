//! A *shared expression* is a function whose body is an expression. Its arguments are the pieces that
//! the rest of the plan must see, such as columns and subqueries. It computes each argument once, and
//! each repeated piece of its body at most once ([`super::parts`]). A call of a user's function stays in
//! the body, so that it gets only the rows which reach it, and makes the shared expression volatile.

use super::parts::Parts;
use crate::functions::kernel::SIGNATURE;
use crate::guards::{Risk, TOTAL, guard_expression, risk};
use crate::opaque_filters::OPAQUE;
use crate::signatures::is_declared;
use crate::subqueries::subquery_of;
use arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::execution::SessionState;
use datafusion::logical_expr::{
    ColumnarValue, EmptyRelation, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Operator,
    ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, ident,
};
use datafusion::optimizer::simplify_expressions::SimplifyExpressions;
use datafusion::optimizer::{Analyzer, OptimizerConfig, OptimizerRule};
use datafusion::physical_expr::PhysicalExpr;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

pub(crate) struct SharedExpression {
    /// The text of the body, for `EXPLAIN`.
    name: String,
    /// Stands for the body in comparisons, which would visit a nested body once for each copy.
    digest: u64,
    parts: Arc<Parts>,
    signature: Signature,
    layout: DataType,
    weight: usize,
    pub(crate) risk: Risk,
}

/// The surroundings of an expression that is to be shared.
pub(crate) struct Place<'a> {
    pub(crate) schema: &'a DFSchema,
    pub(crate) config: &'a dyn OptimizerConfig,
    /// `None` for an expression that has been analyzed.
    pub(crate) analyzer: Option<&'a Analyzer>,
    /// The session with the user's functions. With `None`, their calls are arguments.
    pub(crate) guests: Option<&'a SessionState>,
}

impl Place<'_> {
    /// Returns whether a node calls a user's function, and stays in the body.
    fn is_guest(&self, part: &Expr) -> bool {
        let (Some(state), Expr::ScalarFunction(call)) = (self.guests, part) else {
            return false;
        };
        if call.func == *OPAQUE {
            return self.is_guest(&call.args[0]);
        }
        part.is_volatile_node()
            && (SharedExpression::of(part).is_some() || is_declared(state, call.name()))
    }
}

impl SharedExpression {
    pub(crate) fn of(expr: &Expr) -> Option<&Self> {
        match expr {
            Expr::ScalarFunction(call) => call.func.inner().downcast_ref(),
            _ => None,
        }
    }

    /// Returns a call with the value of `expr`, and at least the given [`weight`]. Returns `None` if
    /// that would compute an argument that can fail for the rows which `expr` spares it.
    pub(crate) fn call(expr: &Expr, weight_min: usize, place: &Place<'_>) -> Result<Option<Expr>> {
        let (body, args) = split_arguments(expr.clone(), place)?;
        if (args.iter()).any(|arg| !is_harmless(arg) && !always_computes(expr, arg)) {
            return Ok(None);
        }
        let mut fields = Vec::new();
        for (at, arg) in args.iter().enumerate() {
            fields.push(Field::new(parameter(at), arg.get_type(place.schema)?, true));
        }
        let mut hasher = DefaultHasher::new();
        (&body, &fields).hash(&mut hasher);
        let schema = Arc::new(DFSchema::try_from(Schema::new(fields))?);
        let layout = body.get_type(&schema)?;
        let body = optimized(body, &schema, place)?;
        let risk = risk(&body, &schema);
        let mut signature = SIGNATURE.clone();
        if body.is_volatile() {
            signature.volatility = Volatility::Volatile;
        }
        let (parts, text) = Parts::new(guard_expression(body, &schema)?, &schema, place.config)?;
        let function = Self {
            name: format!("shared[{text}]"),
            digest: hasher.finish(),
            parts: Arc::new(parts),
            signature,
            layout,
            weight: weight_min.saturating_sub(args.iter().map(weight).sum()),
            risk,
        };
        Ok(Some(ScalarUDF::from(function).call(args)))
    }
}

/// Returns the pieces of a shared expression's body, which read its arguments and then the number of
/// the row. The last one is the result. Returns `None` for any other function.
#[must_use]
pub fn shared_parts(function: &ScalarUDF) -> Option<&[Arc<dyn PhysicalExpr>]> {
    let shared = function.inner().downcast_ref::<SharedExpression>()?;
    Some(&shared.parts.exprs)
}

/// Estimates the nodes of an expression after all passes. The operands of some nodes count twice,
/// because a later pass copies them, or DataFusion visits them twice to find a type.
pub(crate) fn weight(expr: &Expr) -> usize {
    let mut total = 0_usize;
    let mut open = vec![(expr, 1_usize, None)];
    while let Some((part, copies, outer)) = open.pop() {
        let own = SharedExpression::of(part).map_or(1, |shared| shared.weight);
        total = total.saturating_add(copies.saturating_mul(own));
        let logic = match part {
            Expr::BinaryExpr(binary) if binary.op.is_logic_operator() => Some(binary.op),
            _ => None,
        };
        let is_new_chain = logic.is_some() && outer != logic && outer != Some(Operator::Or);
        let copies = copies.saturating_mul(if is_new_chain { 2 } else { uses(part) });
        // The closure returns no errors, so the traversal cannot fail.
        let _ = part.apply_children(|child| {
            open.push((child, copies, logic));
            Ok(TreeNodeRecursion::Continue)
        });
    }
    total
}

/// Returns the most nodes on a path through an expression, without its operators.
pub(crate) fn height(expr: &Expr) -> usize {
    let mut below = 0;
    // The closure returns no errors, so the traversal cannot fail.
    let _ = expr.apply_children(|child| {
        below = below.max(height(child));
        Ok(TreeNodeRecursion::Continue)
    });
    below + usize::from(!matches!(expr, Expr::BinaryExpr(_)))
}

/// Returns how often the later passes can use the operands of a node.
pub(super) fn uses(expr: &Expr) -> usize {
    use Operator::{RegexIMatch, RegexMatch, RegexNotIMatch, RegexNotMatch};
    match expr {
        Expr::Case(_) | Expr::InSubquery(_) | Expr::SetComparison(_) => 2,
        // A comparison with the last two becomes a range, and each alternative of a pattern a `LIKE`.
        Expr::ScalarFunction(call) if matches!(call.name(), "coalesce" | "floor" | "date_part") => {
            2
        }
        Expr::BinaryExpr(binary)
            if matches!(
                binary.op,
                RegexMatch | RegexIMatch | RegexNotMatch | RegexNotIMatch
            ) =>
        {
            3
        }
        _ => 1,
    }
}

fn parameter(at: usize) -> String {
    format!("${}", at + 1)
}

/// Returns an expression over parameters, and the arguments for those.
fn split_arguments(expr: Expr, place: &Place<'_>) -> Result<(Expr, Vec<Expr>)> {
    let mut args: Vec<Expr> = Vec::new();
    let body = expr.transform_down(|part| {
        let is_changing = matches!(&part, Expr::ScalarFunction(call)
            if call.func.signature().volatility != Volatility::Immutable);
        let is_argument = is_harmless(&part) || is_changing || subquery_of(&part).is_some();
        if !is_argument || place.is_guest(&part) {
            return Ok(Transformed::no(part));
        }
        // Two calls of `random()` differ. The binder has numbered those that it copies.
        let is_random = part.is_volatile_node()
            && matches!(&part, Expr::ScalarFunction(call) if call.args.is_empty());
        let known = args.iter().position(|arg| !is_random && *arg == part);
        let name = ident(parameter(known.unwrap_or(args.len())));
        args.extend(known.is_none().then_some(part));
        Ok(Transformed::new(name, true, TreeNodeRecursion::Jump))
    })?;
    Ok((body.data, args))
}

/// Returns whether a piece is an argument that may be computed for all rows.
fn is_harmless(part: &Expr) -> bool {
    match part {
        Expr::Column(_) | Expr::OuterReferenceColumn(..) | Expr::Placeholder(_) => true,
        Expr::ScalarSubquery(rows) => rows.outer_ref_columns.is_empty(),
        Expr::Exists(test) => test.subquery.outer_ref_columns.is_empty(),
        Expr::ScalarFunction(call) => match call.args.split_first() {
            None => call.func.signature().volatility == Volatility::Stable,
            Some((first, _)) if call.func == *OPAQUE => first.is_volatile_node(),
            // The optimizer moves the reading of members to the scan.
            Some((first, rest)) => {
                TOTAL.contains(&call.name())
                    && rest.iter().all(|step| step.as_literal().is_some())
                    && is_harmless(first)
            }
        },
        _ => false,
    }
}

fn always_computes(expr: &Expr, part: &Expr) -> bool {
    let first = match expr {
        _ if expr == part => return true,
        Expr::Case(case) => case.expr.as_ref().unwrap_or(&case.when_then_expr[0].0),
        Expr::BinaryExpr(binary) if binary.op.is_logic_operator() => &binary.left,
        Expr::ScalarFunction(call) if call.name() == "coalesce" => &call.args[0],
        _ => {
            let mut is_found = false;
            // The closure returns no errors, so the traversal cannot fail.
            let _ = expr.apply_children(|child| {
                is_found = is_found || always_computes(child, part);
                Ok(TreeNodeRecursion::Continue)
            });
            return is_found;
        }
    };
    always_computes(first, part)
}

/// Passes a body through the rules that it would have met in the plan.
pub(crate) fn optimized(body: Expr, schema: &Arc<DFSchema>, place: &Place<'_>) -> Result<Expr> {
    let rows = LogicalPlan::EmptyRelation(EmptyRelation {
        produce_one_row: true,
        schema: schema.clone(),
    });
    let rows = LogicalPlanBuilder::from(rows).project([body.alias("body")])?;
    let mut plan = rows.build()?;
    if let Some(analyzer) = place.analyzer {
        plan = analyzer.execute_and_check(plan, &place.config.options(), |_, _| {})?;
    }
    let simplified = SimplifyExpressions::new().rewrite(plan, place.config)?;
    Ok(simplified.data.expressions().swap_remove(0).unalias())
}

impl ScalarUDFImpl for SharedExpression {
    fn name(&self) -> &str {
        &self.name
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        let names = Vec::from_iter(args.iter().map(|arg| arg.schema_name().to_string()));
        Ok(format!("shared_{:x}({})", self.digest, names.join(",")))
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.layout.clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        self.parts.evaluate(&args).map(ColumnarValue::Array)
    }
}

impl std::fmt::Debug for SharedExpression {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.name)
    }
}

impl PartialEq for SharedExpression {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

impl Eq for SharedExpression {}

impl Hash for SharedExpression {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.digest.hash(state);
    }
}
