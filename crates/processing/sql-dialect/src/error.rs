//! Errors of SQL statements.

use millstream_types::ErrorKind;
use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// The alias keeps serde from borrowing the text from its input.
type LimitName = &'static str;

/// A cause of failure for which PostgreSQL has a code of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum SqlState {
    CardinalityViolation,
    OutOfRange,
    NullValue,
    InvalidDatetime,
    DatetimeOverflow,
    IntervalOverflow,
    NegativeSubstring,
    DivisionByZero,
    InvalidFrameOffset,
    InvalidNtile,
    InvalidNthValue,
    InvalidRegex,
    InvalidLogarithm,
    InvalidPower,
    InvalidBucket,
    NegativeLimit,
    NegativeOffset,
    InvalidParameter,
    InvalidEncoding,
    InvalidEscape,
    InvalidEscapeUse,
    InvalidText,
    NotNullViolation,
    UniqueViolation,
    SerializationFailure,
    Syntax,
    DuplicateColumn,
    AmbiguousColumn,
    UndefinedObject,
    DuplicateAlias,
    AmbiguousFunction,
    Grouping,
    DatatypeMismatch,
    WrongObjectType,
    CannotCoerce,
    UndefinedFunction,
    UndefinedTable,
    UndefinedParameter,
    InvalidColumnReference,
    InvalidFunction,
    Windowing,
    TooLarge,
    TextTooLong,
}

impl SqlState {
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::CardinalityViolation => "21000",
            Self::TextTooLong => "22001",
            Self::OutOfRange => "22003",
            Self::NullValue => "22004",
            Self::InvalidDatetime => "22007",
            Self::DatetimeOverflow => "22008",
            Self::IntervalOverflow => "22015",
            Self::NegativeSubstring => "22011",
            Self::DivisionByZero => "22012",
            Self::InvalidFrameOffset => "22013",
            Self::InvalidNtile => "22014",
            Self::InvalidNthValue => "22016",
            Self::InvalidRegex => "2201B",
            Self::InvalidLogarithm => "2201E",
            Self::InvalidPower => "2201F",
            Self::InvalidBucket => "2201G",
            Self::NegativeLimit => "2201W",
            Self::NegativeOffset => "2201X",
            Self::InvalidParameter => "22023",
            Self::InvalidEncoding => "22021",
            Self::InvalidEscape => "22025",
            Self::InvalidEscapeUse => "2200C",
            Self::InvalidText => "22P02",
            Self::NotNullViolation => "23502",
            Self::UniqueViolation => "23505",
            Self::SerializationFailure => "40001",
            Self::Syntax => "42601",
            Self::DuplicateColumn => "42701",
            Self::AmbiguousColumn => "42702",
            Self::UndefinedObject => "42704",
            Self::DuplicateAlias => "42712",
            Self::AmbiguousFunction => "42725",
            Self::Grouping => "42803",
            Self::DatatypeMismatch => "42804",
            Self::WrongObjectType => "42809",
            Self::CannotCoerce => "42846",
            Self::UndefinedFunction => "42883",
            Self::UndefinedTable => "42P01",
            Self::UndefinedParameter => "42P02",
            Self::InvalidColumnReference => "42P10",
            Self::InvalidFunction => "42P13",
            Self::Windowing => "42P20",
            Self::TooLarge => "54000",
        }
    }

    pub fn error(self, reason: impl Into<String>) -> Error {
        Error::Coded {
            state: self,
            reason: reason.into(),
        }
    }
}

/// An error of a statement, with a message for its author.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum Error {
    /// The text is not valid SQL.
    #[error("the statement can't be parsed: {reason}")]
    Syntax {
        /// Message of the parser, with the position.
        reason: String,
    },
    /// The statement is too large or nested too deeply.
    #[error("the statement has {what} {value}, and the limit is {limit}; simplify it or split it")]
    TooComplex {
        /// Exceeded limit, such as the nesting depth or the size.
        #[serde(deserialize_with = "limit_name")]
        what: LimitName,
        value: usize,
        limit: usize,
    },
    /// The text contains no statement.
    #[error("the request has no statement; write one, such as SELECT * FROM \"my-topic\" LIMIT 10")]
    Empty,
    /// The text contains several statements instead of one.
    #[error("the request has {count} statements, expected one; send them one by one")]
    MultipleStatements { count: usize },
    /// The kind of statement is not supported.
    #[error("{what} is not supported: {instead}")]
    Unsupported {
        what: String,
        /// Supported alternative.
        instead: String,
    },
    /// A column does not exist.
    #[error("column {column:?} does not exist{place}; {hint}")]
    UnknownColumn {
        column: String,
        /// ` in "table"`, if the table is known.
        place: String,
        /// Existing columns with similar names.
        hint: String,
    },
    /// A table does not exist.
    #[error("topic or table {table:?} does not exist; {hint}")]
    UnknownTable {
        table: String,
        /// Existing tables with similar names.
        hint: String,
    },
    /// The statement is valid SQL but cannot be planned, or failed on its data.
    #[error("{reason}")]
    Invalid { reason: String },
    /// Like [`Self::Invalid`], with a cause that clients recognize by its SQLSTATE.
    #[error("{reason}")]
    Coded { state: SqlState, reason: String },
    /// A name is already in use.
    #[error("{reason}")]
    AlreadyExists {
        /// Current use of the name, and possible solutions.
        reason: String,
    },
    /// Another transaction has changed rows that this one changes.
    #[error(
        "could not serialize access due to concurrent update: rows of {table:?} were changed after this transaction had read them, so it wrote no row; run it again"
    )]
    ConcurrentUpdate { table: String },
    /// A query exceeded its memory limit.
    #[error(
        "the query needs more than its {limit} bytes of memory ({reason}); narrow it by WHERE or LIMIT, or raise sql.memory.bytes"
    )]
    MemoryLimit {
        limit: usize,
        /// Operator that needed more memory.
        reason: String,
    },
    /// The state that a continuous query must keep in memory exceeded its limit.
    #[error(
        "the failed rows of {view:?} need more than its limit of {limit} bytes, and they can't move to disk; correct the query, or raise the limit: WITH (state_bytes = ...)"
    )]
    StateLimit { view: String, limit: usize },
    /// A query exceeded its time limit.
    #[error(
        "the query ran longer than {limit_ms} ms and was stopped; narrow it by _timestamp or _offset, or raise sql.time.ms"
    )]
    TimeLimit { limit_ms: u128 },
    /// `CANCEL QUERY` ended the query.
    #[error("query {id} was cancelled by CANCEL QUERY")]
    Cancelled { id: u64 },
    /// The node stops.
    #[error("the query was cancelled because the node stops; run it again when the node is back")]
    Stopping,
    /// Another service failed or refused: the log, the metadata, the task host or the authorizer.
    #[error("{message}")]
    Service { kind: ErrorKind, message: String },
    /// The registered schema of a topic is not usable.
    #[error("the schema registered for the topic {topic:?} can't be used: {reason}")]
    Schema { topic: String, reason: String },
    /// The node is stopping, or a computation was aborted.
    #[error("the query was cut off: {reason}")]
    Aborted { reason: String },
    /// An internal error, which is a bug.
    #[error("{reason}; this is a bug in Millstream")]
    Internal { reason: String },
}

impl Error {
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Syntax { .. }
            | Self::TooComplex { .. }
            | Self::Empty
            | Self::MultipleStatements { .. }
            | Self::Unsupported { .. }
            | Self::UnknownColumn { .. }
            | Self::Invalid { .. }
            | Self::Coded { .. }
            | Self::Schema { .. } => ErrorKind::Invalid,
            Self::AlreadyExists { .. } | Self::ConcurrentUpdate { .. } | Self::Cancelled { .. } => {
                ErrorKind::Conflict
            }
            Self::UnknownTable { .. } => ErrorKind::NotFound,
            Self::MemoryLimit { .. } | Self::StateLimit { .. } => ErrorKind::Exhausted,
            Self::TimeLimit { .. } => ErrorKind::Timeout,
            Self::Service { kind, .. } => *kind,
            Self::Aborted { .. } | Self::Stopping => ErrorKind::Unavailable,
            Self::Internal { .. } => ErrorKind::Internal,
        }
    }
}

impl From<millstream_task::Error> for Error {
    fn from(error: millstream_task::Error) -> Self {
        Self::Service {
            kind: error.kind,
            message: error.message,
        }
    }
}

impl From<millstream_schema::Error> for Error {
    fn from(error: millstream_schema::Error) -> Self {
        match error {
            millstream_schema::Error::TopicSchema { topic, reason } => {
                Self::Schema { topic, reason }
            }
            other => Self::Service {
                kind: other.kind(),
                message: other.to_string(),
            },
        }
    }
}

impl From<Error> for millstream_task::Error {
    fn from(error: Error) -> Self {
        Self::new(error.kind(), error.to_string())
    }
}

impl From<Error> for datafusion::error::DataFusionError {
    fn from(error: Error) -> Self {
        Self::External(Box::new(error))
    }
}

/// Reads and interns the name of a limit. Names are constants of this binary, so they are few.
fn limit_name<'de, D: serde::Deserializer<'de>>(input: D) -> Result<LimitName, D::Error> {
    static NAMES: Mutex<BTreeSet<LimitName>> = Mutex::new(BTreeSet::new());
    let name: String = serde::Deserialize::deserialize(input)?;
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    let name: LimitName = names
        .get(name.as_str())
        .copied()
        .unwrap_or_else(|| name.leak());
    names.insert(name);
    Ok(name)
}
