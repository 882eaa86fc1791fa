//! Casts the rows of a topic to the columns of an outside table, and finds the values that would
//! change. The types alone decide whether a cast exists, so a batch without rows checks a table.

use crate::comment::{Comment, JSON};
use crate::evolve::outside::places;
use crate::evolve::{key_and_value, unit_of};
use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, ListArray, MapArray, RecordBatch, StringArray,
    StructArray,
};
use arrow::compute::cast;
use arrow::compute::kernels::{cmp::distinct, nullif::nullif};
use arrow::datatypes::{DataType, Decimal128Type, Field, FieldRef, Fields, SchemaRef};
use arrow::error::ArrowError;
use arrow::util::display::array_value_to_string;
use millstream_connect::changes::{fixed_point, rounds};
use millstream_schema::ColumnType;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// No float has more digits after the point.
const FLOAT_SCALE: usize = 400;

/// The findings of a cast.
#[derive(Default)]
pub struct Cast {
    /// Reasons by the rows that must not be written.
    pub unfit: BTreeMap<usize, String>,
    /// Sentences whose subject is the table.
    pub warnings: BTreeSet<String>,
}

/// A column, member or element of the table.
#[derive(Clone, Copy)]
struct Place<'a> {
    path: &'a str,
    unit: Option<&'static str>,
    /// Returns the row of a value, unless the value is inside a null.
    row: &'a dyn Fn(usize) -> Option<usize>,
}

impl Cast {
    /// Returns rows for the encoder of a table with the schema `stored`.
    ///
    /// # Errors
    /// A column has no cast, or is required and missing.
    pub fn rows(&mut self, rows: &RecordBatch, stored: &SchemaRef) -> Result<RecordBatch, String> {
        let place = Place {
            path: "",
            unit: None,
            row: &Some,
        };
        match self.members(&rows.clone().into(), stored.fields(), place) {
            Ok(columns) => Ok(columns.into()),
            Err(ArrowError::SchemaError(problem)) => Err(problem),
            Err(error) => Err(error.to_string()),
        }
    }

    fn members(
        &mut self,
        values: &StructArray,
        stored: &Fields,
        outer: Place<'_>,
    ) -> Result<StructArray, ArrowError> {
        let names = Vec::from_iter(stored.iter().map(|it| it.name().as_str()));
        let places = places(&names, values.fields());
        let row = |at: usize| (outer.row)(at).filter(|_| values.is_valid(at));
        let mut members = Vec::new();
        for (index, to) in stored.iter().enumerate() {
            let path = format!("{}.{}", outer.path, to.name());
            let path = path.trim_start_matches('.');
            if let Some(at) = places.iter().position(|it| *it == Some(index)) {
                let place = Place {
                    path,
                    unit: Comment::of_stored(to).unit,
                    row: &row,
                };
                members.push(self.column(values.column(at), &values.fields()[at], to, place)?);
            } else if !to.is_nullable() {
                return Err(ArrowError::SchemaError(format!(
                    "its column {path:?} is required, but the topic's schema has no such field; add the field in a stream, or make the column optional"
                )));
            }
        }
        let (fields, columns): (Vec<_>, Vec<_>) = members.into_iter().unzip();
        StructArray::try_new_with_length(
            fields.into(),
            columns,
            values.nulls().cloned(),
            values.len(),
        )
    }

    /// Returns an optional field, because an unfit value is null until its row is removed.
    fn column(
        &mut self,
        values: &ArrayRef,
        from: &Field,
        to: &Field,
        place: Place<'_>,
    ) -> Result<(FieldRef, ArrayRef), ArrowError> {
        let nulls = values.nulls().cloned();
        let row_of_item = |offsets: &[i32], item: usize| {
            let at = offsets
                .partition_point(|it| *it as usize <= item)
                .checked_sub(1)?;
            (at < values.len() && values.is_valid(at))
                .then_some(at)
                .and_then(place.row)
        };
        let stored: ArrayRef = match (values.data_type(), to.data_type()) {
            (DataType::Struct(_), DataType::Struct(to)) => {
                Arc::new(self.members(values.as_struct(), to, place)?)
            }
            (DataType::List(item), DataType::List(to)) => {
                let list = values.as_list::<i32>();
                let row = &|item| row_of_item(list.value_offsets(), item);
                // The list has the logical type of its items.
                let from = &match ColumnType::of(from) {
                    ColumnType::Array(kind) => kind.mark(item.as_ref().clone()),
                    _ => item.as_ref().clone(),
                };
                let (item, items) = self.column(list.values(), from, to, Place { row, ..place })?;
                Arc::new(ListArray::try_new(
                    item,
                    list.offsets().clone(),
                    items,
                    nulls,
                )?)
            }
            (DataType::Map(..), DataType::Map(entry, _)) => {
                let map = values.as_map();
                let row = &|item| row_of_item(map.value_offsets(), item);
                Arc::new(self.map(map, entry, Place { row, ..place })?)
            }
            _ => self.scalars(values, from, to, place)?,
        };
        for at in (0..stored.len()).filter(|at| stored.is_null(*at)) {
            let is_null = values.is_null(at);
            if (!is_null || !to.is_nullable())
                && let Some(row) = (place.row)(at)
            {
                let problem = if is_null {
                    "null, but the table's column is required".to_owned()
                } else {
                    format!(
                        "{:.80}, which the table's {} column cannot hold exactly",
                        array_value_to_string(values, at).unwrap_or_default(),
                        type_name(to)
                    )
                };
                self.unfit.entry(row).or_insert(format!("its field {:?} is {problem}; correct the record, convert the field in a stream, or change the column", place.path));
            }
        }
        Ok((
            Arc::new(Field::new(to.name(), stored.data_type().clone(), true)),
            stored,
        ))
    }

    /// Keys are not cast, because two of them could become one.
    fn map(
        &mut self,
        map: &MapArray,
        entry: &Field,
        place: Place<'_>,
    ) -> Result<MapArray, ArrowError> {
        let from = map.entries().fields();
        let (key, value) = key_and_value(entry).map_err(ArrowError::SchemaError)?;
        if key.data_type() != map.key_type() {
            return Err(no_cast(&format!("{}.key", place.path), &from[0], key));
        }
        let values = self.column(map.values(), &from[1], value, place)?;
        let entries = StructArray::from(vec![(from[0].clone(), map.keys().clone()), values]);
        let entry = Arc::new(entry.clone().with_data_type(entries.data_type().clone()));
        MapArray::try_new(
            entry,
            map.offsets().clone(),
            entries,
            map.nulls().cloned(),
            false,
        )
    }

    /// Returns null for each value that would change.
    fn scalars(
        &mut self,
        values: &ArrayRef,
        from: &Field,
        to: &Field,
        place: Place<'_>,
    ) -> Result<ArrayRef, ArrowError> {
        use ColumnType as C;
        use DataType as T;
        let Place { path, unit, .. } = place;
        let given = values.data_type();
        let wanted = to.data_type();
        match (ColumnType::of(from), wanted) {
            // The encoder converts the types that Iceberg lacks.
            _ if unit.is_some()
                && unit == unit_of(from)
                && !wanted.is_nested()
                && !matches!(given, T::List(_) | T::Map(..)) =>
            {
                Ok(values.clone())
            }
            _ if given.is_nested() || unit.is_some_and(|it| it != JSON) => {
                Err(no_cast(path, from, to))
            }
            (kind, T::Utf8) if kind != C::Bytes => {
                let texts = cast(values, wanted)?;
                let mut all = texts.as_string::<i32>().iter().flatten();
                if kind.is_number()
                    || given != wanted
                    || (unit_of(from) == Some(JSON) && all.any(|it| it.starts_with('"')))
                {
                    self.warnings.insert(format!("has the {kind} values of column {path} as text; cast it in queries that compare it, or write them to a new table as columns of their own"));
                }
                Ok(texts)
            }
            // Avro lets a decimal have more digits than its type.
            (_, T::Decimal128(precision, _)) if given == wanted => {
                let decimals = values.as_primitive::<Decimal128Type>();
                Ok(Arc::new(
                    decimals
                        .null_if_overflow_precision(*precision)
                        .with_data_type(wanted.clone()),
                ))
            }
            _ if given == wanted => Ok(values.clone()),
            (C::Bytes, T::LargeBinary | T::FixedSizeBinary(_))
            | (C::Time(_), T::Time64(_))
            | (C::Integer(_), T::Int32 | T::Int64)
            | (C::Float32, T::Float64) => cast(values, wanted),
            (kind, _) if kind.is_number() && wanted.is_numeric() => Self::numbers(values, to),
            (C::Timestamp(_), T::Timestamp(_, None))
            | (C::TimestampTz(_), T::Timestamp(_, Some(_))) => {
                let times = cast(values, wanted)?;
                nullif(&times, &distinct(values, &cast(&times, given)?)?)
            }
            (_, T::FixedSizeBinary(16)) if *given == T::Utf8 => {
                let texts = values.as_string::<i32>().iter();
                let ids = texts.map(|it| Some(uuid::Uuid::try_parse(it?).ok()?.into_bytes()));
                cast(&BinaryArray::from_iter(ids), wanted)
            }
            _ => Err(no_cast(path, from, to)),
        }
    }

    /// Casts by decimal digits, so that the float 0.1 is the decimal 0.1.
    fn numbers(values: &ArrayRef, to: &Field) -> Result<ArrayRef, ArrowError> {
        let kind = ColumnType::of(to);
        let is_float = to.data_type().is_floating();
        let scale = match kind {
            ColumnType::Decimal { scale, .. } => scale as usize,
            _ => FLOAT_SCALE,
        };
        let texts = match values.data_type() {
            // Arrow prints no more digits than the type has.
            DataType::Decimal128(_, scale) => cast(
                &cast(values, &DataType::Decimal256(76, *scale))?,
                &DataType::Utf8,
            )?,
            _ => cast(values, &DataType::Utf8)?,
        };
        let exact = texts.as_string::<i32>().iter().map(|text| {
            let Some((plain, is_rounded)) = fixed_point(text?, scale) else {
                return text.filter(|_| is_float).map(str::to_owned);
            };
            // The decoder may have rounded a JSON number with so many digits.
            if *values.data_type() == DataType::Float64
                && plain.replace('.', "").trim_matches(['-', '0']).len() > f64::DIGITS as usize
            {
                return None;
            }
            (!is_rounded && !rounds(&kind, &plain)).then_some(plain)
        });
        cast(&StringArray::from_iter(exact), to.data_type())
    }
}

fn no_cast(path: &str, from: &Field, to: &Field) -> ArrowError {
    ArrowError::SchemaError(format!(
        "its column {path:?} is {}, but the topic has {}; cast the field in a stream, or rename the column so that the sink adds a new one",
        type_name(to),
        type_name(from)
    ))
}

fn type_name(field: &Field) -> String {
    match field.data_type() {
        DataType::Struct(_) => "struct".to_owned(),
        DataType::List(_) => "list".to_owned(),
        DataType::Map(..) => "map".to_owned(),
        DataType::FixedSizeBinary(16) => "uuid".to_owned(),
        _ => ColumnType::of(field).to_string(),
    }
}
