//! The messages and enums of a schema and its imports as tables. Types refer to them by index.

use super::encoding::{put_varint, zigzag};
use super::print::{declared_fields, map_fields};
use prost_reflect::{EnumDescriptor, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use std::collections::{BTreeMap, HashMap};

#[derive(Debug, Clone, Default)]
pub(crate) struct Messages {
    pub(crate) list: Vec<Message>,
    pub(crate) enums: Vec<Enum>,
    /// Messages at the top level of the schema's own file.
    pub(crate) top_level: Vec<usize>,
    pub(super) by_name: HashMap<String, usize>,
    enums_by_name: HashMap<String, usize>,
}

#[derive(Debug, Clone)]
pub(crate) struct Message {
    /// Full name.
    pub(crate) name: String,
    /// Fields in the order of their declaration.
    pub(crate) fields: Vec<Field>,
    pub(crate) oneofs: Vec<String>,
    pub(crate) form: Form,
    /// Encoded message indexes. Empty for an imported message.
    pub(crate) indexes: Vec<u8>,
    pub(super) nested: Vec<usize>,
    pub(super) is_extensible: bool,
    pub(super) by_number: BTreeMap<u32, usize>,
    /// Fields by name and by JSON name.
    pub(super) by_name: BTreeMap<String, usize>,
    pub(super) required: Vec<usize>,
}

/// JSON form of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    Object,
    /// One member of an object. The fields are key and value.
    MapEntry,
    /// The value of the only field: wrappers, `Struct` and `ListValue`.
    Unwrapped,
    /// Any JSON: `google.protobuf.Value`.
    Value,
    /// A string in the format of RFC 3339.
    Timestamp,
    /// A string of digits: `confluent.type.Decimal`.
    Decimal,
}

#[derive(Debug, Clone)]
pub(crate) struct Field {
    pub(crate) name: String,
    pub(crate) number: u32,
    pub(crate) kind: Type,
    pub(crate) label: Label,
    pub(crate) oneof: Option<usize>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Label {
    /// An absent field has the zero value of its type.
    Implicit,
    /// An absent field is null.
    Optional,
    Required,
    Repeated {
        is_packed: bool,
    },
    /// A map with keys of this type. The type of the field is that of the values.
    Map(Type),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Type {
    Double,
    Float,
    Int32,
    Int64,
    Uint32,
    Uint64,
    Sint32,
    Sint64,
    Fixed32,
    Fixed64,
    Sfixed32,
    Sfixed64,
    Bool,
    String,
    Bytes,
    Enum(usize),
    Message(usize),
}

#[derive(Debug, Clone)]
pub(crate) struct Enum {
    name: String,
    pub(super) symbols: BTreeMap<i32, String>,
    pub(super) numbers: BTreeMap<String, i32>,
}

impl Message {
    pub(crate) fn field(&self, number: u32) -> Option<&Field> {
        Some(&self.fields[*self.by_number.get(&number)?])
    }
}

impl Messages {
    pub(super) fn new(file: &FileDescriptor) -> Result<Self, String> {
        let pool = file.parent_pool();
        let names = pool.all_messages().map(|one| one.full_name().to_owned());
        let enum_names = pool.all_enums().map(|one| one.full_name().to_owned());
        let mut messages = Self {
            by_name: names.zip(0..).collect(),
            enums_by_name: enum_names.zip(0..).collect(),
            enums: pool.all_enums().map(|one| enumeration(&one)).collect(),
            ..Self::default()
        };
        messages.top_level = file.messages().map(|one| messages.index(&one)).collect();
        messages.list = pool
            .all_messages()
            .map(|one| messages.message(&one, file))
            .collect::<Result<_, _>>()?;
        Ok(messages)
    }

    pub(crate) fn named(&self, name: &str) -> Option<&Message> {
        Some(&self.list[*self.by_name.get(name)?])
    }

    /// Returns the name of a type in a `.proto` file.
    pub(crate) fn type_name(&self, kind: Type) -> String {
        match kind {
            Type::Enum(index) => self.enums[index].name.clone(),
            Type::Message(index) => self.list[index].name.clone(),
            scalar => format!("{scalar:?}").to_lowercase(),
        }
    }

    fn index(&self, message: &MessageDescriptor) -> usize {
        self.by_name[message.full_name()]
    }

    fn message(&self, from: &MessageDescriptor, root: &FileDescriptor) -> Result<Message, String> {
        let is_own = from.parent_file() == *root;
        let mut message = Message {
            name: from.full_name().to_owned(),
            fields: Vec::new(),
            oneofs: from.oneofs().map(|one| one.name().to_owned()).collect(),
            form: form(from),
            indexes: if is_own { indexes(from) } else { Vec::new() },
            nested: from.child_messages().map(|one| self.index(&one)).collect(),
            is_extensible: from.extension_ranges().next().is_some(),
            by_number: BTreeMap::new(),
            by_name: BTreeMap::new(),
            required: Vec::new(),
        };
        for (index, field) in declared_fields(from).iter().enumerate() {
            message.fields.push(self.field(field)?);
            message.by_number.insert(field.number(), index);
            message.by_name.insert(field.name().to_owned(), index);
            let json_name = field.json_name().to_owned();
            message.by_name.entry(json_name).or_insert(index);
            message
                .required
                .extend(field.is_required().then_some(index));
        }
        Ok(message)
    }

    fn field(&self, from: &FieldDescriptor) -> Result<Field, String> {
        let name = from.full_name();
        if from.is_group() {
            return Err(format!(
                "{name} is a group, which is not supported: use a message"
            ));
        }
        let mut kind = self.kind(from);
        let label = if from.is_map() {
            let is_key = |kind| !matches!(kind, Type::Message(_) | Type::Double | Type::Float);
            let (key, value) = map_fields(from)
                .filter(|(key, _)| is_key(self.kind(key)))
                .ok_or_else(|| format!("the map {name} needs a scalar key and a value"))?;
            kind = self.kind(&value);
            Label::Map(self.kind(&key))
        } else if from.is_list() {
            Label::Repeated {
                is_packed: from.is_packed(),
            }
        } else if from.is_required() {
            Label::Required
        } else if from.supports_presence() {
            Label::Optional
        } else {
            Label::Implicit
        };
        let proto = from.field_descriptor_proto();
        let oneof = proto.oneof_index.filter(|_| !proto.proto3_optional());
        Ok(Field {
            name: from.name().to_owned(),
            number: from.number(),
            kind,
            label,
            oneof: oneof.and_then(|index| usize::try_from(index).ok()),
        })
    }

    fn kind(&self, field: &FieldDescriptor) -> Type {
        match field.kind() {
            Kind::Double => Type::Double,
            Kind::Float => Type::Float,
            Kind::Int32 => Type::Int32,
            Kind::Int64 => Type::Int64,
            Kind::Uint32 => Type::Uint32,
            Kind::Uint64 => Type::Uint64,
            Kind::Sint32 => Type::Sint32,
            Kind::Sint64 => Type::Sint64,
            Kind::Fixed32 => Type::Fixed32,
            Kind::Fixed64 => Type::Fixed64,
            Kind::Sfixed32 => Type::Sfixed32,
            Kind::Sfixed64 => Type::Sfixed64,
            Kind::Bool => Type::Bool,
            Kind::String => Type::String,
            Kind::Bytes => Type::Bytes,
            Kind::Enum(one) => Type::Enum(self.enums_by_name[one.full_name()]),
            Kind::Message(one) => Type::Message(self.index(&one)),
        }
    }
}

/// Returns the form of a message. No reference can replace the files of `google/protobuf`, so their
/// messages have the known fields.
fn form(message: &MessageDescriptor) -> Form {
    match (message.parent_file().name(), message.name()) {
        _ if message.is_map_entry() => Form::MapEntry,
        ("google/protobuf/timestamp.proto", _) => Form::Timestamp,
        ("google/protobuf/struct.proto", "Value") => Form::Value,
        ("google/protobuf/struct.proto" | "google/protobuf/wrappers.proto", _) => Form::Unwrapped,
        ("confluent/type/decimal.proto", "Decimal") => Form::Decimal,
        _ => Form::Object,
    }
}

/// Encodes the path of a message as its length and its indexes. `[0]` is a single zero.
fn indexes(message: &MessageDescriptor) -> Vec<u8> {
    let path = Vec::from_iter(message.path().iter().skip(1).step_by(2).copied());
    if path == [0] {
        return vec![0];
    }
    let mut encoded = Vec::new();
    put_varint(zigzag(path.len() as i64), &mut encoded);
    for index in path {
        put_varint(zigzag(index.into()), &mut encoded);
    }
    encoded
}

fn enumeration(from: &EnumDescriptor) -> Enum {
    let values = &from.enum_descriptor_proto().value;
    // The first of several aliases names a number.
    let pairs = || {
        values
            .iter()
            .rev()
            .map(|one| (one.name().to_owned(), one.number()))
    };
    Enum {
        name: from.full_name().to_owned(),
        symbols: pairs().map(|(name, number)| (number, name)).collect(),
        numbers: pairs().collect(),
    }
}
