//! Compiles filters and projections that read the clock.

use super::clock::{clock_type, comparison, is_clock, reads_clock};
use super::time::utc_unit;
use super::{Compiler, codec, nullable};
use crate::Emit;
use crate::codec::Codec;
use crate::operator::Operator;
use crate::operator::temporal::{Floor, Index, Temporal, Threshold};
use arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Expr, ExprSchemable, Operator as Sign, binary_expr, col, lit};
use millstream_sql_dialect::unchecked_formula;
use millstream_sql_dialect::windows::{DAY_MS, interval_ms};

const CLOCK: &str = "clock";
/// Longest period that a local time repeats when summer time ends.
pub(super) const REPEATED_MS_MAX: i64 = 2 * 3_600_000;
/// A month before each of the days from March 28 to 31 is the same day.
const MONTH_END_MS: i64 = 4 * DAY_MS;

/// Thresholds of expressions, and the values of rows that are compared with them.
#[derive(Default)]
struct Operands {
    values: Vec<Expr>,
    /// Each threshold with the position of its value.
    thresholds: Vec<(Expr, Option<usize>)>,
}

impl Compiler<'_> {
    /// Returns the operator for a filter or projection, if it reads the clock.
    pub(super) fn temporal(
        &mut self,
        exprs: &[Expr],
        input: usize,
        is_filter: bool,
    ) -> Result<Option<Operator>> {
        if !exprs.iter().any(reads_clock) {
            return Ok(None);
        }
        let mut operands = Operands::default();
        let replaced = exprs.iter().map(|expr| operands.extract(expr.clone()));
        let replaced = replaced.collect::<Result<Vec<_>>>()?;
        let is_compared = operands.thresholds.iter().all(|one| one.1.is_some());
        if self.options.emit == Emit::Stream || !(is_filter || is_compared) {
            return Err(self.refuse_clock());
        }
        let schema = self.schema(input);
        let clock = DFSchema::try_from(Schema::new(vec![Field::new(CLOCK, clock_type(), true)]))?;
        let mut fields = Vec::new();
        let mut thresholds = Vec::new();
        for (position, (expr, index)) in operands.thresholds.iter().enumerate() {
            fields.push(Field::new(name(position), expr.get_type(&clock)?, true));
            thresholds.push(Threshold {
                value: self.expression(&over_column(expr)?, &clock)?,
                index: *index,
            });
        }
        let extended = schema.join(&DFSchema::try_from(Schema::new(fields))?)?;
        if operands.values.is_empty() {
            operands.values.push(lit(true));
        }
        let mut indexes = Vec::new();
        for value in &operands.values {
            indexes.push(Index {
                table: self.new_table(),
                value: self.expression(value, schema)?,
                codec: codec(std::slice::from_ref(value), schema)?,
            });
        }
        Ok(Some(Operator::Temporal(Box::new(Temporal {
            table: self.new_table(),
            input_schema: nullable(schema),
            rows: Codec::of(schema.as_arrow())?,
            indexes,
            clock_schema: nullable(&clock),
            thresholds,
            floor: operands.floor(&exprs[0]).filter(|_| is_filter),
            extended_schema: nullable(&extended),
            expressions: self.expressions(&replaced, &extended)?,
            is_filter,
        }))))
    }

    pub(super) fn refuse_clock(&self) -> DataFusionError {
        self.refuse(
            "this use of now() or current_date",
            "its value changes without any input; a materialized view can compare it with a column, \
             as in WHERE _timestamp > now() - INTERVAL '1 hour', and a query over the result can use it anywhere",
        )
    }
}

impl Operands {
    /// Replaces each threshold of an expression by a column.
    fn extract(&mut self, expr: Expr) -> Result<Expr> {
        let replaced = expr.transform_down(|expr| {
            if let Some((value, sign, threshold)) = compared(&expr) {
                let index = position(&mut self.values, value.clone());
                let column = position(&mut self.thresholds, (threshold.clone(), Some(index)));
                return Ok(Transformed::yes(binary_expr(
                    value.clone(),
                    sign,
                    col(name(column)),
                )));
            }
            if !is_threshold(&expr) {
                return Ok(Transformed::no(expr));
            }
            let column = position(&mut self.thresholds, (expr, None));
            Ok(Transformed::yes(col(name(column))))
        });
        Ok(replaced?.data)
    }

    /// Finds a rising threshold that every row must reach.
    fn floor(&self, condition: &Expr) -> Option<Floor> {
        split_conjunction(condition).into_iter().find_map(|part| {
            let (value, Sign::Gt | Sign::GtEq | Sign::Eq, threshold) = compared(part)? else {
                return None;
            };
            Some(Floor {
                threshold: self.thresholds.iter().position(|one| one.0 == *threshold)?,
                index: self.values.iter().position(|one| one == value)?,
                delay_ms: rises_within_ms(threshold)?,
            })
        })
    }
}

fn name(threshold: usize) -> String {
    format!("__threshold_{threshold}")
}

/// Returns the position of an item, which is added if it is new.
fn position<T: PartialEq>(items: &mut Vec<T>, item: T) -> usize {
    let known = items.iter().position(|other| *other == item);
    known.unwrap_or_else(|| {
        items.push(item);
        items.len() - 1
    })
}

fn is_threshold(expr: &Expr) -> bool {
    reads_clock(expr) && !expr.any_column_refs()
}

/// Splits a comparison of a row's value with a threshold, with the value on the left.
fn compared(expr: &Expr) -> Option<(&Expr, Sign, &Expr)> {
    let binary = comparison(expr)?;
    let left = binary.left.as_ref();
    let right = binary.right.as_ref();
    [(left, binary.op, right), (right, binary.op.swap()?, left)]
        .into_iter()
        .find(|(value, _, threshold)| {
            value.any_column_refs() && !reads_clock(value) && is_threshold(threshold)
        })
}

fn over_column(threshold: &Expr) -> Result<Expr> {
    let replaced = threshold.clone().transform_up(|expr| {
        Ok(if is_clock(&expr) {
            Transformed::yes(col(CLOCK))
        } else {
            Transformed::no(expr)
        })
    });
    Ok(replaced?.data)
}

/// If a threshold rises with the clock, returns the period within which it can also go back.
fn rises_within_ms(expr: &Expr) -> Option<i64> {
    if let Some(formula) = unchecked_formula(expr) {
        return rises_within_ms(&formula);
    }
    let schema = DFSchema::empty();
    let own_ms = match expr.get_type(&schema).ok()? {
        DataType::Timestamp(..) if utc_unit(expr, &schema).is_none() => REPEATED_MS_MAX,
        DataType::Timestamp(..) | DataType::Date32 => 0,
        number if number.is_numeric() => 0,
        _ => return None,
    };
    let (inner, delay_ms): (&Expr, i64) = match expr {
        _ if is_clock(expr) => return Some(0),
        Expr::Cast(cast) => (cast.expr.as_ref(), 0),
        Expr::BinaryExpr(binary) => (
            binary.left.as_ref(),
            delay_of_arithmetic(binary.op, &binary.right)?,
        ),
        Expr::ScalarFunction(call) => match (call.name(), call.args.as_slice()) {
            (
                "date_trunc" | "date_bin",
                [Expr::Literal(..), time] | [Expr::Literal(..), time, Expr::Literal(..)],
            )
            | ("to_unixtime" | "floor" | "round" | "round_even" | "as_number", [time])
            | ("decimal_round", [time, _, Expr::Literal(..)]) => (time, 0),
            ("timezone", [Expr::Literal(..), time]) => (time, REPEATED_MS_MAX),
            ("add_days" | "subtract_days" | "round_time", [time, Expr::Literal(..)]) => (time, 0),
            ("extract", [Expr::Literal(part, _), time])
                if part.to_string().eq_ignore_ascii_case("epoch") =>
            {
                (time, 0)
            }
            _ => return None,
        },
        _ => return None,
    };
    Some(own_ms + delay_ms + rises_within_ms(inner)?)
}

fn delay_of_arithmetic(sign: Sign, constant: &Expr) -> Option<i64> {
    let Some(value) = constant.as_literal() else {
        // The optimizer does not compute the constant parts of a formula.
        let is_number = constant.get_type(&DFSchema::empty()).ok()?.is_numeric();
        return (is_number && matches!(sign, Sign::Plus | Sign::Minus) && !reads_clock(constant))
            .then_some(0);
    };
    let has_months =
        matches!(value.data_type(), DataType::Interval(_)) && interval_ms(constant).is_none();
    match sign {
        Sign::Plus | Sign::Minus => Some(if has_months { MONTH_END_MS } else { 0 }),
        Sign::Multiply | Sign::Divide => {
            (*value > ScalarValue::new_zero(&value.data_type()).ok()?).then_some(0)
        }
        _ => None,
    }
}
