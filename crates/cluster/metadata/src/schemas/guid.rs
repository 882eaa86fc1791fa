//! GUIDs of schemas. Records store them in their headers, so the formula must never change.

use crate::{Schema, SchemaType};
use md5::{Digest, Md5};
use uuid::Uuid;

impl Schema {
    /// Returns the MD5 of the text and the references. Confluent's registry computes the same, so an
    /// imported schema keeps its GUID.
    #[must_use]
    pub fn guid(&self) -> Uuid {
        let mut hash = Md5::new_with_prefix(&self.text);
        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&reference.subject);
            hash.update(reference.version.to_be_bytes());
        }
        // These forms can also be JSON Schema. Confluent's registry never stores them as Avro.
        let compact = String::from_iter(self.text.split_whitespace());
        let has = |name: &str| compact.contains(&format!(r#"{{"type":"{name}"}}"#));
        let is_ambiguous = ["string", "boolean", "null"].into_iter().any(has);
        if self.schema_type == SchemaType::Avro && is_ambiguous && !compact.contains(r#""fields":"#)
        {
            hash.update("AVRO");
        }
        Uuid::from_bytes(hash.finalize().into())
    }
}
