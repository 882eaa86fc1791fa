//! Converts Avro schemas to columns. A union of null and one type becomes a nullable column of that
//! type. Other unions and recursive types become JSON text.

use super::nodes::{Logical, Node, Nodes};
use crate::Comparison;
use crate::shape::{FieldShape, Shape};
use arrow::datatypes::TimeUnit;

/// Maximum nesting depth of columns. Deeper values become JSON text.
const DEPTH_MAX: usize = 24;
/// Maximum number of columns per schema, including nested ones.
const FIELDS_MAX: usize = 10_000;
/// Maximum number of digits in a decimal column. A wider decimal is text.
pub(super) const DECIMAL_DIGITS_MAX: usize = 38;

pub(super) fn fields(nodes: &Nodes) -> (Vec<FieldShape>, bool) {
    shape(nodes, nodes.root, &mut Vec::new(), &mut 0).into_fields()
}

/// Returns the only branch of a union besides null, if there is exactly one.
pub(crate) fn nullable_branch(nodes: &Nodes, branches: &[usize]) -> Option<usize> {
    let mut others = branches
        .iter()
        .filter(|branch| !matches!(nodes.get(**branch), Node::Null));
    match (others.next(), others.next()) {
        (Some(only), None) => Some(*only),
        _ => None,
    }
}

fn shape(nodes: &Nodes, index: usize, path: &mut Vec<usize>, count: &mut usize) -> Shape {
    if path.contains(&index) || path.len() > DEPTH_MAX || *count > FIELDS_MAX {
        return Shape::Json;
    }
    path.push(index);
    let shape = match nodes.get(index) {
        Node::Null => Shape::Json,
        Node::Boolean => Shape::Boolean,
        Node::Int(Logical::Date) => Shape::Date,
        Node::Int(Logical::TimeMillis) => Shape::Time(TimeUnit::Millisecond),
        Node::Int(_) => Shape::Int32,
        Node::Long(logical) => long(*logical),
        Node::Float => Shape::Float32,
        Node::Double => Shape::Float64,
        Node::Bytes(logical) | Node::Fixed(_, logical) => binary(*logical),
        Node::String | Node::Enum(_) => Shape::Text,
        Node::Array(item) => Shape::List(Box::new(self::shape(nodes, *item, path, count))),
        Node::Map(value) => Shape::Map(Box::new(self::shape(nodes, *value, path, count))),
        Node::Union(branches) => nullable_branch(nodes, branches)
            .map_or(Shape::Json, |only| self::shape(nodes, only, path, count)),
        Node::Record(record) if record.fields.is_empty() => Shape::Json,
        Node::Record(record) => {
            *count += record.fields.len();
            let field = |field: &super::nodes::RecordField| {
                let shape = self::shape(nodes, field.node, path, count);
                let mut column = FieldShape::new(&field.name, shape).with_kind(field.kind.clone());
                // A producer's UUIDs can be in upper case, so they compare as text.
                let of_number = column
                    .kind
                    .comparison()
                    .filter(|it| *it == Comparison::Number);
                column.comparison = field.comparison.or(of_number);
                column.is_encoded = field.is_encoded;
                column
            };
            Shape::Struct(record.fields.iter().map(field).collect())
        }
    };
    path.pop();
    shape
}

fn long(logical: Logical) -> Shape {
    match logical {
        Logical::TimeMicros => Shape::Time(TimeUnit::Microsecond),
        Logical::TimestampMillis(utc) => Shape::Timestamp(TimeUnit::Millisecond, utc),
        Logical::TimestampMicros(utc) => Shape::Timestamp(TimeUnit::Microsecond, utc),
        Logical::TimestampNanos(utc) => Shape::Timestamp(TimeUnit::Nanosecond, utc),
        _ => Shape::Int64,
    }
}

fn binary(logical: Logical) -> Shape {
    match logical {
        Logical::Decimal(precision, scale)
            if precision <= DECIMAL_DIGITS_MAX && scale <= precision =>
        {
            match (u8::try_from(precision), i8::try_from(scale)) {
                (Ok(precision), Ok(scale)) => Shape::Decimal(precision, scale),
                _ => Shape::Binary,
            }
        }
        Logical::Uuid | Logical::Decimal(..) => Shape::Text,
        _ => Shape::Binary,
    }
}
