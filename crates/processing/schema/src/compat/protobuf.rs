//! Compatibility of Protobuf schemas, with the verdicts of Confluent's registry. Messages are matched
//! by name, and fields by number.

use super::CONFLICTS_MAX;
use crate::protobuf::{Field, Form, Label, Message, Messages, Parsed, Type};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the reasons why `reader` cannot read the values of `writer`.
pub(super) fn conflicts(writer: &Parsed, reader: &Parsed) -> Vec<String> {
    if writer.package() != reader.package() {
        return vec![format!(
            "the package {:?} is read as {:?}",
            writer.package(),
            reader.package()
        )];
    }
    let own = writer.messages.list.iter().rev();
    let mut comparison = Comparison {
        writer: &writer.messages,
        reader: &reader.messages,
        waiting: own
            .filter(|message| !message.indexes.is_empty() && message.form != Form::MapEntry)
            .collect(),
        conflicts: Vec::new(),
    };
    let mut seen = BTreeSet::new();
    while let Some(written) = comparison.waiting.pop() {
        if seen.insert(&written.name) {
            comparison.message(written);
        }
    }
    comparison.conflicts
}

struct Comparison<'a> {
    writer: &'a Messages,
    reader: &'a Messages,
    /// Messages of the writer that are still to compare.
    waiting: Vec<&'a Message>,
    conflicts: Vec<String>,
}

impl Comparison<'_> {
    fn message(&mut self, written: &Message) {
        let name = &written.name;
        let is_imported = |message: &Message| message.indexes.is_empty();
        let read = self.reader.named(name);
        let Some(read) = read.filter(|read| is_imported(written) || !is_imported(read)) else {
            return self.add(format!("the reader has no message {name}"));
        };
        for (one, other, side) in [(written, read, "reader"), (read, written, "writer")] {
            for field in &one.fields {
                if field.label == Label::Required && other.field(field.number).is_none() {
                    self.add(format!(
                        "the {side} lacks the required field {name}.{}",
                        field.name
                    ));
                }
            }
        }
        for field in &written.fields {
            if let Some(other) = read.field(field.number)
                && !self.field_matches(field, other)
            {
                self.add(format!(
                    "field {} of {name} is written as `{}` and read as `{}`",
                    field.number,
                    declaration(self.writer, field),
                    declaration(self.reader, other)
                ));
            }
        }
        self.oneofs(written, read);
    }

    fn field_matches(&mut self, written: &Field, read: &Field) -> bool {
        let is_list = |field: &Field| matches!(field.label, Label::Repeated { .. });
        let labels_match = match (written.label, read.label) {
            (Label::Map(one), Label::Map(other)) => family(one) == family(other),
            (Label::Map(_), _) | (_, Label::Map(_)) => false,
            // Lists of numbers can be packed, which a single field cannot read.
            _ => {
                is_list(written) == is_list(read)
                    || matches!(written.kind, Type::String | Type::Bytes | Type::Message(_))
            }
        };
        let (Type::Message(one), Type::Message(other)) = (written.kind, read.kind) else {
            return labels_match && family(written.kind) == family(read.kind);
        };
        let message = &self.writer.list[one];
        let is_same = message.name == self.reader.list[other].name;
        self.waiting.extend(is_same.then_some(message));
        labels_match && is_same
    }

    /// Finds fields that leave a oneof, and fields that can be set together but are read as one.
    fn oneofs(&mut self, written: &Message, read: &Message) {
        let name = &written.name;
        let remaining = BTreeSet::from_iter(&read.oneofs);
        let mut members: BTreeMap<&String, Vec<&Field>> = BTreeMap::new();
        for field in &written.fields {
            let before = field.oneof.map(|index| &written.oneofs[index]);
            let after = read.field(field.number).and_then(|other| other.oneof);
            let after = after.map(|index| &read.oneofs[index]);
            if let Some(oneof) = before.filter(|one| remaining.contains(one) && before != after) {
                self.add(format!(
                    "the reader's oneof {name}.{oneof} lacks the field {}",
                    field.name
                ));
            }
            if let Some(oneof) = after {
                members.entry(oneof).or_default().push(field);
            }
        }
        for (oneof, fields) in members {
            if fields.len() > 1
                && let Some(moved) = fields.iter().find(|field| field.oneof.is_none())
            {
                self.add(format!(
                    "the field {} moves into the oneof {name}.{oneof}, whose other fields can be written together with it",
                    moved.name
                ));
            }
        }
    }

    fn add(&mut self, conflict: String) {
        if self.conflicts.len() < CONFLICTS_MAX {
            self.conflicts.push(conflict);
        }
    }
}

/// Returns the same type for all scalar types that have one encoding.
const fn family(kind: Type) -> Type {
    match kind {
        Type::Int32 | Type::Uint32 | Type::Uint64 | Type::Bool | Type::Enum(_) => Type::Int64,
        Type::Sint32 => Type::Sint64,
        Type::Sfixed32 => Type::Fixed32,
        Type::Sfixed64 => Type::Fixed64,
        Type::String => Type::Bytes,
        other => other,
    }
}

fn declaration(messages: &Messages, field: &Field) -> String {
    let kind = messages.type_name(field.kind);
    let name = &field.name;
    match field.label {
        Label::Repeated { .. } => format!("repeated {kind} {name}"),
        Label::Map(key) => format!("map<{}, {kind}> {name}", messages.type_name(key)),
        Label::Implicit | Label::Optional | Label::Required => format!("{kind} {name}"),
    }
}
