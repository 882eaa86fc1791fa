//! SQL types of a view's columns that its record format lacks. The value schema names them under a
//! keyword of its own, and readers convert the decoded values back.

use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Arrow types by column; for an array, the type of its elements.
const KEYWORD: &str = "millstream.types";

/// Adds the types of `columns` to the text of their JSON Schema or Avro schema.
pub(super) fn annotate(text: &str, columns: &Schema) -> String {
    let entry = |field: &FieldRef| {
        Some((
            field.name().clone(),
            Value::from(lost_type(field.data_type())?.to_string()),
        ))
    };
    let types: Map<String, Value> = columns.fields().iter().filter_map(entry).collect();
    match text.strip_suffix('}').filter(|_| !types.is_empty()) {
        Some(members) => format!("{members},{KEYWORD:?}:{}}}", Value::Object(types)),
        None => text.to_owned(),
    }
}

/// Returns the columns that a schema decodes to, with the types that its text names.
pub(super) fn declared(text: &str, decoded: SchemaRef) -> SchemaRef {
    if !text.contains(KEYWORD) {
        return decoded;
    }
    let root: Value = serde_json::from_str(text).unwrap_or_default();
    let field = |field: &FieldRef| {
        let name = root[KEYWORD][field.name()].as_str();
        match name.and_then(|name| name.parse().ok()) {
            Some(element) => with_element(field, element),
            None => field.as_ref().clone(),
        }
    };
    Arc::new(Schema::new(
        decoded.fields().iter().map(field).collect::<Vec<_>>(),
    ))
}

/// Returns the stored and the declared type of each column in the text of a view's schema.
pub(super) fn by_name(text: &str) -> BTreeMap<String, [Value; 2]> {
    let root: Value = serde_json::from_str(text).unwrap_or_default();
    let json = root["properties"].as_object().into_iter().flatten();
    let avro = root["fields"].as_array().into_iter().flatten();
    json.map(|(name, column)| (name.as_str(), column))
        .chain(avro.filter_map(|column| Some((column["name"].as_str()?, column))))
        .map(|(name, column)| {
            (
                name.to_owned(),
                [column.clone(), root[KEYWORD][name].clone()],
            )
        })
        .collect()
}

fn lost_type(data_type: &DataType) -> Option<&DataType> {
    use DataType as T;
    match data_type {
        T::List(item) => lost_type(item.data_type()),
        T::Int8
        | T::Int16
        | T::Int32
        | T::Float32
        | T::Binary
        | T::Time32(_)
        | T::Time64(_)
        | T::Timestamp(_, None)
        | T::Duration(_)
        | T::Interval(_) => Some(data_type),
        _ => None,
    }
}

fn with_element(field: &Field, element: DataType) -> Field {
    field.clone().with_data_type(match field.data_type() {
        DataType::List(item) => DataType::List(Arc::new(with_element(item, element))),
        _ => element,
    })
}
