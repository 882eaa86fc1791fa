//! Registered schemas and the interface for looking them up.

use crate::{Error, Guid};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Type of a schema. The names are those of the registry API; stored: never rename.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SchemaType {
    /// Apache Avro, the registry's default type.
    #[default]
    #[serde(rename = "AVRO")]
    Avro,
    /// JSON Schema.
    #[serde(rename = "JSON")]
    Json,
    /// Protocol Buffers.
    #[serde(rename = "PROTOBUF")]
    Protobuf,
}

impl SchemaType {
    /// Returns the name in the registry API.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
        }
    }
}

impl fmt::Display for SchemaType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl FromStr for SchemaType {
    type Err = Error;

    fn from_str(word: &str) -> Result<Self, Error> {
        match word.to_ascii_uppercase().as_str() {
            "AVRO" => Ok(Self::Avro),
            "JSON" => Ok(Self::Json),
            "PROTOBUF" => Ok(Self::Protobuf),
            _ => Err(Error::UnknownType {
                word: word.to_owned(),
            }),
        }
    }
}

/// Reference to another registered schema.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Reference {
    /// Name in the schema's text: a full name in Avro, a `$ref` in JSON Schema, an import in
    /// Protobuf.
    pub name: String,
    pub subject: String,
    pub version: i32,
}

/// Schema in the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registered {
    /// Schema id. The same schema has the same id in all subjects.
    pub id: i32,
    /// Version within the subject, starting at 1.
    pub version: i32,
    /// Name of the subject: `<topic>-value` for the values of a topic.
    pub subject: String,
    pub schema_type: SchemaType,
    /// Schema text as registered.
    pub text: String,
    /// References to other schemas.
    pub references: Vec<Reference>,
}

impl Registered {
    pub(crate) fn has_same_content(&self, other: &Self) -> bool {
        self.schema_type == other.schema_type
            && self.text == other.text
            && self.references == other.references
    }
}

/// Interface to the registry in the metadata log. Lookups are served from memory. Soft-deleted
/// schemas can still be found by id.
#[async_trait::async_trait]
pub trait SchemaLookup: Send + Sync + 'static {
    /// Returns the latest version of a subject that is not deleted.
    fn latest(&self, subject: &str) -> Option<Registered>;

    /// Returns the schema with this id.
    fn by_id(&self, id: i32) -> Option<Registered>;

    /// Returns the id of the schema with this GUID. Only the registry of a cluster has GUIDs.
    fn id_of_guid(&self, _guid: Guid) -> Option<i32> {
        None
    }

    /// Returns the [fingerprint](crate::Schema::fingerprint) of the schema with this id. Only the
    /// registry of a cluster remembers them; with the default, the caller parses the schema.
    fn fingerprint(&self, _id: i32) -> Option<std::sync::Arc<str>> {
        None
    }

    /// Returns a version of a subject, for resolving a reference.
    fn by_version(&self, subject: &str, version: i32) -> Option<Registered>;

    /// Returns number and schema id of each version of a subject that is not deleted, oldest first.
    fn version_ids(&self, subject: &str) -> Vec<(i32, i32)>;

    /// Returns the options of a topic, which declare its primary key; none for a missing topic. A
    /// registry outside of a cluster keeps the default, and only its schemas declare keys.
    fn topic_options(&self, _topic: &str) -> Option<std::collections::BTreeMap<String, String>> {
        None
    }

    /// Returns the ids of the latest schemas of a topic.
    fn latest_ids(&self, topic: &str) -> LatestIds {
        [key_subject(topic), value_subject(topic)].map(|name| Some(self.latest(&name)?.id))
    }

    /// Returns when [`Self::latest_ids`] differs from `known`. It is cancel safe. A lookup that no
    /// task waits for keeps the default, which never returns.
    async fn changed(&self, _topic: &str, _known: LatestIds) {
        std::future::pending().await
    }
}

/// Ids of the latest schemas of the keys and of the values of a topic.
pub type LatestIds = [Option<i32>; 2];

/// Returns the subject for the values of a topic.
#[must_use]
pub fn value_subject(topic: &str) -> String {
    format!("{topic}-value")
}

/// Returns the subject of the keys of a topic.
#[must_use]
pub fn key_subject(topic: &str) -> String {
    format!("{topic}-key")
}
