//! Functions that compute one row at a time, each defined by a table entry. A null argument gives
//! null.

use crate::{Error, jsonb};
use arrow::array::{Array, ArrayRef, AsArray, ListArray, StringArray, new_empty_array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::cast;
use arrow::datatypes::{
    DataType, Field, FieldRef, Float64Type, Int64Type, TimeUnit, TimestampMicrosecondType,
};
use chrono::NaiveDateTime;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility,
};
use millstream_schema::Encoder;
use regex::Regex;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Type {
    Boolean,
    Integer,
    Float,
    Text,
    Bytes,
    Timestamp,
    /// An array of texts, or its literal such as `'{a,b}'`.
    Texts,
    /// JSON text. A struct or an array is converted.
    Json,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Definition {
    pub(super) name: &'static str,
    /// Arguments for a message, such as `json, path [, create]`.
    pub(super) usage: &'static str,
    pub(super) arguments: &'static [Type],
    /// Number of arguments that a call must have.
    pub(super) required: usize,
    pub(super) returns: fn() -> FieldRef,
    pub(super) body: fn(&mut Row<'_>) -> Result<Option<ScalarValue>, Error>,
}

#[derive(Debug)]
pub(super) struct ByRow {
    definition: Definition,
    signature: Signature,
    aliases: Vec<String>,
}

/// Arguments of one call, none of which is null.
pub(super) struct Row<'a> {
    columns: &'a [ArrayRef],
    at: usize,
    pub(super) name: &'static str,
    /// The last regular expression, with its source.
    pub(super) regex: Option<(String, Regex)>,
}

impl ByRow {
    /// A function whose name starts with `jsonb_` also gets the name with `json_`.
    pub(super) fn new(definition: Definition) -> Self {
        let rest = definition.name.strip_prefix("jsonb_");
        // That of the JSON functions keeps the order of the text, as PostgreSQL's does.
        let rest = rest.filter(|rest| *rest != "object_keys" && *rest != "contains");
        Self {
            definition,
            signature: Signature::user_defined(Volatility::Immutable),
            aliases: Vec::from_iter(rest.map(|rest| format!("json_{rest}"))),
        }
    }
}

impl PartialEq for ByRow {
    fn eq(&self, other: &Self) -> bool {
        self.definition.name == other.definition.name
    }
}

impl Eq for ByRow {}

impl Hash for ByRow {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.definition.name.hash(state);
    }
}

impl ScalarUDFImpl for ByRow {
    fn name(&self) -> &'static str {
        self.definition.name
    }

    fn aliases(&self) -> &[String] {
        &self.aliases
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let Definition {
            name,
            usage,
            arguments,
            required,
            ..
        } = self.definition;
        let pairs = arguments.iter().zip(types);
        let coerced: Option<Vec<_>> = pairs.map(|(wanted, given)| wanted.coerce(given)).collect();
        let coerced = coerced.filter(|_| (required..=arguments.len()).contains(&types.len()));
        let reason = format!("the arguments do not fit {name}({usage}); correct or cast them");
        Ok(coerced.ok_or(Error::Invalid { reason })?)
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok((self.definition.returns)().data_type().clone())
    }

    fn return_field_from_args(&self, _args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let field = (self.definition.returns)().as_ref().clone();
        Ok(Arc::new(field.with_name(self.definition.name)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let data_type = self.return_type(&[])?;
        if args.number_rows == 0 {
            return Ok(ColumnarValue::Array(new_empty_array(&data_type)));
        }
        let mut columns = Vec::new();
        let values = args.args.iter().zip(&args.arg_fields);
        for ((value, field), wanted) in values.zip(self.definition.arguments) {
            // A constant stays one value for all rows.
            let column = value.to_array(1)?;
            columns.push(match wanted {
                Type::Json if column.data_type().is_nested() => to_json(field, &column)?,
                _ => column,
            });
        }
        let mut row = Row {
            columns: &columns,
            at: 0,
            name: self.definition.name,
            regex: None,
        };
        let null = ScalarValue::try_from(&data_type)?;
        let mut results = Vec::with_capacity(args.number_rows);
        for at in 0..args.number_rows {
            row.at = at;
            let result = if row.has_null() {
                None
            } else {
                (self.definition.body)(&mut row)?
            };
            results.push(result.unwrap_or_else(|| null.clone()));
        }
        let results = ScalarValue::iter_to_array(results)?;
        Ok(ColumnarValue::Array(cast(&results, &data_type)?))
    }
}

fn to_json(field: &FieldRef, column: &ArrayRef) -> Result<ArrayRef, Error> {
    let texts = Encoder::for_results().texts(field, column.as_ref());
    let texts = texts.map_err(|error| invalid(format!("a value has no JSON form: {error}")))?;
    Ok(Arc::new(texts))
}

impl Type {
    fn coerce(self, given: &DataType) -> Option<DataType> {
        let is_text = given.is_string() || given.is_null();
        Some(match self {
            Self::Boolean if is_text || *given == DataType::Boolean => DataType::Boolean,
            Self::Integer if is_text || given.is_integer() => DataType::Int64,
            Self::Float if is_text || given.is_numeric() => DataType::Float64,
            Self::Text | Self::Texts | Self::Json if is_text => DataType::Utf8,
            Self::Bytes if given.is_binary() || given.is_null() => DataType::Binary,
            Self::Timestamp
                if is_text || matches!(given, DataType::Timestamp(..) | DataType::Date32) =>
            {
                DataType::Timestamp(TimeUnit::Microsecond, None)
            }
            Self::Texts if matches!(given, DataType::List(_)) => {
                DataType::new_list(DataType::Utf8, true)
            }
            Self::Json if given.is_nested() => given.clone(),
            _ => return None,
        })
    }
}

impl<'a> Row<'a> {
    /// Returns an argument with the position of this row in it.
    fn get(&self, index: usize) -> Option<(&'a ArrayRef, usize)> {
        let column = self.columns.get(index)?;
        Some((column, self.at.min(column.len() - 1)))
    }

    fn has_null(&self) -> bool {
        let mut arguments = (0..self.columns.len()).filter_map(|index| self.get(index));
        arguments.any(|(column, at)| column.is_null(at))
    }

    /// Returns an empty text for an argument that the call lacks.
    pub(super) fn text(&self, index: usize) -> &'a str {
        let found = self.get(index);
        found.map_or("", |(column, at)| column.as_string::<i32>().value(at))
    }

    pub(super) fn bytes(&self, index: usize) -> &'a [u8] {
        let found = self.get(index);
        found.map_or(&[][..], |(column, at)| column.as_binary::<i32>().value(at))
    }

    pub(super) fn boolean(&self, index: usize) -> Option<bool> {
        let (column, at) = self.get(index)?;
        Some(column.as_boolean().value(at))
    }

    pub(super) fn integer(&self, index: usize) -> Option<i64> {
        let (column, at) = self.get(index)?;
        Some(column.as_primitive::<Int64Type>().value(at))
    }

    pub(super) fn float(&self, index: usize) -> Option<f64> {
        let (column, at) = self.get(index)?;
        Some(column.as_primitive::<Float64Type>().value(at))
    }

    pub(super) fn timestamp(&self, index: usize) -> Option<NaiveDateTime> {
        let (column, at) = self.get(index)?;
        column
            .as_primitive::<TimestampMicrosecondType>()
            .value_as_datetime(at)
    }

    pub(super) fn texts(&self, index: usize) -> Result<Vec<Option<String>>, Error> {
        let found = self.get(index);
        let list = found.and_then(|(column, at)| Some(column.as_list_opt::<i32>()?.value(at)));
        let Some(list) = list else {
            let steps = super::json_path::steps(self.text(index));
            let steps = steps.map_err(|error| invalid(error.to_string()))?;
            return Ok(steps.into_iter().map(Some).collect());
        };
        let texts = list.as_string::<i32>().iter();
        Ok(texts.map(|text| text.map(str::to_owned)).collect())
    }

    pub(super) fn json(&self, index: usize) -> Result<jsonb::Jsonb, Error> {
        jsonb::Jsonb::parse(self.text(index))
    }
}

pub(super) fn invalid(reason: String) -> Error {
    Error::Invalid { reason }
}

pub(super) fn field(data_type: DataType) -> FieldRef {
    Arc::new(Field::new_list_field(data_type, true))
}

pub(super) fn text_field() -> FieldRef {
    field(DataType::Utf8)
}

pub(super) fn texts_field() -> FieldRef {
    field(DataType::List(text_field()))
}

/// Returns one list whose elements are `values`.
pub(super) fn list(values: ArrayRef) -> ScalarValue {
    let ends = OffsetBuffer::from_lengths([values.len()]);
    let item = field(values.data_type().clone());
    ScalarValue::List(Arc::new(ListArray::new(item, ends, values, None)))
}

pub(super) fn text_list<T: AsRef<str>>(texts: impl IntoIterator<Item = Option<T>>) -> ScalarValue {
    list(Arc::new(texts.into_iter().collect::<StringArray>()))
}
