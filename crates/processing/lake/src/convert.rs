//! Conversion of arrays between the types of topics, of today's table and of older files.

use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, ListArray, MapArray, RecordBatch, RecordBatchOptions,
    StructArray, new_null_array,
};
use arrow::buffer::BooleanBuffer;
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{
    DataType, Decimal128Type, Field, FieldRef, Fields, SchemaRef, TimeUnit,
    TimestampMicrosecondType, TimestampMillisecondType,
};
use arrow::error::ArrowError;
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use std::sync::Arc;

const MICROS_PER_MILLI: i64 = 1000;

/// Returns the Iceberg id of a field of a file or of a stored schema.
#[must_use]
pub fn field_id(field: &Field) -> Option<i32> {
    let id = field.metadata().get(PARQUET_FIELD_ID_META_KEY)?;
    id.parse().ok()
}

/// Converts an array. Members of structs match by field id if both sides have one, and otherwise
/// by name. Missing members are null.
///
/// # Errors
/// A value does not fit into the type.
pub fn convert(array: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    Conversion::default().array(array, to)
}

/// Converts the columns of a batch like the members of a struct in [`convert`].
///
/// # Errors
/// A value does not fit into its type.
pub fn convert_batch(batch: &RecordBatch, to: &SchemaRef) -> Result<RecordBatch, ArrowError> {
    Conversion::default().batch(batch, to)
}

#[derive(Default)]
pub(crate) struct Conversion {
    /// Set for values that go into a file. Those that it can't hold are counted and replaced:
    /// timestamps by the nearest one, and decimals of too many digits by null.
    pub is_storing: bool,
    pub clamped: u64,
}

impl Conversion {
    pub fn batch(
        &mut self,
        batch: &RecordBatch,
        to: &SchemaRef,
    ) -> Result<RecordBatch, ArrowError> {
        let columns = self.members(&StructArray::from(batch.clone()), to.fields())?;
        let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
        RecordBatch::try_new_with_options(to.clone(), columns, &options)
    }

    fn members(&mut self, from: &StructArray, to: &Fields) -> Result<Vec<ArrayRef>, ArrowError> {
        let known = from.fields();
        let mut members = Vec::with_capacity(to.len());
        for (index, field) in to.iter().enumerate() {
            // The search starts where the member usually is.
            let mut places = (index..known.len()).chain(0..index.min(known.len()));
            members.push(match places.find(|place| is_same(&known[*place], field)) {
                Some(place) => self.array(from.column(place), field.data_type())?,
                None => new_null_array(field.data_type(), from.len()),
            });
        }
        Ok(members)
    }

    fn array(&mut self, array: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
        let len = array.len();
        let nulls = array.nulls().cloned();
        Ok(match (array.data_type(), to) {
            (DataType::Decimal128(precision, _), _) if self.is_storing => {
                cast(&self.within_precision(array, *precision), to)?
            }
            (from, _) if from == to => array.clone(),
            (DataType::Struct(_), DataType::Struct(fields)) => {
                let members = self.members(array.as_struct(), fields)?;
                let all = StructArray::try_new_with_length(fields.clone(), members, nulls, len)?;
                Arc::new(all)
            }
            (DataType::Struct(_), DataType::Boolean) => {
                Arc::new(BooleanArray::new(BooleanBuffer::new_set(len), nulls))
            }
            (DataType::Boolean, DataType::Struct(fields)) if fields.is_empty() => {
                Arc::new(StructArray::new_empty_fields(len, nulls))
            }
            (DataType::List(_), DataType::List(item)) => {
                let list = array.as_list::<i32>();
                let items = self.array(list.values(), item.data_type())?;
                let offsets = list.offsets().clone();
                Arc::new(ListArray::try_new(item.clone(), offsets, items, nulls)?)
            }
            (DataType::Map(..), DataType::Map(entry, _)) => {
                Arc::new(self.map(array.as_map(), entry)?)
            }
            (DataType::Time32(_), DataType::Int64) | (DataType::Int64, DataType::Time32(_)) => {
                cast(&cast(array, &DataType::Time64(TimeUnit::Microsecond))?, to)?
            }
            (
                DataType::Timestamp(TimeUnit::Millisecond, _),
                DataType::Timestamp(TimeUnit::Microsecond, zone),
            ) if self.is_storing => {
                cast(array, to).unwrap_or_else(|_| self.nearest_micros(array, zone.clone()))
            }
            _ => cast(array, to)?,
        })
    }

    fn map(&mut self, map: &MapArray, entry: &FieldRef) -> Result<MapArray, ArrowError> {
        let DataType::Struct(fields) = entry.data_type() else {
            return Err(ArrowError::CastError(format!("{entry} is no map entry")));
        };
        let pairs = map.entries().columns().iter().zip(fields.iter());
        let columns = pairs.map(|(column, field)| self.array(column, field.data_type()));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let entries = StructArray::try_new(fields.clone(), columns, None)?;
        let nulls = map.nulls().cloned();
        MapArray::try_new(entry.clone(), map.offsets().clone(), entries, nulls, false)
    }

    /// Avro lets a decimal have more digits than its type. Parquet would cut off its high bytes.
    fn within_precision(&mut self, array: &ArrayRef, precision: u8) -> ArrayRef {
        let decimals = array.as_primitive::<Decimal128Type>();
        let limit = 10_u128.saturating_pow(precision.into());
        let mut values = decimals.values().iter();
        if values.all(|value| value.unsigned_abs() < limit) {
            return array.clone();
        }
        let fitting = decimals.null_if_overflow_precision(precision);
        self.clamped += (fitting.null_count() - decimals.null_count()) as u64;
        Arc::new(fitting.with_data_type(array.data_type().clone()))
    }

    fn nearest_micros(&mut self, array: &ArrayRef, zone: Option<Arc<str>>) -> ArrayRef {
        let millis = array.as_primitive::<TimestampMillisecondType>();
        let overflows = |value: &i64| value.checked_mul(MICROS_PER_MILLI).is_none();
        self.clamped += millis.iter().flatten().filter(overflows).count() as u64;
        let nearest = |value: i64| value.saturating_mul(MICROS_PER_MILLI).max(-i64::MAX);
        let micros = millis.unary::<_, TimestampMicrosecondType>(nearest);
        Arc::new(micros.with_timezone_opt(zone))
    }
}

fn is_same(one: &Field, other: &Field) -> bool {
    match field_id(one).zip(field_id(other)) {
        Some((one, other)) => one == other,
        None => one.name() == other.name(),
    }
}

/// Casts, and fails where Arrow's default would give null.
fn cast(array: &ArrayRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    let options = CastOptions {
        safe: false,
        ..CastOptions::default()
    };
    cast_with_options(array, to, &options)
}
