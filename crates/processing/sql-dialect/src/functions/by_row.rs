//! Functions that compute one row at a time, each defined by a table entry. A null argument gives
//! null.

use super::pattern::Pattern;
use crate::{Error, jsonb};
use arrow::array::{Array, ArrayRef, AsArray, ListArray, StringArray, new_empty_array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, FieldRef, Int64Type};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDFImpl, Signature, Volatility,
};
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The result for one row. `None` is null.
pub(super) type Answer = Result<Option<ScalarValue>, Error>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Type {
    Boolean,
    Integer,
    Text,
    Bytes,
    /// An array of texts.
    Texts,
    /// JSON text.
    Json,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Definition {
    pub(super) name: &'static str,
    /// A call can leave out the last ones.
    pub(super) arguments: &'static [Type],
    pub(super) returns: fn() -> FieldRef,
    pub(super) body: fn(&mut Row<'_>) -> Answer,
}

#[derive(Debug)]
pub(super) struct ByRow {
    definition: Definition,
    signature: Signature,
}

/// Arguments of one call, none of which is null.
pub(super) struct Row<'a> {
    columns: &'a [ArrayRef],
    at: usize,
    pub(super) name: &'static str,
    /// The last regular expression, with its flags and pattern.
    pub(super) regex: Option<(String, Pattern)>,
}

impl ByRow {
    pub(super) fn new(definition: Definition) -> Self {
        Self {
            definition,
            signature: Signature::user_defined(Volatility::Immutable),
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

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let given = self.definition.arguments.iter().take(types.len());
        Ok(given.map(|kind| kind.layout()).collect())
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
        // A constant stays one value for all rows.
        let columns = args.args.iter().map(|value| value.to_array(1));
        let columns = columns.collect::<Result<Vec<_>>>()?;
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

impl Type {
    fn layout(self) -> DataType {
        match self {
            Self::Boolean => DataType::Boolean,
            Self::Integer => DataType::Int64,
            Self::Text | Self::Json => DataType::Utf8,
            Self::Bytes => DataType::Binary,
            Self::Texts => DataType::new_list(DataType::Utf8, true),
        }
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

    pub(super) fn texts(&self, index: usize) -> Result<Vec<Option<String>>, Error> {
        let found = self.get(index);
        let list = found.and_then(|(column, at)| Some(column.as_list_opt::<i32>()?.value(at)));
        let list = list.ok_or_else(|| invalid(format!("{} takes an array of texts", self.name)))?;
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
