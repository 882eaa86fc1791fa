//! Converts arguments to the values of records, and the values of output records to results.

use crate::Error;
use crate::both::user_function::{Returns, SqlFunction};
use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, ListArray, RecordBatch, RecordBatchOptions, StringArray,
    StructArray, new_empty_array,
};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType, Field, FieldRef, Fields, Schema};
use arrow::json::ReaderBuilder;
use millstream_connect::changes::fixed_point;
use millstream_record::BinaryColumn;
use millstream_schema::{Encoder, JSON_TEXT};
use millstream_sql_dialect::{Type, unsupported, uuid_key, written_field};
use serde_json::Value;
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

/// Length of the longest decimal. Arrow's parser counts digits in a byte, which must not overflow.
const NUMBER_CHARS_MAX: usize = 80;

/// Reason why a value cannot be converted.
pub(crate) type Mismatch = Box<dyn std::error::Error>;

/// The signature of a function in Arrow's types.
pub(crate) struct Types {
    pub(crate) arguments: Fields,
    /// The result. That of a table function is a list of structs.
    pub(crate) result: FieldRef,
    /// Columns of a table function.
    pub(crate) columns: Option<Fields>,
    /// Set if arguments and results are always JSON, as they are for a body in JavaScript.
    is_always_json: bool,
}

impl Types {
    pub(crate) fn of(function: &SqlFunction) -> Result<Self, Error> {
        let fields = |columns: &[(String, String)]| {
            let fields = columns.iter().map(|(name, sql_type)| field(name, sql_type));
            fields.collect::<Result<Fields, Error>>()
        };
        let (result, columns) = match &function.returns {
            Returns::Value(sql_type) => (field(&function.name, sql_type)?, None),
            Returns::Table(columns) => {
                let columns = fields(columns)?;
                let rows = DataType::new_list(DataType::Struct(columns.clone()), true);
                (Field::new(&function.name, rows, true), Some(columns))
            }
        };
        Ok(Self {
            arguments: fields(&function.arguments)?,
            result: Arc::new(result),
            columns,
            is_always_json: function.body().is_some(),
        })
    }

    /// Returns one value per row: a single text or binary argument, or a JSON object of all.
    pub(crate) fn encode(
        &self,
        arrays: Vec<ArrayRef>,
        rows: usize,
    ) -> Result<BinaryColumn, Mismatch> {
        if let [only] = arrays.as_slice()
            && !self.is_always_json
        {
            if let Some(texts) = only.as_string_opt::<i32>() {
                return Ok(bytes_of(texts));
            }
            if let Some(values) = only.as_binary_opt::<i32>() {
                return Ok(values.iter().collect());
            }
        }
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let schema = Arc::new(Schema::new(self.arguments.clone()));
        let batch = RecordBatch::try_new_with_options(schema, arrays, &options)?;
        let mut values = BinaryColumn::new();
        Encoder::for_results().encode(&batch, &mut values)?;
        Ok(values)
    }

    /// Returns the result of each row. `counts` has the number of `values` of each row.
    pub(crate) fn decode(&self, values: &[&[u8]], counts: &[usize]) -> Result<ArrayRef, Mismatch> {
        if let Some(columns) = &self.columns {
            let rows = table(columns, values)?;
            let item = Arc::new(Field::new_list_field(rows.data_type().clone(), true));
            let offsets = OffsetBuffer::from_lengths(counts.iter().copied());
            return Ok(Arc::new(ListArray::try_new(
                item,
                offsets,
                Arc::new(rows),
                None,
            )?));
        }
        let mut values = values.iter().copied();
        let by_row = counts
            .iter()
            .map(|count| if *count == 0 { None } else { values.next() });
        let by_row: Vec<Option<&[u8]>> = by_row.collect();
        match self.result.data_type() {
            _ if self.is_always_json => from_json(&self.result, by_row),
            DataType::Binary => Ok(Arc::new(BinaryArray::from(by_row))),
            DataType::Utf8 if !is_json(&self.result) => normalized(&self.result, texts(by_row)?),
            _ => from_json(&self.result, by_row),
        }
    }
}

/// Returns whether a column has the SQL type `json`.
pub(crate) fn is_json(field: &Field) -> bool {
    field.metadata().contains_key(JSON_TEXT)
}

fn field(name: &str, sql_type: &str) -> Result<Field, Error> {
    let unknown = || Error::Invalid {
        reason: format!(
            "{name} has the type {sql_type}, expected text, bytea, json, boolean, a number, a date, a time, or an array of these"
        ),
    };
    let field = written_field(name, sql_type).map_err(|_| unknown())?;
    if let Type::Array(element) = Type::of(&field)
        && matches!(*element, Type::Json | Type::Jsonb | Type::Uuid)
    {
        let instead = "declare it as json or text[]";
        return Err(unsupported(
            &format!("the type {sql_type} of {name}"),
            instead,
        ));
    }
    from_json(&field, Vec::new()).map_err(|_| unknown())?;
    Ok(field)
}

/// Gives each `uuid` the one spelling on which comparisons rely.
fn normalized(field: &Field, values: ArrayRef) -> Result<ArrayRef, Mismatch> {
    if Type::of(field) != Type::Uuid {
        return Ok(values);
    }
    let uuid =
        |text| uuid_key(text).ok_or_else(|| format!("{text:.NUMBER_CHARS_MAX$} is not a uuid"));
    let texts = values.as_string::<i32>().iter();
    let uuids = texts.map(|text| text.map(uuid).transpose());
    Ok(Arc::new(uuids.collect::<Result<StringArray, _>>()?))
}

fn bytes_of(texts: &StringArray) -> BinaryColumn {
    let mut values = BinaryColumn::with_capacity(texts.len(), texts.value_data().len());
    texts
        .iter()
        .for_each(|text| values.push(text.map(str::as_bytes)));
    values
}

fn texts(values: Vec<Option<&[u8]>>) -> Result<ArrayRef, Mismatch> {
    Ok(Arc::new(StringArray::try_from_binary(BinaryArray::from(
        values,
    ))?))
}

/// Converts JSON objects to rows. A missing member is NULL.
fn table(columns: &Fields, values: &[&[u8]]) -> Result<StructArray, Mismatch> {
    let mut members = vec![Vec::new(); columns.len()];
    for value in values {
        let row: HashMap<String, &RawValue> = serde_json::from_slice(value)
            .map_err(|error| format!("a row is not a JSON object: {error}"))?;
        for (column, members) in columns.iter().zip(&mut members) {
            let member = row.get(column.name()).copied().map(RawValue::get);
            members.push(member.filter(|text| *text != "null").map(str::as_bytes));
        }
    }
    let mut arrays = Vec::new();
    for (column, members) in columns.iter().zip(members) {
        let array = from_json(column, members);
        arrays.push(array.map_err(|error| format!("column {:?}: {error}", column.name()))?);
    }
    Ok(StructArray::try_new(columns.clone(), arrays, None)?)
}

fn from_json(field: &Field, values: Vec<Option<&[u8]>>) -> Result<ArrayRef, Mismatch> {
    // Arrow's decoder would read several values from one text, and does not limit their depth.
    for value in values.iter().flatten() {
        serde_json::from_slice::<Value>(value).map_err(|error| format!("not JSON: {error}"))?;
    }
    if is_json(field) {
        return texts(values);
    }
    let mut decoder = ReaderBuilder::new_with_field(field.clone())
        .with_batch_size(values.len() + 1)
        .with_coerce_primitive(true)
        .build_decoder()?;
    for value in values {
        let json = std::str::from_utf8(value.unwrap_or(b"null"))?.trim();
        decoder.decode(checked(json, field.data_type())?.as_bytes())?;
        decoder.decode(b"\n")?;
    }
    let batch = decoder.flush()?;
    match batch {
        Some(batch) => normalized(field, batch.column(0).clone()),
        None => Ok(new_empty_array(field.data_type())),
    }
}

/// Prepares a value for Arrow's decoder, which would cut 0.7 * 3 off at 2.09, read a number as a time
/// in its own unit, and move a date to the day in UTC.
fn checked<'a>(json: &'a str, data_type: &DataType) -> Result<Cow<'a, str>, Mismatch> {
    let out_of_range = || format!("{json:.NUMBER_CHARS_MAX$} is not a number in its range");
    let scale = match data_type {
        _ if json == "null" => return Ok(json.into()),
        DataType::List(item) => {
            let items: Vec<&RawValue> = serde_json::from_str(json)?;
            let items = items.iter().map(|it| checked(it.get(), item.data_type()));
            let items = items.collect::<Result<Vec<_>, _>>()?;
            return Ok(format!("[{}]", items.join(",")).into());
        }
        DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale) => {
            usize::try_from(*scale).map_err(|_| "a negative scale is not supported")?
        }
        other if other.is_integer() && json.parse::<i64>().is_err() => 0,
        other if other.is_temporal() && !json.starts_with('"') => {
            let expected = "a text, such as \"2026-07-01T12:00:00Z\" for a timestamp";
            return Err(format!("expected {expected}, found {json:.NUMBER_CHARS_MAX$}").into());
        }
        DataType::Time32(_) | DataType::Time64(_) if !json.contains(':') => {
            return Err(format!("expected HH:MM:SS, found {json:.NUMBER_CHARS_MAX$}").into());
        }
        DataType::Date32 => match json.split_once(['T', 't', ' ']) {
            Some((day, _)) => return Ok(format!("{day}\"").into()),
            None => return Ok(json.into()),
        },
        DataType::Float32 if json.parse().is_ok_and(f32::is_infinite) => {
            return Err(out_of_range().into());
        }
        _ => return Ok(json.into()),
    };
    let (digits, _) = fixed_point(json.trim_matches('"'), scale)
        .filter(|(digits, _)| digits.len() <= NUMBER_CHARS_MAX)
        .ok_or_else(out_of_range)?;
    // Without quotes, Arrow would read an integer beyond the range as a float.
    Ok(format!("\"{digits}\"").into())
}
