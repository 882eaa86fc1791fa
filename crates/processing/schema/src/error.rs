//! Errors of schemas and values.

use crate::SchemaType;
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
    /// This version does not support the schema type.
    #[error("schemas of type {schema_type} are not supported yet; use AVRO or JSON")]
    Unsupported { schema_type: SchemaType },
    /// Unknown name of a schema type.
    #[error("{word:?} is not a schema type; use AVRO or JSON")]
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
            | Self::Unsupported { .. }
            | Self::UnknownType { .. }
            | Self::UnknownLevel { .. }
            | Self::UnresolvedReference { .. }
            | Self::ReferencesTooDeep { .. }
            | Self::TooLarge { .. }
            | Self::Mismatch { .. } => ErrorKind::Invalid,
            Self::Columns { .. } => ErrorKind::Internal,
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
