//! Types of the JSON form of a schema, independent of a language.

use super::{pascal_case, unique};
use crate::avro::{Node, Nodes, nullable_branch};
use crate::protobuf::{self, Form, Label, Messages};
use crate::schema::{Body, Schema};
use crate::shape::Shape;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum nesting depth of structs. Deeper values are any JSON.
const DEPTH_MAX: usize = 32;
/// Names that the generated files use for other things.
const RESERVED: &str = "Any Array False None NotRequired Option Self String True TypedDict Vec";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Type {
    Boolean,
    Int32,
    Int64,
    Uint64,
    Float,
    Text,
    Any,
    List(Box<Self>),
    Map(Box<Self>),
    Nullable(Box<Self>),
    Named(String),
}

impl Type {
    fn or_null(self) -> Self {
        match self {
            Self::Any | Self::Nullable(_) => self,
            other => Self::Nullable(Box::new(other)),
        }
    }
}

pub(super) struct Struct {
    pub(super) name: String,
    pub(super) members: Vec<Member>,
}

pub(super) struct Member {
    pub(super) name: String,
    pub(super) kind: Type,
    /// Set if an object can lack the member.
    pub(super) is_optional: bool,
}

impl Member {
    /// Returns the type in a language that stores an absent member as null.
    pub(super) fn stored_type(&self) -> Type {
        match &self.kind {
            Type::Nullable(_) => self.kind.clone(),
            kind if self.is_optional => Type::Nullable(Box::new(kind.clone())),
            kind => kind.clone(),
        }
    }
}

pub(super) struct Model {
    /// Each struct comes after those that it uses.
    pub(super) structs: Vec<Struct>,
    taken: BTreeSet<String>,
    /// Types of records and messages by index. One that is being converted is `Any`.
    known: BTreeMap<usize, Type>,
    depth: usize,
}

impl Model {
    /// Returns the structs and the type of a whole value. If that is a struct, it is named `root`.
    pub(super) fn of(schema: &Schema, root: &str) -> (Self, Type) {
        let mut model = Self {
            structs: Vec::new(),
            taken: RESERVED
                .split(' ')
                .chain([root])
                .map(str::to_owned)
                .collect(),
            known: BTreeMap::new(),
            depth: 0,
        };
        let mut whole = match &schema.body {
            Body::Avro(parsed) => model.avro(&parsed.nodes, parsed.nodes.root),
            Body::Protobuf(parsed) => {
                let first = parsed.messages.top_level.first();
                first.map_or(Type::Any, |first| model.message(&parsed.messages, *first))
            }
            Body::Json(parsed) => match parsed.fields() {
                (fields, true) => model.json(root, &Shape::Struct(fields)),
                (only, false) => model.json("item", &only[0].shape),
            },
        };
        if let (Type::Named(name), Some(last)) = (&mut whole, model.structs.last_mut()) {
            root.clone_into(name);
            root.clone_into(&mut last.name);
        }
        (model, whole)
    }

    fn avro(&mut self, nodes: &Nodes, index: usize) -> Type {
        match nodes.get(index) {
            Node::Null => Type::Any,
            Node::Boolean => Type::Boolean,
            Node::Int(_) => Type::Int32,
            Node::Long(_) => Type::Int64,
            Node::Float | Node::Double => Type::Float,
            Node::String | Node::Enum(_) | Node::Bytes(_) | Node::Fixed(..) => Type::Text,
            Node::Array(item) => Type::List(Box::new(self.avro(nodes, *item))),
            Node::Map(value) => Type::Map(Box::new(self.avro(nodes, *value))),
            Node::Union(branches) => nullable_branch(nodes, branches)
                .map_or(Type::Any, |only| self.avro(nodes, only).or_null()),
            Node::Record(record) => self.named(index, &record.names.name, |model| {
                Vec::from_iter(record.fields.iter().map(|field| Member {
                    name: field.name.clone(),
                    kind: model.avro(nodes, field.node),
                    is_optional: false,
                }))
            }),
        }
    }

    fn message(&mut self, messages: &Messages, index: usize) -> Type {
        let message = &messages.list[index];
        let name = message.name.rsplit('.').next().unwrap_or_default();
        match message.form {
            Form::Value => Type::Any,
            Form::Timestamp | Form::Decimal => Type::Text,
            Form::Unwrapped => self.field(messages, &message.fields[0]),
            Form::Object | Form::MapEntry => self.named(index, name, |model| {
                Vec::from_iter(message.fields.iter().map(|field| Member {
                    name: field.name.clone(),
                    kind: model.field(messages, field),
                    is_optional: false,
                }))
            }),
        }
    }

    fn field(&mut self, messages: &Messages, field: &protobuf::Field) -> Type {
        use protobuf::Type as P;
        let value = match field.kind {
            P::Double | P::Float => Type::Float,
            P::Int32 | P::Sint32 | P::Sfixed32 => Type::Int32,
            P::Int64 | P::Sint64 | P::Sfixed64 | P::Uint32 | P::Fixed32 => Type::Int64,
            P::Uint64 | P::Fixed64 => Type::Uint64,
            P::Bool => Type::Boolean,
            P::String | P::Bytes | P::Enum(_) => Type::Text,
            P::Message(index) => self.message(messages, index),
        };
        match field.label {
            Label::Implicit | Label::Required => value,
            Label::Optional => value.or_null(),
            Label::Repeated { .. } => Type::List(Box::new(value)),
            Label::Map(_) => Type::Map(Box::new(value)),
        }
    }

    /// Converts a column of a JSON Schema. A struct gets the `name` of its property.
    fn json(&mut self, name: &str, shape: &Shape) -> Type {
        match shape {
            Shape::Boolean => Type::Boolean,
            Shape::Int32 | Shape::Int64 => Type::Int64,
            Shape::Float32 | Shape::Float64 | Shape::Decimal(..) => Type::Float,
            Shape::Text | Shape::Binary | Shape::Date | Shape::Time(_) | Shape::Timestamp(..) => {
                Type::Text
            }
            Shape::Json => Type::Any,
            Shape::List(item) => Type::List(Box::new(self.json(name, item))),
            Shape::Map(value) => Type::Map(Box::new(self.json(name, value))),
            Shape::Struct(fields) => {
                let members = Vec::from_iter(fields.iter().map(|field| {
                    let kind = self.json(&field.name, &field.shape);
                    Member {
                        name: field.name.clone(),
                        kind: if field.nullable { kind.or_null() } else { kind },
                        is_optional: !field.required,
                    }
                }));
                self.add(name, members)
            }
        }
    }

    fn named(
        &mut self,
        index: usize,
        name: &str,
        members: impl FnOnce(&mut Self) -> Vec<Member>,
    ) -> Type {
        if let Some(known) = self.known.get(&index) {
            return known.clone();
        }
        if self.depth > DEPTH_MAX {
            return Type::Any;
        }
        self.known.insert(index, Type::Any);
        self.depth += 1;
        let members = members(self);
        self.depth -= 1;
        let named = self.add(name, members);
        self.known.insert(index, named.clone());
        named
    }

    fn add(&mut self, name: &str, members: Vec<Member>) -> Type {
        let name = unique(pascal_case(name), &mut self.taken);
        self.structs.push(Struct {
            name: name.clone(),
            members,
        });
        Type::Named(name)
    }
}
