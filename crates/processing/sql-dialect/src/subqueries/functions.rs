//! Functions in the plans of subqueries that have become joins.

use crate::error::SqlState;
use arrow::array::{ArrayRef, AsArray, new_null_array};
use arrow::datatypes::{DataType, Field, FieldRef, Int64Type};
use arrow::row::{RowConverter, SortField};
use datafusion::common::Result;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use std::sync::{Arc, LazyLock};

static SIGNATURE: LazyLock<Signature> =
    LazyLock::new(|| Signature::variadic_any(Volatility::Immutable));

/// Encodes values as bytes, so that `=` also matches nulls. DataFusion's joins match nulls in all
/// their keys or in none, and its optimizer adds keys to them.
pub(super) fn row_id(values: Vec<Expr>) -> Expr {
    ScalarUDF::from(Function::RowId).call(values)
}

/// Returns a form of a value that `max` passes on unchanged, unlike NaN and the marks in a list.
pub(super) fn packed(value: Expr, field: &Field) -> Expr {
    if is_plain(field.data_type()) {
        value
    } else {
        row_id(vec![value])
    }
}

/// Returns the value of a scalar subquery with the column `field` from its [`packed`] form, or fails
/// if the count of its rows is above one.
pub(super) fn single_value(field: &Field, value_and_count: [Expr; 2]) -> Expr {
    let field = Arc::new(field.clone().with_nullable(true));
    ScalarUDF::from(Function::SingleValue(field)).call(value_and_count.into())
}

#[derive(Debug, PartialEq, Eq, Hash)]
enum Function {
    RowId,
    SingleValue(FieldRef),
}

impl Function {
    fn field(&self) -> FieldRef {
        match self {
            Self::RowId => Arc::new(Field::new("row_id", DataType::Binary, true)),
            Self::SingleValue(field) => field.clone(),
        }
    }
}

impl ScalarUDFImpl for Function {
    fn name(&self) -> &'static str {
        match self {
            Self::RowId => "row_id",
            Self::SingleValue(_) => "single_value",
        }
    }

    fn signature(&self) -> &Signature {
        &SIGNATURE
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.field().data_type().clone())
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(self.field())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = args.args.iter().map(|one| one.to_array(args.number_rows));
        let arrays = arrays.collect::<Result<Vec<_>>>()?;
        if *self == Self::RowId {
            let fields = arrays
                .iter()
                .map(|one| SortField::new(one.data_type().clone()));
            let rows = RowConverter::new(fields.collect())?.convert_columns(&arrays)?;
            return Ok(ColumnarValue::Array(Arc::new(rows.try_into_binary()?)));
        }
        if let Some(rows @ 2..) = arrow::compute::max(arrays[1].as_primitive::<Int64Type>()) {
            let reason = format!(
                "more than one row returned by a subquery used as an expression: it has {rows}; use an aggregate, or ORDER BY with LIMIT 1"
            );
            return Err(SqlState::CardinalityViolation.error(reason).into());
        }
        unpack(&arrays[0], self.field().data_type()).map(ColumnarValue::Array)
    }
}

fn is_plain(kind: &DataType) -> bool {
    kind.is_string() || kind.is_primitive() && !kind.is_floating()
}

fn unpack(values: &ArrayRef, kind: &DataType) -> Result<ArrayRef> {
    if is_plain(kind) {
        return Ok(values.clone());
    }
    let converter = RowConverter::new(vec![SortField::new(kind.clone())])?;
    let null = converter.convert_columns(&[new_null_array(kind, 1)])?;
    let parser = converter.parser();
    let rows = values.as_binary::<i32>().iter();
    let rows = rows.map(|bytes| bytes.map_or(null.row(0), |bytes| parser.parse(bytes)));
    let columns = converter.convert_rows(rows)?;
    Ok(arrow::compute::cast(&columns[0], kind)?)
}
