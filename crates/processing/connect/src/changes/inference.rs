//! Derives fields from JSON records without a schema.

use super::encoding::Encoding;
use super::members::for_each_member;
use super::reader::Part;
use super::{ColumnType, Field, KEY, RecordSchema};
use std::cell::RefCell;

/// Maximum number of fields in the records of one batch.
pub(super) const FIELDS_MAX: usize = 500;
/// Maximum length of a name that every database takes for a column.
pub(super) const NAME_BYTES_MAX: usize = 63;

/// Returns the fields of all parts. The first value of a field decides its type, except that
/// numbers get a type for all of them. Names that differ only in case are one field.
pub(super) fn infer<'a>(parts: impl Iterator<Item = &'a Part<'a>>) -> RecordSchema {
    let schema = RefCell::new(RecordSchema::default());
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
            found.push((field, type_of(text)));
            Ok(())
        });
        // A record that will fail adds no columns.
        let mut schema = schema.borrow_mut();
        let new = found.iter().filter_map(|(field, _)| field.as_ref().err());
        let has_room = schema.fields.len() + new.clone().count() <= FIELDS_MAX;
        if read.is_ok() && has_room && new.clone().all(|name| is_column_name(name)) {
            found
                .drain(..)
                .for_each(|(field, kind)| add(&mut schema, field, kind));
        }
    }
    schema.into_inner()
}

/// Adds a value of a known field, or of a new one with this name.
fn add(schema: &mut RecordSchema, field: Result<usize, String>, kind: Option<ColumnType>) {
    let at = field.unwrap_or_else(|name| {
        schema.position(&name, 0).unwrap_or_else(|| {
            schema.push(Field {
                needs_column: false,
                ..Field::new(&name, ColumnType::Text, Encoding::Document)
            })
        })
    });
    let field = &mut schema.fields[at];
    let Some(kind) = kind else { return };
    if !field.needs_column || (matches!(field.kind, ColumnType::Integer(_)) && kind.is_number()) {
        field.kind = kind;
        field.needs_column = true;
    }
}

pub(super) fn type_of(json: &[u8]) -> Option<ColumnType> {
    let fits = || std::str::from_utf8(json).is_ok_and(|digits| digits.parse::<i64>().is_ok());
    Some(match json.first()? {
        b'n' => return None,
        b't' | b'f' => ColumnType::Boolean,
        b'"' => ColumnType::Text,
        b'{' | b'[' => ColumnType::Json,
        _ if fits() => ColumnType::Integer(64),
        _ if json.iter().any(|byte| b".eE".contains(byte)) => ColumnType::Float64,
        _ => ColumnType::Numeric,
    })
}

fn is_column_name(name: &str) -> bool {
    let is_legal = |letter: char| !letter.is_control() && letter.len_utf8() < 4;
    (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.ends_with(' ') && name.chars().all(is_legal)
}
