//! Arithmetic that fails on overflow and on a division by zero, as in PostgreSQL. DataFusion's
//! wraps around, or returns an infinity.

use super::decimals::{DECIMAL_FORMULA, ROUNDED_FORMULA};
use super::kernel::SIGNATURE;
use crate::types::Type;
use crate::{Error, SqlState};
use arrow::array::{ArrayRef, AsArray, Datum};
use arrow::compute::cast;
use arrow::compute::kernels::numeric::{add, div, mul, rem, sub};
use arrow::datatypes::{DataType, Decimal128Type, Decimal256Type, Field, FieldRef, Float64Type};
use arrow::error::ArrowError;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::binary::BinaryTypeCoercer;
use datafusion::logical_expr::expr::{Cast, ScalarFunction};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ReturnFieldArgs,
    ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, binary_expr, lit,
};
use datafusion::optimizer::AnalyzerRule;
use datafusion::physical_expr_common::datum::apply;
use std::iter::zip;
use std::sync::Arc;

/// Replaces the operators on numbers that can fail by [`Checked`]. Runs after type coercion.
#[derive(Debug)]
pub(super) struct Arithmetic;

impl AnalyzerRule for Arithmetic {
    fn name(&self) -> &'static str {
        "checked_arithmetic"
    }

    fn analyze(&self, plan: LogicalPlan, _config: &ConfigOptions) -> Result<LogicalPlan> {
        plan.transform_up_with_subqueries(|plan| {
            let mut schema = merge_schema(&plan.inputs());
            if let LogicalPlan::TableScan(scan) = &plan {
                let source = scan.source.schema();
                schema.merge(&DFSchema::try_from_qualified_schema(
                    scan.table_name.clone(),
                    &source,
                )?);
            }
            let names = NamePreserver::new(&plan);
            let rewritten = plan.map_expressions(|expr| {
                let name = names.save(&expr);
                let rewritten = expr.transform_up(|expr| rewrite(expr, &schema))?;
                Ok(if rewritten.transformed {
                    rewritten.update_data(|expr| name.restore(expr))
                } else {
                    rewritten
                })
            })?;
            if rewritten.transformed {
                rewritten.map_data(LogicalPlan::recompute_schema)
            } else {
                Ok(rewritten)
            }
        })
        .map(|rewritten| rewritten.data)
    }
}

pub(super) fn rewrite(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
    if let Expr::Negative(value) = &expr {
        let result = type_of(value, schema)?;
        if result.is_signed_integer() {
            let zero = lit(ScalarValue::new_zero(&result)?);
            let negated = Checked::join(zero, Operator::Minus, *value.clone(), result);
            return Ok(Transformed::yes(negated));
        }
    }
    let Expr::BinaryExpr(BinaryExpr { left, op, right }) = expr else {
        return Ok(Transformed::no(expr));
    };
    let divides = matches!(op, Operator::Divide | Operator::Modulo);
    let is_known = is_safe_divisor(&right);
    if matches!(op, Operator::Plus | Operator::Minus | Operator::Multiply) || (divides && !is_known)
    {
        let of_left = type_of(&left, schema)?;
        let of_right = type_of(&right, schema)?;
        if of_left.is_numeric() && of_right.is_numeric() {
            let result = BinaryTypeCoercer::new(&of_left, &op, &of_right).get_result_type()?;
            return Ok(Transformed::yes(Checked::join(*left, op, *right, result)));
        }
    }
    Ok(Transformed::no(Expr::BinaryExpr(BinaryExpr {
        left,
        op,
        right,
    })))
}

/// Returns whether an expression is a constant of at least 1, so that a division by it
/// needs no check.
fn is_safe_divisor(expr: &Expr) -> bool {
    match expr {
        Expr::Cast(Cast { expr, .. }) => is_safe_divisor(expr),
        Expr::Literal(value, _) => {
            matches!(value.cast_to(&DataType::Float64), Ok(ScalarValue::Float64(Some(value))) if value >= 1.0)
        }
        _ => false,
    }
}

/// Returns the type of an expression. The type of a [`Checked`] call is known without traversing
/// it, which matters for long chains.
fn type_of(expr: &Expr, schema: &DFSchema) -> Result<DataType> {
    match as_checked(expr) {
        Some((known, _)) => Ok(known.result.clone()),
        None => expr.get_type(schema),
    }
}

/// Returns the operators of a checked formula, for analysis, or `None` for any other expression.
pub fn unchecked_formula(expr: &Expr) -> Option<Expr> {
    if let Expr::ScalarFunction(call) = expr
        && [DECIMAL_FORMULA.name, ROUNDED_FORMULA.name].contains(&call.name())
        && let [left, symbol, right] = call.args.as_slice()
    {
        let op = operator(symbol.as_literal()?.try_as_str()??)?;
        return Some(binary_expr(left.clone(), op, right.clone()));
    }
    let (formula, args) = as_checked(expr)?;
    let join = |left, op, right| Ok(binary_expr(left, op, right));
    formula.evaluate(args.iter().cloned(), join).ok()
}

fn as_checked(expr: &Expr) -> Option<(&Checked, &Vec<Expr>)> {
    match expr {
        Expr::ScalarFunction(call) => {
            Some((call.func.inner().downcast_ref::<Checked>()?, &call.args))
        }
        _ => None,
    }
}

/// A whole formula. A sum of a thousand terms is one function call instead of a thousand nested
/// ones.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Checked {
    /// Formula in postfix notation.
    steps: Vec<Step>,
    result: DataType,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Step {
    /// Pushes the next argument.
    Argument,
    Operator(Operator),
}

impl Checked {
    /// Creates the call for `left op right`. If one side is such a call itself, it is merged into
    /// the new one.
    fn join(left: Expr, op: Operator, right: Expr, result: DataType) -> Expr {
        let mut steps = Vec::new();
        let mut args = Vec::new();
        for side in [left, right] {
            match as_checked(&side) {
                Some((inner, _)) => steps.extend_from_slice(&inner.steps),
                None => steps.push(Step::Argument),
            }
            match side {
                Expr::ScalarFunction(call) if call.func.inner().is::<Self>() => {
                    args.extend(call.args)
                }
                argument => args.push(argument),
            }
        }
        steps.push(Step::Operator(op));
        let function = Self { steps, result };
        Expr::ScalarFunction(ScalarFunction::new_udf(
            Arc::new(ScalarUDF::new_from_impl(function)),
            args,
        ))
    }

    /// Returns the result type and the steps as text.
    pub(super) fn parameters(&self) -> Vec<String> {
        let steps = self.steps.iter().map(|step| match step {
            Step::Argument => String::new(),
            Step::Operator(op) => op.to_string(),
        });
        std::iter::once(self.result.to_string())
            .chain(steps)
            .collect()
    }

    /// Reverses [`Self::parameters`].
    pub(super) fn from_parameters(parameters: &[String]) -> Option<Self> {
        let (result, steps) = parameters.split_first()?;
        let steps = steps.iter().map(|step| match step.as_str() {
            "" => Some(Step::Argument),
            symbol => operator(symbol).map(Step::Operator),
        });
        Some(Self {
            steps: steps.collect::<Option<_>>()?,
            result: result.parse().ok()?,
        })
    }

    /// Evaluates the formula with the given values and operation.
    fn evaluate<T>(
        &self,
        args: impl IntoIterator<Item = T>,
        mut apply: impl FnMut(T, Operator, T) -> Result<T>,
    ) -> Result<T> {
        let mut args = args.into_iter();
        let mut stack = Vec::new();
        let underflow = || Error::Internal {
            reason: "a formula has lost an argument".to_owned(),
        };
        for step in &self.steps {
            let value = match step {
                Step::Argument => args.next().ok_or_else(underflow)?,
                Step::Operator(op) => {
                    let right = stack.pop().ok_or_else(underflow)?;
                    apply(stack.pop().ok_or_else(underflow)?, *op, right)?
                }
            };
            stack.push(value);
        }
        stack.pop().ok_or_else(|| underflow().into())
    }
}

impl ScalarUDFImpl for Checked {
    fn name(&self) -> &'static str {
        "arithmetic"
    }

    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        let names = args.iter().map(|arg| arg.schema_name().to_string());
        self.evaluate(names, |left, op, right| Ok(format!("{left} {op} {right}")))
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.result.clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let nullable = args.arg_fields.iter().any(|field| field.is_nullable());
        Ok(Arc::new(Field::new(
            self.name(),
            self.result.clone(),
            nullable,
        )))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        self.evaluate(args.args, |left, op, right| checked(&left, op, &right))
    }
}

pub(crate) fn operator(symbol: &str) -> Option<Operator> {
    Some(match symbol {
        "+" => Operator::Plus,
        "-" => Operator::Minus,
        "*" => Operator::Multiply,
        "/" => Operator::Divide,
        "%" => Operator::Modulo,
        _ => return None,
    })
}

/// Applies an operator to numbers.
pub(crate) fn checked(
    left: &ColumnarValue,
    op: Operator,
    right: &ColumnarValue,
) -> Result<ColumnarValue> {
    let kernel: fn(&dyn Datum, &dyn Datum) -> Result<ArrayRef, ArrowError> = match op {
        Operator::Plus => add,
        Operator::Minus => sub,
        Operator::Divide => div,
        Operator::Modulo => rem,
        _ => mul,
    };
    let result = apply(left, right, kernel).map_err(|error| coded(error, &left.data_type()))?;
    let mut results = match &result {
        ColumnarValue::Array(results) => results.clone(),
        ColumnarValue::Scalar(one) => one.to_array()?,
    };
    check_digits(&results)?;
    if results.data_type().is_floating() {
        results = checked_floats([left, right], op, results)?;
    }
    Ok(match result {
        ColumnarValue::Array(_) => results.into(),
        ColumnarValue::Scalar(_) => ScalarValue::try_from_array(&results, 0)?.into(),
    })
}

/// Fails for decimals of 39 or 77 digits, which fit their bits. Arrow would not print the last one.
pub(super) fn check_digits(values: &ArrayRef) -> Result<(), Error> {
    let narrow = values.as_primitive_opt::<Decimal128Type>();
    let wide = values.as_primitive_opt::<Decimal256Type>();
    if narrow.is_some_and(|all| all.iter().flatten().any(has_too_many_digits))
        || wide.is_some_and(|all| all.validate_decimal_precision(76).is_err())
    {
        return Err(too_many_digits());
    }
    Ok(())
}

pub(super) const fn has_too_many_digits(value: i128) -> bool {
    value.unsigned_abs() >= const { 10_u128.pow(38) }
}

pub(super) fn too_many_digits() -> Error {
    SqlState::OutOfRange.error(
        "a result is out of range for numeric, which has 38 digits with its decimal places, and 20 whole digits without a scale; cast the values to fewer places, as in numeric(38,0), or to float8",
    )
}

pub(super) fn division_by_zero() -> Error {
    SqlState::DivisionByZero.error("division by zero; use nullif(x, 0) to get null instead")
}

/// Fails on a division by zero, an overflow or an underflow. Clears the sign of each NaN, with
/// which it would sort first.
fn checked_floats(sides: [&ColumnarValue; 2], op: Operator, results: ArrayRef) -> Result<ArrayRef> {
    let can_underflow = matches!(op, Operator::Multiply | Operator::Divide);
    let floats = cast(&results, &DataType::Float64)?;
    let floats = floats.as_primitive::<Float64Type>();
    let is_suspect = |result: f64| !result.is_finite() || (can_underflow && result == 0.0);
    if !floats.values().iter().copied().any(is_suspect) {
        return Ok(results);
    }
    let left = cast(&sides[0].to_array(floats.len())?, &DataType::Float64)?;
    let right = cast(&sides[1].to_array(floats.len())?, &DataType::Float64)?;
    let operands = zip(
        left.as_primitive::<Float64Type>().values(),
        right.as_primitive::<Float64Type>().values(),
    );
    for (result, (left, right)) in zip(floats, operands) {
        let Some(result) = result.filter(|result| is_suspect(*result)) else {
            continue;
        };
        if matches!(op, Operator::Divide | Operator::Modulo) && *right == 0.0 && !left.is_nan() {
            return Err(division_by_zero().into());
        }
        let is_exact = result == 0.0 && (*left == 0.0 || *right == 0.0);
        if left.is_finite() && right.is_finite() && !is_exact {
            let kind = Type::of_layout(results.data_type());
            let reason =
                format!("{left:?} {op} {right:?} is out of range for {kind}; scale the values");
            return Err(SqlState::OutOfRange.error(reason).into());
        }
    }
    let unsigned = floats.unary::<_, Float64Type>(|it| if it.is_nan() { f64::NAN } else { it });
    Ok(cast(&unsigned, results.data_type())?)
}

fn coded(error: DataFusionError, layout: &DataType) -> DataFusionError {
    let DataFusionError::ArrowError(cause, _) = &error else {
        return error;
    };
    match cause.as_ref() {
        ArrowError::DivideByZero => division_by_zero().into(),
        ArrowError::ArithmeticOverflow(_) if layout.is_decimal() => too_many_digits().into(),
        ArrowError::ArithmeticOverflow(reason) => {
            let formula = reason.trim_start_matches("Overflow happened on: ");
            let kind = Type::of_layout(layout);
            let reason =
                format!("{formula} is out of range for {kind}; cast a side to a larger type");
            SqlState::OutOfRange.error(reason).into()
        }
        _ => error,
    }
}
