//! Validated schema with its references, canonical form and fingerprint.

use crate::text::Json;
use crate::{
    Error, FieldShape, Reference, Registered, SchemaLookup, SchemaType, avro, json, protobuf,
};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::sync::Arc;

/// Maximum size of a schema.
pub const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// Maximum nesting depth of references.
pub const REFERENCES_DEEP_MAX: usize = 16;
/// Stack for the libraries that compile schemas. The limits on references keep their recursion far
/// below it.
const STACK_BYTES: usize = 128 << 20;
/// Number of parsed schemas that a process keeps, and the size limit of the text of each.
const RECENT_MAX: usize = 32;
const RECENT_TEXT_BYTES_MAX: usize = 16 << 10;

/// Validated schema with resolved references.
#[derive(Debug, Clone)]
pub struct Schema {
    schema_type: SchemaType,
    text: String,
    canonical: String,
    pub(crate) body: Body,
}

/// Parsed schema by type.
#[derive(Debug, Clone)]
pub(crate) enum Body {
    Avro(avro::Parsed),
    Json(json::Parsed),
    Protobuf(protobuf::Parsed),
}

impl Schema {
    /// Parses and validates a schema. One of Protobuf can also be a descriptor in base64.
    ///
    /// # Errors
    /// Fails if the text is too large or not a valid schema of its type, or if a reference cannot
    /// be resolved.
    pub fn parse(
        schema_type: SchemaType,
        text: &str,
        references: &[Reference],
        lookup: &dyn SchemaLookup,
    ) -> Result<Self, Error> {
        if text.len() > SCHEMA_BYTES_MAX {
            return Err(Error::TooLarge {
                size: text.len(),
                limit: SCHEMA_BYTES_MAX,
            });
        }
        let mut used = BTreeMap::new();
        resolve(references, lookup, &mut used, 0)?;
        let text: &str = &match schema_type {
            SchemaType::Avro => avro::without_comments(text),
            _ => text.to_owned(),
        };
        let tree = || {
            Json::parse(text).map_err(|reason| Error::InvalidSchema {
                schema_type,
                reason,
            })
        };
        let mut canonical = String::new();
        let (body, text) = match schema_type {
            SchemaType::Avro => {
                bare_types(tree()?).write_sorted(&mut canonical);
                (Body::Avro(avro::Parsed::new(text, &used)?), text.to_owned())
            }
            SchemaType::Json => {
                let tree = tree()?;
                tree.write_sorted(&mut canonical);
                (Body::Json(json::Parsed::new(tree, &used)?), text.to_owned())
            }
            SchemaType::Protobuf => {
                let (parsed, text) = protobuf::Parsed::new(text, &used)?;
                canonical = parsed.canonical.clone();
                (Body::Protobuf(parsed), text)
            }
        };
        Ok(Self {
            schema_type,
            text,
            canonical: with_references(canonical, references),
            body,
        })
    }

    /// Parses a registered schema, or copies it if this process has parsed its text recently.
    ///
    /// # Errors
    /// The errors of [`Self::parse`].
    pub fn of(registered: &Registered, lookup: &dyn SchemaLookup) -> Result<Self, Error> {
        static RECENT: Mutex<VecDeque<Arc<Schema>>> = Mutex::new(VecDeque::new());
        let Registered {
            schema_type,
            text,
            references,
            ..
        } = registered;
        // The meaning of a reference depends on the registry.
        if !references.is_empty() || text.len() > RECENT_TEXT_BYTES_MAX {
            return Self::parse(*schema_type, text, references, lookup);
        }
        let is_same = |one: &&Arc<Self>| one.schema_type == *schema_type && one.text == *text;
        let known = RECENT.lock().iter().find(is_same).cloned();
        if let Some(known) = known {
            return Ok(Self::clone(&known));
        }
        let schema = Self::parse(*schema_type, text, references, lookup)?;
        let mut recent = RECENT.lock();
        recent.push_front(Arc::new(schema.clone()));
        recent.truncate(RECENT_MAX);
        Ok(schema)
    }

    /// Returns number and id of each version of a subject that is this schema, oldest first.
    pub fn versions_in<'a>(
        &self,
        subject: &'a str,
        lookup: &'a dyn SchemaLookup,
    ) -> impl DoubleEndedIterator<Item = (i32, i32)> + use<'a> {
        let own = self.fingerprint();
        let versions = lookup.version_ids(subject).into_iter();
        versions.filter(move |(version, id)| match lookup.fingerprint(*id) {
            Some(known) => *known == own,
            None => Self::at(subject, *version, lookup).is_some_and(|it| it.fingerprint() == own),
        })
    }

    pub(crate) fn at(subject: &str, version: i32, lookup: &dyn SchemaLookup) -> Option<Self> {
        Self::of(&lookup.by_version(subject, version)?, lookup).ok()
    }

    #[must_use]
    pub const fn schema_type(&self) -> SchemaType {
        self.schema_type
    }

    /// Returns the columns, and whether values are objects. Any other value is one nameless column.
    #[must_use]
    pub fn fields(&self) -> (Vec<FieldShape>, bool) {
        match &self.body {
            Body::Json(parsed) => parsed.fields(),
            Body::Avro(parsed) => parsed.fields(),
            Body::Protobuf(parsed) => parsed.fields(),
        }
    }

    /// Like [`Self::fields`], but merges the parts of a JSON Schema, such as those of `allOf`.
    #[must_use]
    pub fn merged_fields(&self, open: crate::OpenObjects) -> (Vec<FieldShape>, bool) {
        match &self.body {
            Body::Json(parsed) if !parsed.is_generated(&self.text) => parsed.merged_fields(open),
            _ => self.fields(),
        }
    }

    /// Checks the rule that only a new schema must follow: each default of Avro has the type of its
    /// field. Other registries have accepted schemas without this, whose records must stay readable.
    ///
    /// # Errors
    /// [`Error::InvalidSchema`].
    pub fn check_defaults(&self) -> Result<(), Error> {
        match &self.body {
            Body::Avro(avro::Parsed {
                bad_default: Some(reason),
                ..
            }) => Err(Error::InvalidSchema {
                schema_type: self.schema_type,
                reason: reason.clone(),
            }),
            _ => Ok(()),
        }
    }

    /// Returns the descriptor of a Protobuf schema in base64.
    #[must_use]
    pub fn serialized(&self) -> Option<String> {
        match &self.body {
            Body::Protobuf(parsed) => Some(parsed.serialized()),
            Body::Avro(_) | Body::Json(_) => None,
        }
    }

    /// Returns the original text without the comments of Avro, or the `.proto` text of a descriptor.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Returns the text without insignificant parts (whitespace, order of keys), and with its
    /// references. Two texts with the same canonical form are the same schema. Avro's own "parsing
    /// canonical form" is not suitable, because it omits defaults, which affect compatibility.
    #[must_use]
    pub fn canonical(&self) -> &str {
        &self.canonical
    }

    /// Returns the SHA-256 of type and canonical form in hex. The registry uses it to find the id
    /// of a schema. Stored: never change the computation.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let mut digest = Sha256::new();
        digest.update(self.schema_type.as_str());
        digest.update([0]);
        digest.update(&self.canonical);
        digest
            .finalize()
            .iter()
            .fold(String::with_capacity(64), |mut text, byte| {
                let _ = write!(text, "{byte:02x}");
                text
            })
    }
}

/// Runs a recursive library on a stack that is large enough, whatever the thread. Only touched
/// pages use memory.
pub(crate) fn with_large_stack<T>(compile: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(STACK_BYTES, STACK_BYTES, compile)
}

/// Collects the texts of all direct and indirect references by name.
fn resolve(
    references: &[Reference],
    lookup: &dyn SchemaLookup,
    used: &mut BTreeMap<String, String>,
    depth: usize,
) -> Result<(), Error> {
    if depth > REFERENCES_DEEP_MAX {
        return Err(Error::ReferencesTooDeep {
            limit: REFERENCES_DEEP_MAX,
        });
    }
    for reference in references {
        if used.contains_key(&reference.name) {
            continue;
        }
        let Reference {
            name,
            subject,
            version,
        } = reference;
        let found = match version {
            // Clients of the registry can use -1 for the latest version.
            -1 => lookup.latest(subject),
            version => lookup.by_version(subject, *version),
        };
        let Some(found) = found else {
            return Err(Error::UnresolvedReference {
                name: name.clone(),
                subject: subject.clone(),
                version: *version,
            });
        };
        used.insert(name.clone(), found.text.clone());
        resolve(&found.references, lookup, used, depth + 1)?;
    }
    Ok(())
}

fn with_references(mut text: String, references: &[Reference]) -> String {
    let mut sorted = references.to_vec();
    sorted.sort();
    for Reference {
        name,
        subject,
        version,
    } in sorted
    {
        let _ = write!(text, "\n{name:?} {subject:?} {version}");
    }
    text
}

/// Replaces Avro's `{"type": "string"}` by `"string"`, because clients in different languages use
/// one or the other.
fn bare_types(tree: Json) -> Json {
    match tree {
        Json::Array(items) => Json::Array(items.into_iter().map(bare_types).collect()),
        Json::Object(members) => match <[(String, Json); 1]>::try_from(members) {
            Ok([(key, only)]) if key == "type" => bare_types(only),
            Ok([(key, only)]) => Json::Object(vec![(key, bare_types(only))]),
            Err(members) => Json::Object(
                members
                    .into_iter()
                    .map(|(key, value)| (key, bare_types(value)))
                    .collect(),
            ),
        },
        scalar => scalar,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemorySchemas;

    fn fingerprint(schema_type: SchemaType, text: &str) -> String {
        Schema::parse(schema_type, text, &[], &MemorySchemas::new())
            .expect("valid")
            .fingerprint()
    }

    #[test]
    fn spaces_and_key_order_do_not_make_another_schema() {
        let a = r#"{"type":"object","properties":{"b":{"type":"string"},"a":{"type":"integer"}}}"#;
        let b = r#"{ "properties": {"a": {"type":"integer"}, "b":{"type":"string"}}, "type":"object" }"#;
        assert_eq!(
            fingerprint(SchemaType::Json, a),
            fingerprint(SchemaType::Json, b)
        );
    }

    #[test]
    fn an_avro_default_makes_another_schema() {
        let a = r#"{"type":"record","name":"R","fields":[{"name":"x","type":"int"}]}"#;
        let b = r#"{"type":"record","name":"R","fields":[{"name":"x","type":"int","default":1}]}"#;
        assert_ne!(
            fingerprint(SchemaType::Avro, a),
            fingerprint(SchemaType::Avro, b)
        );
    }

    #[test]
    fn avro_types_in_braces_are_the_same_schema() {
        let a = r#"{"type":"record","name":"R","fields":[{"name":"x","type":{"type":"int"}}]}"#;
        let b = r#"{"name":"R","type":"record","fields":[{"type":"int","name":"x"}]}"#;
        assert_eq!(
            fingerprint(SchemaType::Avro, a),
            fingerprint(SchemaType::Avro, b)
        );
        assert_eq!(
            fingerprint(SchemaType::Avro, r#"{"type":"string"}"#),
            fingerprint(SchemaType::Avro, r#""string""#)
        );
    }

    #[test]
    fn a_type_is_part_of_the_fingerprint() {
        let text = r#"{"type":"array","items":"string"}"#;
        assert!(Schema::parse(SchemaType::Json, text, &[], &MemorySchemas::new()).is_err());
        assert_eq!(fingerprint(SchemaType::Avro, text).len(), 64);
    }

    #[test]
    fn an_invalid_schema_is_refused_with_a_reason() {
        for (schema_type, text) in [
            (SchemaType::Json, "{"),
            (SchemaType::Json, r#"{"type":"number or so"}"#),
            (SchemaType::Json, "[]"),
            (SchemaType::Avro, "{}"),
            (
                SchemaType::Avro,
                r#"{"type":"record","name":"R","fields":[{"name":"x","type":"Nowhere"}]}"#,
            ),
        ] {
            let error =
                Schema::parse(schema_type, text, &[], &MemorySchemas::new()).expect_err(text);
            assert!(matches!(&error, Error::InvalidSchema { .. }), "{error}");
            assert!(
                error.to_string().contains("correct the schema text"),
                "{error}"
            );
        }
    }

    #[test]
    fn a_deep_text_is_refused_and_not_a_crash() {
        let deep = format!("{}{}", r#"{"items":"#.repeat(10_000), "}".repeat(10_000));
        for schema_type in [SchemaType::Json, SchemaType::Avro] {
            assert!(Schema::parse(schema_type, &deep, &[], &MemorySchemas::new()).is_err());
        }
    }

    #[test]
    fn avro_defaults_are_checked_but_not_expanded() {
        let parse = |fields: &str| {
            let text = format!(r#"{{"type":"record","name":"Outer","fields":[{fields}]}}"#);
            Schema::parse(SchemaType::Avro, &text, &[], &MemorySchemas::new())?.check_defaults()
        };
        let inner = r#"{"name":"x","type":["R",{"type":"map","values":"int"}],"default":{}}"#;
        let endless = format!(r#"{{"type":"record","name":"R","fields":[{inner}]}}"#);
        assert!(
            parse(&format!(
                r#"{{"name":"r","type":{endless},"default":{{}}}}"#
            ))
            .is_ok()
        );
        for (kind, fitting, other) in [
            (r#""int""#, "1", "4000000000"),
            (r#""double""#, r#""NaN""#, r#""1""#),
            (r#"["null","string"]"#, r#""a""#, "1"),
            (r#"{"type":"array","items":"long"}"#, "[1]", "[1.5]"),
            (
                r#"{"type":"enum","name":"E","symbols":["A"]}"#,
                r#""A""#,
                r#""B""#,
            ),
            (
                r#"{"type":"record","name":"R","fields":[{"name":"n","type":"int"}]}"#,
                r#"{"n":1}"#,
                "{}",
            ),
        ] {
            let with = |default: &str| {
                parse(&format!(
                    r#"{{"name":"f","type":{kind},"default":{default}}}"#
                ))
            };
            assert!(with(fitting).is_ok(), "{kind}");
            assert!(
                with(other)
                    .expect_err(kind)
                    .to_string()
                    .contains("default of the field \"f\"")
            );
        }
    }

    #[test]
    fn avro_references_are_bounded_together() {
        let record = |index: usize| {
            let name = format!("R{index}");
            let field = format!(r#"{{"name":"next","type":"R{}"}}"#, index + 1);
            let text = format!(r#"{{"type":"record","name":"{name}","fields":[{field}]}}"#);
            (name, text)
        };
        let error = avro::Parsed::new(r#""R0""#, &(0..10_000).map(record).collect())
            .expect_err("a long chain");
        assert!(
            error.to_string().contains("nest 30000 levels in total"),
            "{error}"
        );
    }

    #[test]
    fn an_unresolved_reference_is_named() {
        let reference = Reference {
            name: "money.json".into(),
            subject: "money".into(),
            version: 3,
        };
        let error = Schema::parse(SchemaType::Json, "{}", &[reference], &MemorySchemas::new())
            .expect_err("missing");
        assert!(
            error
                .to_string()
                .contains("version 3 of the subject \"money\""),
            "{error}"
        );
    }

    #[test]
    fn references_are_resolved() {
        let schemas = MemorySchemas::new();
        schemas
            .register(
                "money",
                SchemaType::Avro,
                r#"{"type":"record","name":"shop.Money","fields":[{"name":"cents","type":"long"}]}"#,
                &[],
            )
            .expect("valid");
        let reference = Reference {
            name: "shop.Money".into(),
            subject: "money".into(),
            version: 1,
        };
        let order =
            r#"{"type":"record","name":"Order","fields":[{"name":"total","type":"shop.Money"}]}"#;
        assert!(Schema::parse(SchemaType::Avro, order, &[reference], &schemas).is_ok());
        assert!(Schema::parse(SchemaType::Avro, order, &[], &schemas).is_err());
    }
}
