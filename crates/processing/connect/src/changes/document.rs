//! Converts a key or a value to a JSON object on one line.

use super::members::{for_each_member, is_json};
use super::reader::Part;
use super::{ColumnType, RecordSchema, UNAVAILABLE};
use serde_json::Value;
use std::hash::{BuildHasher, RandomState};

/// Writes the documents of one batch.
#[derive(Default)]
pub(super) struct Documents {
    /// Set if a record of one of our sources had a field that its schema lacks.
    pub is_ahead_of_schema: bool,
    hasher: RandomState,
    /// Hashes of the names in the current object.
    names: Vec<u64>,
}

impl Documents {
    /// Returns the document of a part that is JSON. The error says what is wrong with the part.
    pub fn write(&mut self, part: &Part<'_>, is_envelope: bool) -> Result<String, String> {
        let text = part.row();
        let schema = part.schema.as_deref();
        let mut out = Vec::with_capacity(text.len());
        match schema
            .filter(|it| !it.is_object)
            .and_then(|it| it.fields.first())
        {
            Some(_) if !is_json(text) => return Err("the JSON is malformed".to_owned()),
            Some(field)
                if field.kind == ColumnType::Json && text.trim_ascii().starts_with(b"{") =>
            {
                self.object(text.trim_ascii(), None, false, &mut out)?;
            }
            Some(field) => {
                out.extend_from_slice(
                    format!("{{{}:", Value::from(field.name.as_str())).as_bytes(),
                );
                field.write_json(text.trim_ascii(), &mut out)?;
                out.push(b'}');
            }
            None => self.object(text.trim_ascii(), schema, is_envelope, &mut out)?,
        }
        // Valid JSON has line breaks only between its tokens.
        for byte in out
            .iter_mut()
            .filter(|byte| matches!(**byte, b'\n' | b'\r'))
        {
            *byte = b' ';
        }
        String::from_utf8(out).map_err(|_| "it is not UTF-8".to_owned())
    }

    /// Copies an object, and replaces the values of the fields that the schema declares.
    fn object(
        &mut self,
        text: &[u8],
        schema: Option<&RecordSchema>,
        is_envelope: bool,
        out: &mut Vec<u8>,
    ) -> Result<(), String> {
        self.names.clear();
        let mut hint = 0;
        let mut has_others = false;
        let find = |name: &str| {
            self.names.push(self.hasher.hash_one(name));
            let schema = schema?;
            let at = schema.position(name, hint);
            has_others |= at.is_none();
            hint = at? + 1;
            schema.fields.get(at?)
        };
        let mut copied = 0;
        for_each_member(text, find, |field, json| {
            if is_envelope && UNAVAILABLE.contains(&json) {
                return Err("it has Debezium's placeholder for an unchanged value, but this sink writes whole rows. Capture the table in the format `row`, or run ALTER TABLE ... REPLICA IDENTITY FULL and copy the table again".to_owned());
            }
            let Some(field) = field else { return Ok(()) };
            let start = json.as_ptr().addr() - text.as_ptr().addr();
            out.extend_from_slice(&text[copied..start]);
            copied = start + json.len();
            let written = field.write_json(json, out);
            written.map_err(|reason| {
                format!("field {:?} does not fit its schema: {reason}", field.name)
            })
        })?;
        out.extend_from_slice(&text[copied..]);
        self.is_ahead_of_schema |= has_others && schema.is_some_and(RecordSchema::is_of_source);
        self.names.sort_unstable();
        if self.names.windows(2).any(|pair| pair[0] == pair[1]) {
            return Err("it has a field twice".to_owned());
        }
        Ok(())
    }
}
