//! The *partition value* of a row: the results of the transforms in its table's partition spec. All
//! rows of a data file have the same one. Readers skip files by it, so a wrong one hides rows.
//!
//! Only buckets come from the `iceberg` crate. Its other transforms give a wrong day for some times
//! before 1970, give null for distant ones, and refuse binary columns.

use crate::convert::Conversion;
use crate::evolve::stored_schema;
use crate::{Error, field_id};
use arrow::array::{AsArray, RecordBatch, UInt32Array};
use arrow::datatypes::{DataType, Field, Fields, Schema as ArrowSchema, SchemaRef};
use chrono::{DateTime, Datelike};
use iceberg::arrow::arrow_primitive_to_literal;
use iceberg::spec::{
    Literal, PartitionSpec, PrimitiveLiteral, PrimitiveType, Schema, Struct, Transform, Type,
};
use iceberg::transform::create_transform_function;
use std::collections::HashMap;
use std::sync::Arc;

const HOUR_MICROS: i64 = 3_600_000_000;
/// The calendar repeats after 400 years.
const ERA_DAYS: i64 = 146_097;
const ERA_MONTHS: i64 = 4800;

/// Groups rows by their partition values. The default is that of a table without partitions.
#[derive(Clone, Default, PartialEq)]
pub struct Partitioner(Vec<PartitionField>);

#[derive(Clone, PartialEq)]
struct PartitionField {
    transform: Transform,
    column: String,
    /// The stored schema with only that column, and the structs around it.
    source: SchemaRef,
    result: Type,
}

impl Partitioner {
    pub(crate) fn new(schema: &Schema, spec: &PartitionSpec) -> Result<Self, Error> {
        let stored = stored_schema(schema)?;
        let results = spec.partition_type(schema)?;
        let mut fields = Vec::new();
        for (field, result) in spec.fields().iter().zip(results.fields()) {
            let transform = field.transform;
            let column = schema.name_by_field_id(field.source_id).unwrap_or_default();
            let is_valid = match transform {
                Transform::Bucket(count) | Transform::Truncate(count) => count.cast_signed() > 0,
                other => other != Transform::Unknown && result.field_type.is_primitive(),
            };
            let Some(source) = only(stored.fields(), field.source_id).filter(|_| is_valid) else {
                return Err(Error::Iceberg(format!(
                    "it is partitioned by {transform}({column}); expected identity, bucket, truncate, year, month, day, hour or void of a column of single values"
                )));
            };
            fields.push(PartitionField {
                transform,
                column: column.to_owned(),
                source: Arc::new(ArrowSchema::new(vec![source])),
                result: result.field_type.as_ref().clone(),
            });
        }
        Ok(Self(fields))
    }

    /// Returns each partition value with its ascending row numbers, in the order of the first rows.
    /// The batch is one that an [`crate::Encoder`] takes.
    ///
    /// # Errors
    /// The rows have other columns.
    pub fn split(&self, batch: &RecordBatch) -> Result<Vec<(Struct, UInt32Array)>, Error> {
        let columns = self.0.iter().map(|field| field.values(batch));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        let value = |row: &u32| {
            let row = *row as usize;
            columns.iter().map(move |column| &column[row])
        };
        let rows = Vec::from_iter(0..batch.num_rows() as u32);
        let mut groups: HashMap<Struct, Vec<u32>> = HashMap::new();
        for run in rows.chunk_by(|one, next| value(one).eq(value(next))) {
            let group = groups.entry(value(&run[0]).cloned().collect());
            group.or_default().extend(run);
        }
        let groups = groups
            .into_iter()
            .map(|(value, rows)| (value, UInt32Array::from(rows)));
        let mut groups = Vec::from_iter(groups);
        groups.sort_by_key(|(_, rows)| rows.value(0));
        Ok(groups)
    }

    /// Returns the reason why rows with this value must not be written, if there is one.
    #[must_use]
    pub fn misfit(&self, value: &Struct) -> Option<String> {
        let overflow = Literal::Primitive(PrimitiveLiteral::BelowMin);
        let field = &self.0[value.iter().position(|it| it == Some(&overflow))?];
        Some(format!(
            "its field {:?} is so low that the table's partition {} is below the least {}; correct the record, or widen the column",
            field.column, field.transform, field.result
        ))
    }
}

impl PartitionField {
    fn values(&self, batch: &RecordBatch) -> Result<Vec<Option<Literal>>, Error> {
        let mut conversion = Conversion {
            is_storing: true,
            clamped: 0,
        };
        let mut column = conversion.batch(batch, &self.source)?.column(0).clone();
        while let Some(parent) = column.as_struct_opt() {
            column = parent.flatten().1.remove(0);
        }
        let kind = match (self.transform, column.data_type()) {
            (Transform::Void, _) => return Ok(vec![None; batch.num_rows()]),
            (Transform::Bucket(_), _) => {
                column = create_transform_function(&self.transform)?.transform(column)?;
                PrimitiveType::Int.into()
            }
            (_, DataType::Date32) => PrimitiveType::Date.into(),
            (_, DataType::Timestamp(..)) => PrimitiveType::Timestamp.into(),
            _ => self.result.clone(),
        };
        let values = arrow_primitive_to_literal(&column, &kind)?.into_iter();
        let apply = |value: Option<Literal>| self.apply(value?.as_primitive_literal()?);
        Ok(values.map(apply).collect())
    }

    fn apply(&self, value: PrimitiveLiteral) -> Option<Literal> {
        use PrimitiveLiteral as P;
        use Transform::{Day, Hour, Month, Truncate, Year};
        Some(match (self.transform, value) {
            (Year | Month | Day, P::Int(days)) => self.period(i64::from(days) * 24)?,
            (Year | Month | Day | Hour, P::Long(time)) => {
                self.period(time.div_euclid(HOUR_MICROS))?
            }
            (Truncate(width), value) => {
                Literal::Primitive(self.truncated(value, width).unwrap_or(P::BelowMin))
            }
            // The two zeros share a file, and this gives it the positive one.
            (_, P::Float(number)) => Literal::float(number.0 + 0.0),
            (_, P::Double(number)) => Literal::double(number.0 + 0.0),
            // See `StandIn`.
            (_, P::UInt128(uuid)) => Literal::decimal(uuid.cast_signed()),
            (_, value) => Literal::Primitive(value),
        })
    }

    /// Returns the number of the year, month, day or hour since 1970.
    fn period(&self, hours: i64) -> Option<Literal> {
        let days = hours.div_euclid(24);
        let months = || {
            let date = DateTime::from_timestamp(days.rem_euclid(ERA_DAYS) * 86_400, 0)?;
            let months = i64::from(date.year() - 1970) * 12 + i64::from(date.month0());
            Some(days.div_euclid(ERA_DAYS) * ERA_MONTHS + months)
        };
        let number = match self.transform {
            Transform::Year => months()?.div_euclid(12),
            Transform::Month => months()?,
            Transform::Day => days,
            _ => hours.clamp(i32::MIN.into(), i32::MAX.into()),
        };
        Some(Literal::int(number as i32))
    }

    /// Returns `None` if the column's type can't hold the result.
    fn truncated(&self, value: PrimitiveLiteral, width: u32) -> Option<PrimitiveLiteral> {
        use PrimitiveLiteral as P;
        let floor = |number: i128| number - number.rem_euclid(width.into());
        Some(match (value, self.result.as_primitive_type()?) {
            (P::Int(number), _) => P::Int(floor(number.into()).try_into().ok()?),
            (P::Long(number), _) => P::Long(floor(number.into()).try_into().ok()?),
            (P::Int128(number), PrimitiveType::Decimal { precision, .. }) => {
                let limit = 10_i128.saturating_pow(*precision);
                (floor(number) > -limit).then_some(P::Int128(floor(number)))?
            }
            (P::String(text), _) => P::String(text.chars().take(width as usize).collect()),
            (P::Binary(bytes), _) => P::Binary(bytes[..bytes.len().min(width as usize)].to_vec()),
            _ => return None,
        })
    }
}

/// Returns the field with this id inside its structs, without their other members. All are optional,
/// because the sink splits its rows before it has removed those with a forbidden null.
fn only(fields: &Fields, id: i32) -> Option<Field> {
    fields.iter().find_map(|field| {
        let kind = match field.data_type() {
            DataType::Struct(members) => DataType::Struct(vec![only(members, id)?].into()),
            kind => (field_id(field) == Some(id)).then(|| kind.clone())?,
        };
        Some(
            field
                .as_ref()
                .clone()
                .with_data_type(kind)
                .with_nullable(true),
        )
    })
}
