//! Defaults of reader fields that the writer's schema does not have.

use super::nodes::{Logical, Node, Nodes, RecordField};
use super::plan::push_bytes;
use super::shapes::nullable_branch;
use crate::column::{Column, Store};
use crate::decimal;
use crate::shape::Shape;
use serde_json::Value;

/// Returns the default of a field, and for a decimal its digits.
pub(super) fn of(field: &RecordField, nodes: &Nodes) -> Option<Value> {
    let index = match nodes.get(field.node) {
        Node::Union(branches) => nullable_branch(nodes, branches).unwrap_or(field.node),
        _ => field.node,
    };
    match nodes.get(index) {
        Node::Bytes(Logical::Decimal(_, scale)) | Node::Fixed(_, Logical::Decimal(_, scale)) => {
            decimal::digits(&bytes(field.default.as_ref()?.as_str()?), *scale).map(Value::String)
        }
        _ => field.default.clone(),
    }
}

/// Adds a row with the field's default, or null if there is none or it has another type.
pub(super) fn push(value: Option<&Value>, shape: &Shape, column: &mut Column) {
    let Some(value) = value.filter(|value| !value.is_null()) else {
        return column.push_null();
    };
    match (&mut column.store, shape, value) {
        (_, Shape::Json, value) => {
            let text = value.to_string();
            push_bytes(text.as_bytes(), column);
        }
        (Store::Nothing, ..) => {}
        (Store::Bool(values), _, Value::Bool(value)) => values.append(*value),
        (Store::I32(values), _, Value::Number(number)) => {
            values.push(
                number
                    .as_i64()
                    .and_then(|value| i32::try_from(value).ok())
                    .unwrap_or_default(),
            );
        }
        (Store::I64(values), _, Value::Number(number)) => {
            values.push(number.as_i64().unwrap_or_default())
        }
        (Store::F32(values), _, Value::Number(number)) => {
            values.push(number.as_f64().unwrap_or_default() as f32)
        }
        (Store::F64(values), _, Value::Number(number)) => {
            values.push(number.as_f64().unwrap_or_default())
        }
        (_, Shape::Text, Value::String(text)) => push_bytes(text.as_bytes(), column),
        (_, Shape::Binary, Value::String(text)) => push_bytes(&bytes(text), column),
        (Store::I128(values), Shape::Decimal(_, scale), Value::String(digits)) => {
            match decimal::unscaled::<i128>(digits, scale.unsigned_abs().into()) {
                Some(value) => values.push(value),
                None => return column.push_null(),
            }
        }
        (Store::Struct(children), Shape::Struct(fields), Value::Object(members)) => {
            for (child, field) in children.iter_mut().zip(fields) {
                push(members.get(&field.name), &field.shape, child);
            }
        }
        (Store::List { ends, item }, Shape::List(shape), Value::Array(items)) => {
            items
                .iter()
                .for_each(|value| push(Some(value), shape, item));
            ends.push(crate::column::end(item.len()));
        }
        (Store::Map { ends, keys, values }, Shape::Map(shape), Value::Object(members)) => {
            for (key, value) in members {
                push_bytes(key.as_bytes(), keys);
                keys.pushed();
                push(Some(value), shape, values);
            }
            ends.push(crate::column::end(values.len()));
        }
        _ => return column.push_null(),
    }
    column.pushed();
}

/// Avro represents bytes in defaults as characters with those code points.
fn bytes(text: &str) -> Vec<u8> {
    Vec::from_iter(text.chars().filter_map(|it| u8::try_from(it).ok()))
}
