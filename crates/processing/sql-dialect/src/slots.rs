//! *Slots* stand for the literals of a statement, so that its plan can run again with other values.
//!
//! The binder takes a slot for a value of its literal's type that is no constant, so no decision
//! depends on the value. [`Formulas::hoist`] then takes each expression of slots, literals and `now()`
//! out of the plan. A run computes these *formulas* first, and the plan reads their results.

use crate::SqlState;
use crate::functions::kernel::SIGNATURE;
use crate::sharing::expression::{Place, optimized};
use crate::types::Type;
use crate::walk::walk_mut;
use arrow::array::{RecordBatch, RecordBatchOptions};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef, TimeUnit};
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{DFSchema, DataFusionError, Result, ScalarValue};
use datafusion::execution::SessionState;
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, LogicalPlan, LogicalPlanBuilder, Projection,
    ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, ident,
};
use datafusion::physical_expr::{PhysicalExprRef, ScalarFunctionExpr};
use datafusion::sql::sqlparser::ast::{
    BinaryOperator as Op, Expr as Sql, FunctionArg, FunctionArgExpr, FunctionArguments, Query,
    Select, SelectItem, SetExpr, Statement, Value, ValueWithSpan, VisitorMut,
};
use std::convert::Infallible;
use std::hash::{Hash, Hasher};
use std::ops::ControlFlow;
use std::sync::{Arc, PoisonError, RwLock};

/// Start of the name of a slot. Its number and its layout follow.
const SLOT: &str = "$slot ";
/// Start of the name of a formula's result. Its number follows.
const RESULT: &str = "$result ";
const NOW: &str = "now";
/// Functions of one text that the binder treats alike for a literal and for any other value.
const TEXT_FUNCTIONS: [&str; 2] = ["lower", "upper"];
/// Most digits of a decimal in a slot. The planner treats longer ones in several ways.
const DIGITS_MAX: usize = 30;

/// Returns the value that the binder gives a number, or `None` if it cannot be in a slot.
#[must_use]
pub fn slot_number(text: &str) -> Option<ScalarValue> {
    let Some((whole, fraction)) = text.split_once('.') else {
        let number: i64 = text.parse().ok()?;
        return Some(i32::try_from(number).map_or(number.into(), ScalarValue::from));
    };
    if text.len() > DIGITS_MAX || fraction.is_empty() {
        return None;
    }
    let unscaled: i128 = [whole, fraction].concat().parse().ok()?;
    let digits = unscaled
        .unsigned_abs()
        .to_string()
        .len()
        .max(fraction.len());
    Some(ScalarValue::Decimal128(
        Some(unscaled),
        digits as u8,
        fraction.len() as i8,
    ))
}

/// Returns the slot for the value with this number.
#[must_use]
pub fn slot(number: usize, layout: &DataType) -> Value {
    Value::Placeholder(format!("{SLOT}{number} {layout}"))
}

/// Returns the number of the value in the slot with this name.
#[must_use]
pub fn slot_source(name: &str) -> Option<usize> {
    parse(name).map(|(number, _)| number)
}

/// Returns the number and the layout of a slot.
pub(crate) fn parse(name: &str) -> Option<(usize, DataType)> {
    let (number, layout) = name.strip_prefix(SLOT)?.split_once(' ')?;
    Some((number.parse().ok()?, layout.parse().ok()?))
}

pub(crate) fn is_slot(expr: &Expr) -> bool {
    matches!(expr, Expr::Placeholder(it) if it.id.starts_with(SLOT))
}

/// Refuses a type to which a quoted literal is converted in another way than a text.
pub(crate) fn check_target(to: &Type) -> Result<()> {
    use Type as T;
    let is_plain = matches!(to, T::Boolean | T::Real | T::Double | T::Uuid)
        || matches!(to, T::Date | T::Timestamp | T::TimestampTz);
    if is_plain || to.is_text() || to.is_integer() || to.is_json() {
        return Ok(());
    }
    Err(refused(&format!("a {to}")))
}

fn refused(what: &str) -> DataFusionError {
    let reason = format!("a slot cannot hold {what}");
    SqlState::DatatypeMismatch.error(reason).into()
}

/// Calls `visit` for the literals and parameters that may become slots. Elsewhere a literal can be
/// syntax, as in `ORDER BY 1`, or a function can need a constant.
pub fn visit_slot_places(statement: &mut Statement, visit: &mut dyn FnMut(&mut ValueWithSpan)) {
    let ControlFlow::Continue(()) = walk_mut(statement, &mut Places(visit));
}

struct Places<'a>(&'a mut dyn FnMut(&mut ValueWithSpan));

impl Places<'_> {
    fn operand(&mut self, mut operand: &mut Sql) {
        while let Sql::Nested(inner) | Sql::Cast { expr: inner, .. } = operand {
            operand = inner;
        }
        match operand {
            Sql::Value(literal) => (self.0)(literal),
            Sql::Function(call)
                if TEXT_FUNCTIONS.contains(&&*call.name.to_string().to_lowercase()) =>
            {
                if let FunctionArguments::List(list) = &mut call.args
                    && let [FunctionArg::Unnamed(FunctionArgExpr::Expr(text))] = &mut list.args[..]
                {
                    self.operand(text);
                }
            }
            _ => {}
        }
    }
}

impl VisitorMut for Places<'_> {
    type Break = Infallible;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<Infallible> {
        if let SetExpr::Values(values) = query.body.as_mut()
            && let [row] = &mut values.rows[..]
        {
            row.iter_mut().for_each(|cell| self.operand(cell));
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<Infallible> {
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. } = item {
                self.operand(expr);
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Sql) -> ControlFlow<Infallible> {
        match expr {
            Sql::BinaryOp {
                left,
                op:
                    Op::Eq | Op::NotEq | Op::Lt | Op::LtEq | Op::Gt | Op::GtEq | Op::Plus | Op::Minus,
                right,
            }
            | Sql::Between {
                low: left,
                high: right,
                ..
            } => match (left.as_mut(), right.as_mut()) {
                // These become comparisons of their fields.
                (Sql::Tuple(left), Sql::Tuple(right)) => {
                    left.iter_mut().chain(right).for_each(|it| self.operand(it));
                }
                (left, right) => [left, right].into_iter().for_each(|it| self.operand(it)),
            },
            Sql::InList { list, .. } => list.iter_mut().for_each(|it| self.operand(it)),
            _ => {}
        }
        ControlFlow::Continue(())
    }
}

/// The expressions that a run computes before its plan.
pub struct Formulas {
    /// The number of the slot in each column of `inputs`; `None` for the time.
    sources: Vec<Option<usize>>,
    inputs: SchemaRef,
    exprs: Vec<PhysicalExprRef>,
    results: Results,
}

/// The value of each formula in the current run. It is empty during planning, so that nothing
/// can take a result for a constant.
type Results = Arc<RwLock<Vec<ScalarValue>>>;

impl Formulas {
    /// Replaces the formulas of a bound plan by placeholders.
    ///
    /// # Errors
    /// The plan depends on the time or the session in another way than through `now()`.
    pub fn hoist(plan: LogicalPlan, state: &SessionState) -> Result<(LogicalPlan, Self)> {
        let mut found = Vec::new();
        let plan = plan.transform_up_with_subqueries(|node| {
            let names = NamePreserver::new(&node);
            let node = node.map_expressions(|expr| {
                let name = names.save(&expr);
                let hoisted = expr.transform_down(|part| hoist(part, &mut found))?;
                Ok(hoisted.update_data(|expr| name.restore(expr)))
            })?;
            node.transform_data(one_row)
        })?;
        let mut sources = Vec::new();
        let mut fields = Vec::new();
        let mut bodies = Vec::new();
        for formula in found {
            let body = formula.transform_up(|part| {
                let source = match &part {
                    Expr::Placeholder(it) => slot_source(&it.id),
                    other if is_now(other) => None,
                    _ => return Ok(Transformed::no(part)),
                };
                let name = fields.len().to_string();
                fields.push(Field::new(&name, part.get_type(&DFSchema::empty())?, false));
                sources.push(source);
                Ok(Transformed::yes(ident(name)))
            });
            bodies.push(body?.data);
        }
        let inputs = Arc::new(Schema::new(fields));
        let schema = Arc::new(DFSchema::try_from(inputs.clone())?);
        let place = Place {
            schema: &schema,
            config: state,
            analyzer: Some(state.analyzer()),
            guests: None,
        };
        let physical =
            |body| state.create_physical_expr(optimized(body, &schema, &place)?, &schema);
        let formulas = Self {
            sources,
            inputs,
            exprs: bodies.into_iter().map(physical).collect::<Result<_>>()?,
            results: Arc::default(),
        };
        Ok((plan.data, formulas))
    }

    /// Replaces the placeholders of the optimized plan by calls that return the results.
    ///
    /// # Errors
    /// The plan is invalid.
    pub fn link(&self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let call = |part: Expr| {
            let Expr::Placeholder(Placeholder {
                id,
                field: Some(field),
            }) = &part
            else {
                return Ok(Transformed::no(part));
            };
            let number = id.strip_prefix(RESULT).and_then(|it| it.parse().ok());
            let result = FormulaResult {
                number: number.ok_or_else(|| refused(id))?,
                name: id.clone(),
                field: field.clone(),
                results: self.results.clone(),
            };
            Ok(Transformed::yes(ScalarUDF::from(result).call(Vec::new())))
        };
        let linked = plan
            .transform_up_with_subqueries(|node| node.map_expressions(|it| it.transform_up(call)));
        Ok(linked?.data)
    }

    /// Computes the results for a run, which must be the only one of the plan.
    ///
    /// # Errors
    /// A formula fails for these values.
    pub fn compute(&self, values: &[Option<ScalarValue>], now_ms: i64) -> Result<()> {
        let column =
            |(source, field): (&Option<usize>, &FieldRef)| match (source, field.data_type()) {
                (Some(number), _) => values[*number]
                    .as_ref()
                    .ok_or_else(|| refused("null"))?
                    .to_array(),
                (None, DataType::Timestamp(TimeUnit::Microsecond, zone)) => {
                    ScalarValue::TimestampMicrosecond(Some(now_ms * 1_000), zone.clone()).to_array()
                }
                (None, other) => Err(refused(&format!("the time as {other}"))),
            };
        let columns = self.sources.iter().zip(self.inputs.fields()).map(column);
        let row = RecordBatch::try_new_with_options(
            self.inputs.clone(),
            columns.collect::<Result<_>>()?,
            &RecordBatchOptions::new().with_row_count(Some(1)),
        )?;
        let result = |expr: &PhysicalExprRef| {
            ScalarValue::try_from_array(&expr.evaluate(&row)?.into_array(1)?, 0)
        };
        let results = self.exprs.iter().map(result).collect::<Result<_>>()?;
        *self.results.write().unwrap_or_else(PoisonError::into_inner) = results;
        Ok(())
    }
}

/// Returns the value that an expression has in the current run, if it is the result of a formula.
#[must_use]
pub fn formula_result(expr: &PhysicalExprRef) -> Option<ScalarValue> {
    let function = expr.downcast_ref::<ScalarFunctionExpr>()?.fun();
    function.inner().downcast_ref::<FormulaResult>()?.value()
}

fn is_now(part: &Expr) -> bool {
    matches!(part, Expr::ScalarFunction(call) if call.name() == NOW)
}

/// Replaces a part by the placeholder of its result if it is a formula.
fn hoist(part: Expr, found: &mut Vec<Expr>) -> Result<Transformed<Expr>> {
    let needs_plan = part.exists(|it| match it {
        Expr::ScalarFunction(call) if !is_now(it) => match call.func.signature().volatility {
            Volatility::Immutable => Ok(false),
            Volatility::Volatile => Ok(true),
            Volatility::Stable => Err(refused(call.name())),
        },
        Expr::Literal(..) | Expr::Cast(_) | Expr::TryCast(_) | Expr::BinaryExpr(_) => Ok(false),
        other => Ok(!is_slot(other) && !is_now(other)),
    })?;
    if needs_plan || !part.exists(|it| Ok(is_slot(it) || is_now(it)))? {
        return Ok(Transformed::no(part));
    }
    let (_, field) = part.to_field(&DFSchema::empty())?;
    let number = found.iter().position(|it| *it == part).unwrap_or_else(|| {
        found.push(part);
        found.len() - 1
    });
    let result = Placeholder::new_with_field(format!("{RESULT}{number}"), Some(field));
    Ok(Transformed::new(
        Expr::Placeholder(result),
        true,
        TreeNodeRecursion::Jump,
    ))
}

/// DataFusion computes `VALUES` while it plans, but not a projection.
fn one_row(node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Values(values) = &node else {
        return Ok(Transformed::no(node));
    };
    let [row] = &values.values[..] else {
        return Ok(Transformed::no(node));
    };
    let cells = row.iter().zip(values.schema.columns());
    let cells = cells.map(|(cell, it)| cell.clone().alias_qualified(it.relation, it.name));
    let input = Arc::new(LogicalPlanBuilder::empty(true).build()?);
    let projection = Projection::try_new(cells.collect(), input)?;
    Ok(Transformed::yes(LogicalPlan::Projection(projection)))
}

#[derive(Debug)]
struct FormulaResult {
    number: usize,
    name: String,
    field: FieldRef,
    results: Results,
}

impl FormulaResult {
    fn value(&self) -> Option<ScalarValue> {
        self.results.read().ok()?.get(self.number).cloned()
    }
}

impl ScalarUDFImpl for FormulaResult {
    fn name(&self) -> &str {
        &self.name
    }

    fn schema_name(&self, _args: &[Expr]) -> Result<String> {
        Ok(self.name.clone())
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.field.data_type().clone())
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(Arc::new(self.field.as_ref().clone().with_name(&self.name)))
    }

    fn invoke_with_args(&self, _args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let value = self.value().map(ColumnarValue::Scalar);
        value.ok_or_else(|| refused("a value that the planner needs"))
    }
}

impl PartialEq for FormulaResult {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for FormulaResult {}

impl Hash for FormulaResult {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.number.hash(state);
    }
}
