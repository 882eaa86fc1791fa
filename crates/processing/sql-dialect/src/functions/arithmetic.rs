//! Arithmetic that fails on overflow and on a division by zero, as in PostgreSQL. DataFusion's
//! wraps around, or returns an infinity.

use super::finite::first_undefined;
use crate::{Error, SqlState};
use arrow::array::{Array, ArrayRef, AsArray, Datum, Float64Array};
use arrow::compute::cast;
use arrow::compute::kernels::numeric::{add, div, mul, rem, sub};
use arrow::datatypes::{DataType, Decimal128Type, Field, FieldRef, Float64Type};
use arrow::error::ArrowError;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::binary::BinaryTypeCoercer;
use datafusion::logical_expr::expr::{Cast, ScalarFunction};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    BinaryExpr, ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ReturnFieldArgs,
    ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, binary_expr, lit,
};
use datafusion::optimizer::AnalyzerRule;
use datafusion::physical_expr_common::datum::apply;
use std::sync::Arc;

/// Replaces `+`, `-` and `*` on numbers, and `/` and `%` on floats, by [`Checked`]. Runs after type
/// coercion.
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

fn rewrite(expr: Expr, schema: &DFSchema) -> Result<Transformed<Expr>> {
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
        let is_checked = |side: &DataType| side.is_floating() || (!divides && is_exact(side));
        if is_checked(&of_left) && is_checked(&of_right) {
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

/// Returns whether an expression is a constant of at least 1 in magnitude, so that a division by it
/// needs no check.
fn is_safe_divisor(expr: &Expr) -> bool {
    match expr {
        Expr::Cast(Cast { expr, .. }) => is_safe_divisor(expr),
        Expr::Literal(value, _) => {
            matches!(value.cast_to(&DataType::Float64), Ok(ScalarValue::Float64(Some(value))) if value.abs() >= 1.0)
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

fn is_exact(data_type: &DataType) -> bool {
    data_type.is_integer()
        || matches!(
            data_type,
            DataType::Decimal128(..) | DataType::Decimal256(..)
        )
}

/// Returns the operators of a checked formula, for analysis, or `None` for any other expression.
pub fn unchecked_formula(expr: &Expr) -> Option<Expr> {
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
    signature: Signature,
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
        let function = Self {
            steps,
            result,
            signature: Signature::variadic_any(Volatility::Immutable),
        };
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
        let steps = steps.iter().map(|step| {
            Some(match step.as_str() {
                "" => Step::Argument,
                "+" => Step::Operator(Operator::Plus),
                "-" => Step::Operator(Operator::Minus),
                "*" => Step::Operator(Operator::Multiply),
                "/" => Step::Operator(Operator::Divide),
                "%" => Step::Operator(Operator::Modulo),
                _ => return None,
            })
        });
        Some(Self {
            steps: steps.collect::<Option<_>>()?,
            result: result.parse().ok()?,
            signature: Signature::variadic_any(Volatility::Immutable),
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
        &self.signature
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
        self.evaluate(args.args, |left, op, right| {
            let kernel: fn(&dyn Datum, &dyn Datum) -> Result<ArrayRef, ArrowError> = match op {
                Operator::Plus => add,
                Operator::Minus => sub,
                Operator::Divide => |left, right| check_divisor(left, right, div(left, right)?),
                Operator::Modulo => |left, right| check_divisor(left, right, rem(left, right)?),
                _ => mul,
            };
            let result = apply(&left, &right, |left, right| {
                kernel(left, right).map_err(out_of_range)
            })?;
            let results = match &result {
                ColumnarValue::Array(results) => results.clone(),
                ColumnarValue::Scalar(one) => one.to_array()?,
            };
            check_digits(&results)?;
            match first_undefined(&[left, right], &results)?.as_deref() {
                Some([left, right]) => {
                    let reason = format!(
                        "{left:?} {op} {right:?} is out of range for a float; scale the values down"
                    );
                    Err(Error::Invalid { reason }.into())
                }
                _ => Ok(result),
            }
        })
    }
}

/// Fails for decimals of 39 digits, which fit 128 bits. Arrow would print only the first 38.
pub(super) fn check_digits(values: &ArrayRef) -> Result<(), Error> {
    let decimals = values.as_primitive_opt::<Decimal128Type>();
    if decimals.is_some_and(|all| all.iter().flatten().any(has_too_many_digits)) {
        Err(too_many_digits())
    } else {
        Ok(())
    }
}

pub(super) const fn has_too_many_digits(value: i128) -> bool {
    value.unsigned_abs() >= const { 10_u128.pow(38) }
}

pub(super) fn too_many_digits() -> Error {
    SqlState::OutOfRange.error(
        "a result is out of range for numeric, which has 38 digits with its decimal places; cast the values to fewer places or to DOUBLE PRECISION",
    )
}

/// Fails if a quotient is not a finite number because its divisor is zero.
fn check_divisor(
    left: &dyn Datum,
    right: &dyn Datum,
    quotients: ArrayRef,
) -> Result<ArrayRef, ArrowError> {
    let floats = cast(&quotients, &DataType::Float64)?;
    let floats = floats.as_primitive::<Float64Type>();
    if floats.iter().flatten().all(f64::is_finite) {
        return Ok(quotients);
    }
    let (left, left_is_one) = left.get();
    let (right, right_is_one) = right.get();
    let left = cast(left, &DataType::Float64)?;
    let right = cast(right, &DataType::Float64)?;
    let left = left.as_primitive::<Float64Type>();
    let right = right.as_primitive::<Float64Type>();
    let at =
        |side: &Float64Array, is_one: bool, row: usize| side.value(if is_one { 0 } else { row });
    let is_wrong = (0..floats.len())
        .filter(|row| floats.is_valid(*row))
        .any(|row| at(right, right_is_one, row) == 0.0 && !at(left, left_is_one, row).is_nan());
    if is_wrong {
        Err(ArrowError::DivideByZero)
    } else {
        Ok(quotients)
    }
}

fn out_of_range(error: ArrowError) -> ArrowError {
    match error {
        ArrowError::ArithmeticOverflow(reason) => {
            let formula = reason.trim_start_matches("Overflow happened on: ");
            ArrowError::ComputeError(format!(
                "{formula} is out of range; cast a side to DOUBLE PRECISION"
            ))
        }
        other => other,
    }
}
