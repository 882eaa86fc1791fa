//! Errors of schemas and values.

use crate::mismatch::Mismatch;
use crate::{Level, SchemaType};
use millstream_types::ErrorKind;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text is not a valid schema of its type.
    #[error(
        "this is not a valid {schema_type} schema: {reason}; correct the schema text and register it again"
    )]
    InvalidSchema {
        schema_type: SchemaType,
        reason: String,
    },
    /// Unknown name of a schema type.
    #[error("{word:?} is not a schema type; use AVRO, JSON or PROTOBUF")]
    UnknownType { word: String },
    /// Unknown name of a compatibility level.
    #[error(
        "{word:?} is not a compatibility level; use NONE, BACKWARD, FORWARD, FULL, or one of the last three with _TRANSITIVE"
    )]
    UnknownLevel { word: String },
    /// The target of a reference does not exist.
    #[error(
        "the reference {name:?} is to version {version} of the subject {subject:?}, which is not registered; register it first"
    )]
    UnresolvedReference {
        /// Name in the schema's text.
        name: String,
        /// Referenced subject.
        subject: String,
        /// Referenced version.
        version: i32,
    },
    /// References are circular or nested too deeply.
    #[error(
        "the references of this schema are more than {limit} deep; they may form a circle: break it"
    )]
    ReferencesTooDeep { limit: usize },
    /// The schema is too large.
    #[error("the schema has {size} bytes and the limit is {limit}; split it into references")]
    TooLarge {
        /// Size in bytes.
        size: usize,
        /// Maximum size in bytes.
        limit: usize,
    },
    /// A value does not match its schema.
    #[error("the value does not fit its schema: {reason}")]
    Mismatch {
        /// Position and reason.
        reason: String,
    },
    /// The prefix of a value names no schema.
    #[error(
        "the value names schema {}, which the registry does not have; use this cluster's registry in the producer, or copy the other one with `millstream schema import`", crate::wire::shown(*id)
    )]
    UnknownId { id: i32 },
    /// The prefix of a value names a schema of another subject.
    #[error(
        "the value names schema {id}, which is no version of the subject {subject:?}; register it there"
    )]
    ForeignId { id: i32, subject: String },
    /// A binary value does not name its schema.
    #[error(
        "the value does not begin with a schema id of the subject {subject:?}; write it with a serializer for the schema registry"
    )]
    NoPrefix { subject: String },
    /// There is no schema to check a value against.
    #[error(
        "the subject {subject:?} has no schema; add one with `millstream schema register {subject} FILE`"
    )]
    EmptySubject { subject: String },
    /// A schema cannot become the next version of a subject.
    #[error(
        "the schema is not compatible with the subject {subject:?} at level {level}: {conflicts}; change the schema, or write to another topic"
    )]
    Incompatible {
        subject: String,
        level: Level,
        conflicts: String,
    },
    /// The latest schema of a topic gives no columns.
    #[error("the schema registered for the topic {topic:?} can't be used: {reason}")]
    TopicSchema { topic: String, reason: String },
    /// The registry refused a change, or is not available.
    #[error("{message}")]
    Registry { kind: ErrorKind, message: String },
    /// Arrow rejected the columns, which indicates a bug.
    #[error("columns could not be built: {reason}; this is a bug in Millstream")]
    Columns {
        /// Message of Arrow.
        reason: String,
    },
}

impl Error {
    /// Returns the category of the error.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::InvalidSchema { .. }
            | Self::UnknownId { .. }
            | Self::ForeignId { .. }
            | Self::NoPrefix { .. }
            | Self::EmptySubject { .. }
            | Self::Incompatible { .. }
            | Self::UnknownType { .. }
            | Self::UnknownLevel { .. }
            | Self::UnresolvedReference { .. }
            | Self::ReferencesTooDeep { .. }
            | Self::TooLarge { .. }
            | Self::TopicSchema { .. }
            | Self::Mismatch { .. } => ErrorKind::Invalid,
            Self::Registry { kind, .. } => *kind,
            Self::Columns { .. } => ErrorKind::Internal,
        }
    }
}

impl From<Box<Mismatch>> for Error {
    fn from(mismatch: Box<Mismatch>) -> Self {
        Self::Mismatch {
            reason: mismatch.message(),
        }
    }
}

impl From<arrow::error::ArrowError> for Error {
    fn from(error: arrow::error::ArrowError) -> Self {
        Self::Columns {
            reason: error.to_string(),
        }
    }
}
