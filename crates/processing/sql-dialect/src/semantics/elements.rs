//! Casts of arrays. The cast of one element is planned as a query of its own, so that all rules for
//! plain values apply to it. As in PostgreSQL, an array keeps its dimensions.

use super::type_of;
use crate::functions::{CUT_LENGTH, CUT_PADDED, parsed_array};
use arrow::array::{Array, ArrayRef, AsArray, Int32Array, ListArray, RecordBatch};
use arrow::buffer::OffsetBuffer;
use arrow::compute::take;
use arrow::datatypes::{DataType, Field, FieldRef, Schema};
use datafusion::common::utils::{list_ndims, take_function_args};
use datafusion::common::{DFSchema, Result};
use datafusion::execution::SessionState;
use datafusion::functions::expr_fn::{left, rtrim};
use datafusion::logical_expr::expr::{Cast, TryCast};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, cast,
    col, lit,
};
use datafusion::physical_expr::PhysicalExpr;
use std::sync::Arc;

const ELEMENT: &str = Field::LIST_FIELD_DEFAULT_NAME;
const NAME: &str = "cast_elements";

/// Rewrites a cast to an array, and returns whether it has changed.
pub(super) fn rewrite(expr: &mut Expr, schema: &DFSchema, state: &SessionState) -> Result<bool> {
    let is_strict = matches!(expr, Expr::Cast(_));
    let (Expr::Cast(Cast { expr: array, field }) | Expr::TryCast(TryCast { expr: array, field })) =
        expr
    else {
        return Ok(false);
    };
    let Some(target) = element(field.data_type()) else {
        return Ok(false);
    };
    let is_parsed = type_of(array, schema).is_string();
    if is_parsed {
        **array = parsed_array(*array.clone());
    }
    let from = type_of(array, schema);
    let Some(source) = element(&from).filter(|source| !source.data_type().is_null()) else {
        return Ok(false);
    };
    let value = Box::new(col(ELEMENT));
    let to = Arc::new(target.as_ref().clone().with_name(""));
    let plain = if is_strict {
        Expr::Cast(Cast::new_from_field(value, to))
    } else {
        Expr::TryCast(TryCast::new_from_field(value, to))
    };
    let source = source
        .as_ref()
        .clone()
        .with_name(ELEMENT)
        .with_nullable(true);
    let row = DFSchema::try_from(Schema::new(vec![source]))?;
    let plan = super::rewrite(super::selection(cut(plain.clone(), field), &row)?, state)?;
    let plan = state
        .analyzer()
        .execute_and_check(plan, state.config_options(), |_, _| {})?;
    let conversion = plan.expressions().swap_remove(0).unalias();
    if conversion == plain && list_ndims(&from) == list_ndims(field.data_type()) {
        return Ok(is_parsed);
    }
    let function = CastElements {
        conversion: Conversion(state.create_physical_expr(conversion, &row)?),
        row: row.inner().clone(),
        result: (1..list_ndims(&from)).fold(DataType::List(target), |inner, _| {
            DataType::new_list(inner, true)
        }),
        signature: Signature::any(1, Volatility::Immutable),
    };
    *expr = ScalarUDF::new_from_impl(function).call(vec![*array.clone()]);
    Ok(true)
}

/// Returns the innermost field of an array.
fn element(array: &DataType) -> Option<FieldRef> {
    let DataType::List(item) = array else {
        return None;
    };
    element(item.data_type()).or_else(|| Some(item.clone()))
}

/// Applies the length of `varchar(n)[]` or `char(n)[]`.
fn cut(text: Expr, array: &Field) -> Expr {
    let length = |mark: &str| array.metadata().get(mark)?.parse::<i64>().ok();
    let cut = match (length(CUT_LENGTH), length(CUT_PADDED)) {
        (Some(length), _) => left(text, lit(length)),
        (_, Some(length)) => rtrim(vec![left(text, lit(length))]),
        _ => return text,
    };
    cast(cut, DataType::Utf8)
}

/// The compiler cannot derive `PartialEq` for a bare `Arc` of this trait (rust-lang/rust#78808).
#[derive(Debug, PartialEq, Eq, Hash)]
struct Conversion<T>(T);

#[derive(Debug, PartialEq, Eq, Hash)]
struct CastElements {
    conversion: Conversion<Arc<dyn PhysicalExpr>>,
    /// Input of `conversion`, with the element as its only column.
    row: Arc<Schema>,
    result: DataType,
    signature: Signature,
}

impl CastElements {
    fn convert(&self, values: &ArrayRef, to: &DataType) -> Result<ArrayRef> {
        let (Some(lists), DataType::List(item)) = (values.as_list_opt::<i32>(), to) else {
            let values = arrow::compute::cast(values, self.row.field(0).data_type())?;
            let rows = RecordBatch::try_new(self.row.clone(), vec![values])?;
            return self
                .conversion
                .0
                .evaluate(&rows)?
                .cast_to(to, None)?
                .into_array(rows.num_rows());
        };
        // The buffer can have elements of other rows, for which the cast must not fail.
        let ranges = Vec::from_iter(
            lists
                .offsets()
                .windows(2)
                .enumerate()
                .map(|(row, ends)| ends[0]..ends[usize::from(lists.is_valid(row))]),
        );
        let offsets = OffsetBuffer::from_lengths(ranges.iter().map(ExactSizeIterator::len));
        let used = Int32Array::from_iter_values(ranges.into_iter().flatten());
        let elements = self.convert(&take(lists.values(), &used, None)?, item.data_type())?;
        Ok(Arc::new(ListArray::try_new(
            item.clone(),
            offsets,
            elements,
            lists.nulls().cloned(),
        )?))
    }
}

impl ScalarUDFImpl for CastElements {
    fn name(&self) -> &'static str {
        NAME
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.result.clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [arrays] = take_function_args(NAME, ColumnarValue::values_to_arrays(&args.args)?)?;
        self.convert(&arrays, &self.result)
            .map(ColumnarValue::Array)
    }
}
