//! Converts the rows of `INSERT` and `UPDATE` to the types of their columns, with PostgreSQL's
//! assignment casts. The writer of records then changes only layouts. It also reads the values of
//! structs, maps, `_key` and `_value`, which can have several types.

use super::{Binder, Bound, Value};
use crate::functions::decimals::{ROUNDED_FORMULA, Size};
use crate::functions::kernel::KernelCall;
use crate::signatures::{Context, can_cast};
use crate::types::{Category, Modifier, Type, Written, is_encoded};
use crate::{Error, SqlState};
use arrow::datatypes::{DataType, FieldRef, Schema};
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::{Expr, LogicalPlan, lit};
use millstream_schema::FREE_NUMERIC;
use millstream_upgrade::Meaning;

/// The table to which a statement writes the rows of a query.
pub struct Targets {
    pub table: String,
    pub columns: Box<Matching>,
}

/// Returns the table's column for each column of the rows, or `None` for one that is left out.
type Matching = dyn Fn(&Schema) -> Vec<Option<FieldRef>> + Send + Sync;

struct Target<'a> {
    table: &'a str,
    field: FieldRef,
    kind: Type,
}

impl Binder<'_> {
    /// Binds a query whose rows go to a table. Each cell of `VALUES` is converted by itself.
    pub(super) fn assigned(&mut self, plan: LogicalPlan, targets: &Targets) -> Result<Bound> {
        let target = |field: FieldRef| Target {
            table: &targets.table,
            kind: Type::of(&field),
            field,
        };
        let fields = (targets.columns)(plan.schema().as_arrow());
        let columns = Vec::from_iter(fields.into_iter().map(|field| field.map(target)));
        let assign = |binder: &Binder<'_>, row: Option<usize>, column: usize, value: Value| {
            let Some(Some(target)) = columns.get(column) else {
                return Ok(value);
            };
            (target.assign(binder, value)).map_err(|error| target.explain(error, row))
        };
        if let LogicalPlan::Values(values) = &plan {
            return self.values(values, &|binder, row, column, value| {
                assign(binder, Some(row), column, value)
            });
        }
        let rows = self.plan(plan)?;
        rows.map(|column, value| assign(self, None, column, value))
    }
}

impl Target<'_> {
    fn assign(&self, binder: &Binder<'_>, mut value: Value) -> Result<Value> {
        let Some(kind) = self.wanted(&value) else {
            return Ok(value);
        };
        if !can_cast(&value.kind, kind, Context::Assignment) {
            return Err(mismatch(&value.kind, kind).into());
        }
        let layout = self.field.data_type();
        let written = Written {
            kind: kind.clone(),
            modifier: digits(layout),
        };
        if *layout == FREE_NUMERIC && binder.meaning >= Meaning::TABLES {
            value = with_kept_digits(binder, value)?;
        }
        value = binder.cast(value, &written)?;
        if layout.is_string() {
            value = value.in_layout(layout)?;
        }
        // A constant that does not fit would fail later, without its row and column.
        let failed = KernelCall::of(&value.expr).and_then(|(call, args)| call.fold(args)?.err());
        failed.map_or(Ok(value), Err)
    }

    /// Returns the type to which a value is converted, or `None` if the writer takes it as it is.
    fn wanted(&self, value: &Value) -> Option<&Type> {
        let is_ready = value.kind == self.kind && value.layout == *self.field.data_type();
        // The statement is refused for the marks of an encoded value, which a cast would remove.
        if is_ready || value.source.as_deref().is_some_and(is_encoded) {
            return None;
        }
        let is_parameter = value.kind == Type::Unknown
            && matches!(value.expr, Expr::Placeholder(_))
            && !crate::slots::is_slot(&value.expr);
        let is_exact_number = value.kind.is_integer() || value.kind == Type::Numeric;
        let is_json = value.kind.is_json() || value.text().is_some_and(is_json_array);
        match &self.kind {
            Type::RecordKey | Type::RecordValue => is_exact_number.then_some(&Type::Text),
            document if document.is_document() => is_parameter.then_some(&Type::Jsonb),
            Type::Json | Type::Jsonb if value.kind.is_document() => None,
            Type::Array(_) if is_json || value.is_null() => None,
            Type::Array(_) if matches!(self.kind.innermost(), Type::Captured(_)) => None,
            Type::Captured(_) => Some(&Type::Text),
            kind => Some(kind),
        }
    }

    fn explain(&self, error: DataFusionError, row: Option<usize>) -> DataFusionError {
        let DataFusionError::External(inner) = error.find_root() else {
            return error;
        };
        let Some(Error::Coded { state, reason }) = inner.downcast_ref() else {
            return error;
        };
        let row = row.map(|row| format!("row {}: ", row + 1));
        let reason = format!(
            "{}a value for the column {:?} does not fit the topic {:?}, so no row was written: {reason}",
            row.unwrap_or_default(),
            self.field.name(),
            self.table
        );
        state.error(reason).into()
    }
}

/// Rounds a number with more places than a free `numeric` has as a product is rounded, so that a small
/// one fails.
fn with_kept_digits(binder: &Binder<'_>, mut value: Value) -> Result<Value> {
    if value.kind == Type::Unknown && value.text().is_some() {
        value = binder.convert(value, &Type::Numeric)?;
    }
    if Size::of(&value.layout).scale <= Size::of(&FREE_NUMERIC).scale {
        return Ok(value);
    }
    let one = lit(ScalarValue::Decimal128(Some(1), 1, 0));
    let rounded = ROUNDED_FORMULA.call(vec![value.expr, lit("*"), one], &FREE_NUMERIC);
    Ok(Value::new(rounded, Type::Numeric, FREE_NUMERIC))
}

fn is_json_array(text: &str) -> bool {
    text.starts_with('[') && text.trim_end().ends_with(']')
}

/// Returns the digits of a decimal, or of the decimals in an array.
fn digits(layout: &DataType) -> Option<Modifier> {
    match layout {
        DataType::List(item) => digits(item.data_type()),
        _ => (layout.is_decimal()).then(|| Modifier::Digits(layout.clone())),
    }
}

fn mismatch(from: &Type, to: &Type) -> Error {
    let instead = match (from.category(), to.category()) {
        (Category::Number, Category::Time) => "a number is not a time; write to_timestamp(seconds)",
        (Category::Time, Category::Number) => {
            "a time is not a number; write extract(epoch FROM time)"
        }
        _ => "cast it",
    };
    let reason = format!("it has the type {from}, expected {to}; {instead}");
    SqlState::DatatypeMismatch.error(reason)
}
