//! Extends a schema by the fields that only an earlier version has.

use super::{Field, Form, Label, Message, Messages, Type};
use std::collections::BTreeSet;

impl Messages {
    /// Adds each field whose number is free. Returns whether there was one.
    pub(crate) fn add_removed_fields(&mut self, earlier: &Self) -> bool {
        let (messages, enums) = (self.list.len(), self.enums.len());
        let mut copies = earlier.list.clone();
        for field in copies.iter_mut().flat_map(|it| &mut it.fields) {
            match &mut field.kind {
                Type::Message(index) => *index += messages,
                Type::Enum(index) => *index += enums,
                _ => {}
            }
        }
        let namesake =
            |(old, index): (&Message, usize)| Some((*self.by_name.get(&old.name)?, index));
        let mut open = Vec::from_iter(copies.iter().zip(messages..).filter_map(namesake));
        self.list.extend(copies);
        self.enums.extend_from_slice(&earlier.enums);
        let mut has_grown = false;
        let mut seen = BTreeSet::new();
        while let Some((own, old)) = open.pop() {
            if self.list[own].form != Form::Object || !seen.insert((own, old)) {
                continue;
            }
            for field in self.list[old].fields.clone() {
                match (
                    self.list[own].field(field.number).map(|it| it.kind),
                    field.kind,
                ) {
                    (Some(Type::Message(own)), Type::Message(old)) => open.push((own, old)),
                    (Some(_), _) => {}
                    (None, _) => {
                        add(&mut self.list[own], field);
                        has_grown = true;
                    }
                }
            }
        }
        if !has_grown {
            self.list.truncate(messages);
            self.enums.truncate(enums);
        }
        has_grown
    }
}

/// Adds a field that can be absent. A name that a successor has taken gets the field's number.
fn add(message: &mut Message, mut field: Field) {
    while message.fields.iter().any(|it| it.name == field.name) {
        field.name = format!("{}_{}", field.name, field.number);
    }
    if field.label == Label::Required {
        field.label = Label::Optional;
    }
    field.oneof = None;
    message.by_number.insert(field.number, message.fields.len());
    message.fields.push(field);
}
