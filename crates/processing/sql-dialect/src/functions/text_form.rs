//! Conversions of times, intervals, numbers and arrays to text, which Arrow spells differently
//! from PostgreSQL.

use super::array_text::parsed_array;
use super::by_row::{Definition, Type, invalid, text_field};
use crate::statement::unsupported;
use crate::{Error, SqlState, interval_text, time_text, value_text};
use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{
    DataType, Float32Type, Float64Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType,
    TimeUnit,
};
use arrow::util::display::array_value_to_string;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::utils::take_function_args;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};
use std::sync::Arc;

pub(super) const NAME: &str = "text_form";
/// Type of a `numeric` without a scale. PostgreSQL keeps a scale with each such value, and we do not.
const NUMERIC: DataType = DataType::Decimal128(38, 10);
/// Functions for which DataFusion converts any argument to text, in Arrow's spelling.
const TAKING_TEXT: [&str; 13] = [
    "character_length",
    "left",
    "right",
    "lpad",
    "rpad",
    "reverse",
    "translate",
    "string_agg",
    "split_part",
    "overlay",
    "regexp_replace",
    "substr_index",
    "find_in_set",
];

/// Prepares the text of an interval for Arrow's cast, which cannot read `02:30:00`.
pub(super) const INTERVAL_WORDS: Definition = Definition {
    name: "interval_words",
    usage: "text",
    arguments: &[Type::Text],
    required: 1,
    returns: text_field,
    body: |row| {
        let text = row.text(0);
        Ok(Some(
            interval_text(text)
                .unwrap_or_else(|| text.to_owned())
                .into(),
        ))
    },
};

/// Prepares the text of a time for Arrow's cast, which takes a number for nanoseconds.
pub(super) const TIME_OF_DAY: Definition = Definition {
    name: "time_of_day",
    body: |row| match time_text(row.text(0)) {
        Some(time) => Ok(Some(time.into())),
        None => Err(invalid(format!(
            "{:?} is not a time such as '10:30'",
            row.text(0)
        ))),
    },
    ..INTERVAL_WORDS
};

/// Returns the values as a cast to text spells them, or `None` if Arrow's cast does the same.
pub fn postgres_texts(values: &ArrayRef) -> Result<Option<StringArray>> {
    differs(values.data_type())
        .then(|| texts(values))
        .transpose()
}

/// Refuses the conversions to text for which PostgreSQL has another result, or none.
pub(crate) fn check(plan: &LogicalPlan) -> Result<()> {
    let mut has_numeric = false;
    let mut prints_padding = false;
    plan.apply_with_subqueries(|node| {
        let schema = merge_schema(&node.inputs());
        let type_of =
            |value: &Expr| element_type(value.get_type(&schema).unwrap_or(DataType::Null));
        let mut visit = |part: &Expr| {
            has_numeric |= matches!(part, Expr::Column(_) | Expr::Cast(_) | Expr::TryCast(_))
                && type_of(part) == NUMERIC;
            let (name, args) = match part {
                Expr::ScalarFunction(call) => (call.name(), call.args.as_slice()),
                Expr::AggregateFunction(call) => (call.func.name(), call.params.args.as_slice()),
                Expr::WindowFunction(call) => (call.fun.name(), call.params.args.as_slice()),
                _ => ("", &[][..]),
            };
            if TAKING_TEXT.contains(&name) && args.iter().any(|value| differs(&type_of(value))) {
                let what = format!("{name} of a time or a fraction");
                return Err(unsupported(&what, "cast the value to text").into());
            }
            let printed = match part {
                Expr::Cast(_) | Expr::TryCast(_) if !type_of(part).is_string() => Vec::new(),
                Expr::Cast(cast) => vec![&*cast.expr],
                Expr::TryCast(cast) => vec![&*cast.expr],
                Expr::BinaryExpr(both) if is_chain(part) => vec![&*both.left, &*both.right],
                _ if matches!(name, "concat" | "concat_ws" | "format" | "array_to_string") => {
                    args.iter().collect()
                }
                _ => Vec::new(),
            };
            // Every result of arithmetic on a `numeric` without a scale has such a type.
            let is_padded = |value: &Expr| {
                !is_chain(value) && matches!(type_of(value), DataType::Decimal128(38, 10..))
            };
            prints_padding |= printed.into_iter().any(is_padded) && type_of(part).is_string();
            Ok(TreeNodeRecursion::Continue)
        };
        node.apply_expressions(|expr| expr.apply(&mut visit))
    })?;
    if has_numeric && prints_padding {
        Err(unknown_scale().into())
    } else {
        Ok(())
    }
}

/// Converts the operands that an expression takes as text, and returns whether there were any.
pub(super) fn rewrite(expr: &mut Expr, schema: &DFSchema) -> bool {
    let type_of = |value: &Expr| value.get_type(schema).unwrap_or(DataType::Null);
    let has_such_elements = |array: &Expr| matches!(type_of(array), DataType::List(item) if !item.data_type().is_nested() && differs(item.data_type()));
    if let Expr::ScalarFunction(call) = expr
        && call.name() == "array_to_string"
        && let Some(array) = call
            .args
            .first_mut()
            .filter(|array| has_such_elements(array))
    {
        *array = parsed_array(text_form(array));
        return true;
    }
    let operands = match expr {
        Expr::Cast(cast) if cast.field.data_type().is_string() => vec![cast.expr.as_mut()],
        Expr::TryCast(cast) if cast.field.data_type().is_string() => vec![cast.expr.as_mut()],
        Expr::BinaryExpr(both) if both.op == Operator::StringConcat => {
            let sides = vec![both.left.as_mut(), both.right.as_mut()];
            if sides
                .iter()
                .all(|side| is_chain(side) || !differs(&type_of(side)))
                || sides.iter().any(|side| type_of(side).is_nested())
            {
                return false;
            }
            sides
        }
        Expr::ScalarFunction(call) if matches!(call.name(), "concat" | "concat_ws" | "format") => {
            call.args.iter_mut().collect()
        }
        _ => return false,
    };
    let mut is_changed = false;
    for value in operands
        .into_iter()
        .filter(|value| differs(&type_of(value)))
    {
        *value = text_form(value);
        is_changed = true;
    }
    is_changed
}

/// Returns whether a value is a result of `||`. The types of all parts of such a chain would take
/// quadratic time.
fn is_chain(value: &Expr) -> bool {
    matches!(value, Expr::BinaryExpr(inner) if inner.op == Operator::StringConcat)
}

fn element_type(data_type: DataType) -> DataType {
    match data_type {
        DataType::List(item) => element_type(item.data_type().clone()),
        other => other,
    }
}

fn unknown_scale() -> Error {
    unsupported(
        "the text of a numeric without a scale, which is numeric(38, 10),",
        "state its decimal places, as in price::numeric(12, 2)::text",
    )
}

fn text_form(value: &mut Expr) -> Expr {
    ScalarUDF::new_from_impl(TextForm::new()).call(vec![std::mem::take(value)])
}

fn differs(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(item) => !item.data_type().is_nested() || differs(item.data_type()),
        DataType::Date32 => false,
        other => other.is_floating() || other.is_temporal() || *other == NUMERIC,
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct TextForm(Signature);

impl TextForm {
    pub(super) fn new() -> Self {
        Self(Signature::any(1, Volatility::Immutable))
    }
}

impl ScalarUDFImpl for TextForm {
    fn name(&self) -> &'static str {
        NAME
    }

    /// Like a cast, it adds nothing to the name of a column.
    fn schema_name(&self, args: &[Expr]) -> Result<String> {
        take_function_args(NAME, args).map(|[value]| value.schema_name().to_string())
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [values] = take_function_args(NAME, ColumnarValue::values_to_arrays(&args.args)?)?;
        Ok(ColumnarValue::Array(Arc::new(texts(&values)?)))
    }
}

fn texts(values: &ArrayRef) -> Result<StringArray> {
    let nulls = values.logical_nulls();
    let is_valid = |row: usize| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
    let each = |text: &dyn Fn(usize) -> Result<String>| -> Result<StringArray> {
        (0..values.len())
            .map(|row| is_valid(row).then(|| text(row)).transpose())
            .collect()
    };
    let times = |unit: &TimeUnit, text: &dyn Fn(i64) -> Option<String>| -> Result<StringArray> {
        let ticks = cast(values, &DataType::Int64)?;
        each(&|row| {
            let ticks = ticks.as_primitive::<Int64Type>().value(row);
            let failure = || {
                SqlState::OutOfRange.error(format!("the time {ticks} ({unit:?}s) is out of range"))
            };
            Ok(micros(ticks, *unit).and_then(text).ok_or_else(failure)?)
        })
    };
    match values.data_type() {
        DataType::Timestamp(unit, None) => times(unit, &value_text::timestamp),
        DataType::Timestamp(unit, Some(zone)) => {
            let zone = Some(zone.parse()?);
            times(unit, &|micros| value_text::instant(micros, zone))
        }
        DataType::Time64(unit) => times(unit, &|micros| Some(value_text::time(micros))),
        DataType::Duration(unit) => times(unit, &|micros| {
            let days = i32::try_from(micros / value_text::DAY_MICROS).ok()?;
            let nanos = micros % value_text::DAY_MICROS * 1_000;
            Some(value_text::interval(IntervalMonthDayNano::new(
                0, days, nanos,
            )))
        }),
        _ => each(&|row| text(values, row)),
    }
}

const fn micros(ticks: i64, unit: TimeUnit) -> Option<i64> {
    match unit {
        TimeUnit::Second => ticks.checked_mul(1_000_000),
        TimeUnit::Millisecond => ticks.checked_mul(1_000),
        TimeUnit::Microsecond => Some(ticks),
        TimeUnit::Nanosecond => Some(ticks.div_euclid(1_000)),
    }
}

fn text(values: &ArrayRef, row: usize) -> Result<String> {
    if let Some(intervals) = values.as_primitive_opt::<IntervalMonthDayNanoType>() {
        return Ok(value_text::interval(intervals.value(row)));
    }
    Ok(match values.data_type() {
        DataType::Float32 => value_text::float(values.as_primitive::<Float32Type>().value(row), 6),
        DataType::Float64 => value_text::float(values.as_primitive::<Float64Type>().value(row), 15),
        DataType::Boolean if values.as_boolean().value(row) => "t".to_owned(),
        DataType::Boolean => "f".to_owned(),
        DataType::List(item) => {
            let elements = texts(&values.as_list::<i32>().value(row))?;
            let elements = elements.iter().map(|element| match element {
                None => "NULL".to_owned(),
                Some(inner) if item.data_type().is_nested() => inner.to_owned(),
                Some(plain) => value_text::element(plain),
            });
            format!("{{{}}}", Vec::from_iter(elements).join(","))
        }
        numeric if *numeric == NUMERIC => return Err(unknown_scale().into()),
        bytes if bytes.is_binary() => format!("\\x{}", array_value_to_string(values, row)?),
        _ => array_value_to_string(values, row)?,
    })
}
