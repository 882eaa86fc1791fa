//! A column of a key, and the bytes that sort as its values do in SQL.

use super::internal;
use crate::Error;
use arrow::array::{ArrayRef, AsArray, StringArray};
use arrow::compute::{SortOptions, cast};
use arrow::datatypes::{DataType, Float64Type, Schema};
use arrow::row::{RowConverter, Rows, SortField};
use datafusion::physical_expr::expressions::{CastExpr, Column};
use datafusion::physical_expr::{PhysicalExprRef, ScalarFunctionExpr};
use millstream_schema::Comparison;
use millstream_schema::layout::{Layout, Part};
use millstream_sql_dialect::{key_function, uuid_key};
use std::ops::Range;
use std::sync::Arc;

/// First byte of each encoded value. It leaves room for a bound above all values.
pub(crate) const VALUE_TAG: u8 = 0;

#[derive(Debug, Clone)]
pub(crate) struct KeyColumn {
    /// Position among the columns of the table.
    pub(crate) index: usize,
    /// Set if the encoding reverses the order. Nulls then come first, as in PostgreSQL.
    pub(crate) is_descending: bool,
    pub(crate) name: String,
    /// Type in the topic's schema. A view can declare a narrower one.
    stored: DataType,
    comparison: Option<Comparison>,
}

/// Types between which a cast keeps the order, and at most rounds to a neighbor.
#[derive(PartialEq)]
enum Family {
    Number,
    Float,
    Text,
    Timestamp { has_zone: bool },
    Only(DataType),
}

impl KeyColumn {
    /// Returns `None` for a type whose order the index cannot keep.
    pub(crate) fn of(layout: &Layout, index: usize, is_descending: bool) -> Option<Self> {
        let declared = layout.schema.fields().get(index)?;
        let stored = match layout.parts[index] {
            Part::Field(at) => layout.values.as_ref()?.fields()[at].arrow(),
            _ => declared.clone(),
        };
        (family(declared.data_type())?.0 == family(stored.data_type())?.0).then(|| Self {
            index,
            is_descending,
            name: declared.name().clone(),
            stored: stored.data_type().clone(),
            comparison: Comparison::of(&stored).filter(|_| *stored.data_type() == DataType::Utf8),
        })
    }

    pub(crate) fn is_float(&self) -> bool {
        self.stored.is_floating()
    }

    /// Returns the range of all encoded values that are not null.
    pub(crate) fn values(&self) -> Range<Vec<u8>> {
        if self.is_descending {
            vec![VALUE_TAG, 1]..vec![VALUE_TAG + 1]
        } else {
            vec![VALUE_TAG]..vec![VALUE_TAG, u8::MAX]
        }
    }

    /// Returns whether an expression has the values by which the index sorts this column.
    pub(crate) fn is(&self, expr: &PhysicalExprRef, schema: &Schema) -> bool {
        let column = match self.comparison.and_then(key_function) {
            Some((name, _)) => argument_of(name, unwrapped(expr, schema)),
            None => Some(expr),
        };
        column.is_some_and(|column| is_column(column, &self.name, schema))
    }

    /// Encodes the values of rows. Each still needs [`VALUE_TAG`] before it.
    pub(crate) fn encode(&self, values: &ArrayRef) -> Result<Rows, Error> {
        let Some((_, key)) = self.comparison.and_then(key_function) else {
            return self.sortable(values.clone());
        };
        let keys = values.as_string::<i32>().iter().map(|text| key(text?));
        self.sortable(Arc::new(keys.collect::<StringArray>()))
    }

    /// Encodes a value that a query converts to the type `via` and then compares with the column.
    /// Returns `None` if either step can change it.
    pub(crate) fn encode_exactly(&self, value: &ArrayRef, via: &DataType) -> Option<Vec<u8>> {
        let key = match self.comparison {
            Some(Comparison::Uuid | Comparison::UnorderedUuid) => {
                Some(uuid_key(value.as_string_opt::<i32>()?.value(0))?)
            }
            Some(number @ Comparison::Number) => {
                let text = cast(value, &DataType::Utf8).ok()?;
                Some(key_function(number)?.1(text.as_string::<i32>().value(0))?)
            }
            Some(_) => return None,
            None => None,
        };
        let is_converted = key.is_none() && via != value.data_type();
        let value = key.map_or_else(
            || value.clone(),
            |key| Arc::new(StringArray::from(vec![key])),
        );
        if is_converted {
            let back = cast(&cast(&value, via).ok()?, value.data_type()).ok()?;
            if family(via)?.0 != family(value.data_type())?.0 || *back != *value {
                return None;
            }
        }
        let (mut encoded, is_exact) = self.encode_operands(&value)?;
        encoded.pop().filter(|_| is_exact)
    }

    /// Encodes values that a query compares with the column, and returns whether none was rounded.
    /// Returns `None` if one is beyond the column's type.
    pub(crate) fn encode_operands(&self, values: &ArrayRef) -> Option<(Vec<Vec<u8>>, bool)> {
        let stored = cast(values, &self.stored).ok()?;
        if family(values.data_type())?.0 != family(&self.stored)?.0
            || stored.null_count() > values.null_count()
        {
            return None;
        }
        let is_exact = !self.is_float()
            && cast(&stored, values.data_type()).is_ok_and(|back| *back == **values);
        let rows = self.sortable(stored).ok()?;
        let tagged = rows.iter().map(|row| [&[VALUE_TAG], row.data()].concat());
        Some((tagged.collect(), is_exact))
    }

    /// Uses Arrow's row format, in which no value is the start of another.
    fn sortable(&self, mut values: ArrayRef) -> Result<Rows, Error> {
        if self.is_float() {
            // SQL has one zero and one NaN.
            let single = |it: f64| if it.is_nan() { f64::NAN } else { it + 0.0 };
            let floats = cast(&values, &DataType::Float64).map_err(internal)?;
            let floats = floats.as_primitive::<Float64Type>();
            values = Arc::new(floats.unary::<_, Float64Type>(single));
        }
        let options = SortOptions::new(self.is_descending, self.is_descending);
        let field = SortField::new_with_options(values.data_type().clone(), options);
        let rows = RowConverter::new(vec![field]).and_then(|one| one.convert_columns(&[values]));
        rows.map_err(internal)
    }
}

pub(crate) fn is_column(expr: &PhysicalExprRef, name: &str, schema: &Schema) -> bool {
    let column = unwrapped(expr, schema).downcast_ref::<Column>();
    column.is_some_and(|column| column.name() == name)
}

/// Removes the calls and casts around an expression that change no value.
pub(crate) fn unwrapped<'a>(expr: &'a PhysicalExprRef, schema: &Schema) -> &'a PhysicalExprRef {
    let widened = || {
        let cast = expr.downcast_ref::<CastExpr>()?;
        let from = match cast.expr().downcast_ref::<Column>() {
            Some(column) => family(schema.field_with_name(column.name()).ok()?.data_type())?,
            None => family(&cast.expr().data_type(schema).ok()?)?,
        };
        let to = family(cast.cast_type())?;
        (from.0 == to.0 && from.1 <= to.1).then(|| cast.expr())
    };
    let inner = argument_of("opaque", expr).or_else(widened);
    inner.map_or(expr, |inner| unwrapped(inner, schema))
}

fn argument_of<'a>(function: &str, expr: &'a PhysicalExprRef) -> Option<&'a PhysicalExprRef> {
    let call = expr.downcast_ref::<ScalarFunctionExpr>()?;
    call.args().first().filter(|_| call.name() == function)
}

/// Returns the family of a type, and a number that is higher for finer types in it.
fn family(data_type: &DataType) -> Option<(Family, i8)> {
    use DataType as T;
    Some(match data_type {
        _ if data_type.is_integer() => (Family::Number, 0),
        _ if data_type.is_string() => (Family::Text, 0),
        T::Float32 => (Family::Float, 0),
        T::Float64 => (Family::Float, 1),
        T::Decimal128(_, scale) | T::Decimal256(_, scale) => (Family::Number, *scale),
        T::Timestamp(unit, zone) => (
            Family::Timestamp {
                has_zone: zone.is_some(),
            },
            *unit as i8,
        ),
        T::Date32 => (Family::Timestamp { has_zone: false }, -1),
        T::Boolean | T::Binary => (Family::Only(data_type.clone()), 0),
        _ => return None,
    })
}
