//! Functions that build JSON. Their results are text whose field is marked as JSON, so that they
//! nest. `jsonb_agg` is `array_agg` between two of them; see [`crate::syntax`].

use crate::Error;
use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::utils::take_function_args;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, TypeSignature, Volatility,
};
use millstream_schema::{Encoder, JSON_TEXT};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Function {
    Object,
    Array,
    /// Converts any value.
    Value,
    /// Checks JSON text, and joins a list of such texts to an array.
    Parse,
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct JsonBuild {
    function: Function,
    name: &'static str,
    signature: Signature,
    aliases: Vec<String>,
}

impl JsonBuild {
    pub(super) fn all() -> [Self; 4] {
        let names = [
            (Function::Object, "jsonb_build_object"),
            (Function::Array, "jsonb_build_array"),
            (Function::Value, "to_jsonb"),
            (Function::Parse, "jsonb_in"),
        ];
        names.map(|(function, name)| Self {
            function,
            name,
            signature: Signature::one_of(
                vec![TypeSignature::Nullary, TypeSignature::VariadicAny],
                Volatility::Immutable,
            ),
            aliases: vec![name.replace("jsonb", "json")],
        })
    }
}

/// Converts a value that clients get as `jsonb` although it is not JSON text: a struct, a map, or
/// an array of those.
pub(crate) fn nested_as_json(value: &Expr, schema: &DFSchema) -> Option<Expr> {
    let mut element = value.get_type(schema).ok()?;
    while let DataType::List(item) = &element {
        element = item.data_type().clone();
    }
    matches!(element, DataType::Struct(_) | DataType::Map(..)).then(|| {
        let [_, _, to_jsonb, _] = JsonBuild::all();
        ScalarUDF::new_from_impl(to_jsonb).call(vec![value.clone()])
    })
}

impl ScalarUDFImpl for JsonBuild {
    fn name(&self) -> &'static str {
        self.name
    }

    fn aliases(&self) -> &[String] {
        &self.aliases
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Utf8)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        if self.function == Function::Object && args.arg_fields.len() % 2 == 1 {
            let reason = "jsonb_build_object takes pairs of a name and a value, for example jsonb_build_object('id', id)";
            return Err(invalid(reason).into());
        }
        let mark = HashMap::from([(JSON_TEXT.to_owned(), "true".to_owned())]);
        Ok(Arc::new(
            Field::new(self.name, DataType::Utf8, true).with_metadata(mark),
        ))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let mut columns = Vec::new();
        for (field, value) in args.arg_fields.iter().zip(&args.args) {
            columns.push((field.clone(), value.to_array(args.number_rows)?));
        }
        let texts = if self.function == Function::Object {
            objects(&columns, args.number_rows)?
        } else if self.function == Function::Array {
            arrays(&columns, args.number_rows)?
        } else {
            let [(field, column)] = take_function_args(self.name, columns)?;
            match self.function {
                Function::Parse => parse(&column)?,
                _ => encode(&field, &column)?,
            }
        };
        Ok(ColumnarValue::Array(Arc::new(texts)))
    }
}

/// As in `jsonb`, shorter names come first, and the last of two equal names counts.
fn objects(columns: &[(FieldRef, ArrayRef)], rows: usize) -> Result<StringArray> {
    let mut pairs = Vec::new();
    for [(_, names), (field, values)] in columns.as_chunks::<2>().0 {
        pairs.push((cast(names, &DataType::Utf8)?, encode(field, values)?));
    }
    if pairs.iter().any(|(names, _)| names.null_count() > 0) {
        return Err(invalid("a name in jsonb_build_object is null; use coalesce").into());
    }
    Ok(StringArray::from_iter_values((0..rows).map(|row| {
        let mut members = BTreeMap::new();
        for (names, values) in &pairs {
            let name = names.as_string::<i32>().value(row);
            let value = if values.is_valid(row) {
                values.value(row)
            } else {
                "null"
            };
            members.insert(
                (name.len(), name),
                format!("{}: {value}", Value::from(name)),
            );
        }
        format!("{{{}}}", Vec::from_iter(members.into_values()).join(", "))
    })))
}

fn arrays(columns: &[(FieldRef, ArrayRef)], rows: usize) -> Result<StringArray> {
    let encoded = columns.iter().map(|(field, values)| encode(field, values));
    let encoded = encoded.collect::<Result<Vec<_>>>()?;
    Ok(StringArray::from_iter_values((0..rows).map(|row| {
        let elements = encoded.iter().map(|values| {
            if values.is_valid(row) {
                values.value(row)
            } else {
                "null"
            }
        });
        format!("[{}]", Vec::from_iter(elements).join(", "))
    })))
}

pub(super) fn encode(field: &FieldRef, column: &ArrayRef) -> Result<StringArray> {
    if column.data_type().is_null() {
        return Ok(StringArray::new_null(column.len()));
    }
    let texts = Encoder::for_results().texts(field, column.as_ref());
    Ok(texts.map_err(|error| {
        invalid(&format!(
            "a value has no JSON form: {error}; cast it to text"
        ))
    })?)
}

fn parse(column: &ArrayRef) -> Result<StringArray> {
    if let Some(lists) = column.as_list_opt::<i32>() {
        let array = |list: ArrayRef| -> Result<String> {
            let texts = parse(&list)?;
            let elements: Vec<&str> = texts.iter().map(|text| text.unwrap_or("null")).collect();
            Ok(format!("[{}]", elements.join(", ")))
        };
        return lists
            .iter()
            .map(|list| list.map(array).transpose())
            .collect();
    }
    let texts = cast(column, &DataType::Utf8)?.as_string::<i32>().clone();
    for text in texts.iter().flatten() {
        serde_json::from_str::<&RawValue>(text).map_err(|error| {
            invalid(&format!(
                "a text is not JSON: {error}; remove its cast to jsonb"
            ))
        })?;
    }
    Ok(texts)
}

fn invalid(reason: &str) -> Error {
    Error::Invalid {
        reason: reason.to_owned(),
    }
}
