//! Converts the first message of a Protobuf schema to columns. Recursive messages become JSON text.

use super::{Field, Form, Label, Messages, Type};
use crate::shape::{FieldShape, Shape};
use arrow::datatypes::TimeUnit;

/// Maximum nesting depth of messages in a column. Deeper values become JSON text.
const DEPTH_MAX: usize = 12;
/// Maximum number of columns per schema, including nested ones.
const FIELDS_MAX: usize = 10_000;

pub(super) fn fields(messages: &Messages) -> (Vec<FieldShape>, bool) {
    let mut walk = Walk {
        messages,
        path: Vec::new(),
        fields: 0,
    };
    match messages.top_level.first().map(|first| walk.message(*first)) {
        Some(Shape::Struct(fields)) => (fields, true),
        _ => {
            let only = FieldShape {
                name: String::new(),
                shape: Shape::Json,
                required: true,
                nullable: true,
            };
            (vec![only], false)
        }
    }
}

struct Walk<'a> {
    messages: &'a Messages,
    path: Vec<usize>,
    fields: usize,
}

impl Walk<'_> {
    fn message(&mut self, index: usize) -> Shape {
        let message = &self.messages.list[index];
        let is_beyond_limits =
            self.path.contains(&index) || self.path.len() > DEPTH_MAX || self.fields > FIELDS_MAX;
        match (message.form, message.fields.as_slice()) {
            (Form::Timestamp, _) => Shape::Timestamp(TimeUnit::Microsecond, true),
            // Each value has its own scale.
            (Form::Decimal, _) => Shape::Text,
            (Form::Unwrapped, [only]) if only.label == Label::Implicit => self.value(only.kind),
            (Form::Object, fields @ [_, ..]) if !is_beyond_limits => {
                self.fields += fields.len();
                self.path.push(index);
                let shapes = fields.iter().map(|field| self.field(field)).collect();
                self.path.pop();
                Shape::Struct(shapes)
            }
            _ => Shape::Json,
        }
    }

    fn field(&mut self, field: &Field) -> FieldShape {
        let value = self.value(field.kind);
        FieldShape {
            name: field.name.clone(),
            shape: match field.label {
                Label::Repeated { .. } => Shape::List(Box::new(value)),
                Label::Map(_) => Shape::Map(Box::new(value)),
                Label::Implicit | Label::Optional | Label::Required => value,
            },
            required: false,
            nullable: field.label == Label::Optional,
        }
    }

    fn value(&mut self, kind: Type) -> Shape {
        match kind {
            Type::Double => Shape::Float64,
            Type::Float => Shape::Float32,
            Type::Int32 | Type::Sint32 | Type::Sfixed32 => Shape::Int32,
            Type::Int64 | Type::Sint64 | Type::Sfixed64 | Type::Uint32 | Type::Fixed32 => {
                Shape::Int64
            }
            Type::Uint64 | Type::Fixed64 => Shape::Decimal(20, 0),
            Type::Bool => Shape::Boolean,
            Type::String | Type::Enum(_) => Shape::Text,
            Type::Bytes => Shape::Binary,
            Type::Message(index) => self.message(index),
        }
    }
}
