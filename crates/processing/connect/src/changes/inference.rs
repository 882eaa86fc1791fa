//! Derives fields from JSON records without a schema.

use super::encoding::Encoding;
use super::members::for_each_member;
use super::reader::Part;
use super::{ColumnType, Field, KEY, RecordSchema, rounds};
use millstream_schema::InferredType;
use std::cell::RefCell;

/// Maximum number of fields in the records of one batch.
pub(super) const FIELDS_MAX: usize = 500;
/// Maximum length of a name that every database takes for a column.
pub(super) const NAME_BYTES_MAX: usize = 63;

/// Returns the fields of all parts. Names that differ only in case are one field.
pub(super) fn infer<'a>(parts: impl Iterator<Item = &'a Part<'a>>) -> RecordSchema {
    let schema = RefCell::new(RecordSchema::default());
    let mut types = [Observed::default(); FIELDS_MAX + 1];
    let mut found = Vec::new();
    for part in parts {
        if part.is_plain {
            let mut schema = schema.borrow_mut();
            if schema.position(KEY, 0).is_none() {
                schema.push(Field::new(KEY, ColumnType::Text, Encoding::Raw));
            }
            continue;
        }
        found.clear();
        let mut hint = 0;
        let find = |name: &str| {
            let known = schema.borrow().position(name, hint);
            hint = known.map_or(0, |at| at + 1);
            known.ok_or_else(|| name.to_owned())
        };
        let read = for_each_member(part.row(), find, |field, text| {
            found.push((field, text));
            Ok(())
        });
        // A record that will fail adds no columns.
        let mut schema = schema.borrow_mut();
        let new = found.iter().filter_map(|(field, _)| field.as_ref().err());
        let has_room = schema.fields.len() + new.clone().count() <= FIELDS_MAX;
        if read.is_ok() && has_room && new.clone().all(|name| is_column_name(name)) {
            for (field, text) in found.drain(..) {
                let at = field.unwrap_or_else(|name| {
                    let new = Field::new(&name, ColumnType::Text, Encoding::Document);
                    schema
                        .position(&name, 0)
                        .unwrap_or_else(|| schema.push(new))
                });
                types[at].add(text);
            }
        }
    }
    let mut schema = schema.into_inner();
    for (field, seen) in schema.fields.iter_mut().zip(types) {
        if field.encoding == Encoding::Document {
            field.needs_column = seen.kind().is_some();
            field.kind = seen.kind().unwrap_or(ColumnType::Text);
        }
    }
    schema
}

/// The type of a field for its values so far.
#[derive(Clone, Copy, Default)]
pub(super) struct Observed {
    inferred: InferredType,
    /// Set if a float would round one of the values.
    is_long: bool,
}

impl Observed {
    /// Adds a value, unless it has another JSON type than the first one. Such a value must fit the
    /// column, as it would have to in a later batch.
    pub fn add(&mut self, json: &[u8]) {
        let before = self.inferred;
        self.inferred.add(json);
        if matches!(self.inferred.kind(), Some(ColumnType::Json)) && before.kind().is_some() {
            self.inferred = before;
        }
        if !self.is_long && matches!(json, [b'-' | b'0'..=b'9', ..]) {
            self.is_long = rounds(&ColumnType::Float64, &String::from_utf8_lossy(json));
        }
    }

    /// Returns `None` while all values were null.
    pub fn kind(self) -> Option<ColumnType> {
        match self.inferred.kind()? {
            ColumnType::Float64 if self.is_long => Some(ColumnType::Numeric),
            kind => Some(kind),
        }
    }
}

fn is_column_name(name: &str) -> bool {
    let is_legal = |letter: char| !letter.is_control() && letter.len_utf8() < 4;
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.ends_with(' ') && name.chars().all(is_legal)
}
