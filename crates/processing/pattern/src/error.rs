//! Errors of patterns and events.

use millstream_types::ErrorKind;

/// Reason to refuse a pattern or an event.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Part of a pattern violates the grammar.
    #[error("pattern field {path}: expected {expected}, found {found}")]
    Pattern {
        /// Path of the field, separated by dots.
        path: String,
        /// Expected content.
        expected: String,
        /// Actual content.
        found: String,
    },
    /// The text is not valid JSON.
    #[error("the {what} is not JSON: {problem}")]
    Json {
        /// "pattern" or "event".
        what: &'static str,
        /// Position and reason.
        problem: String,
    },
    /// The pattern is too large after its alternatives are expanded.
    #[error(
        "the pattern needs more than {limit} steps to compile, because its tests are copied for each combination of $or: use fewer alternatives or shorter lists"
    )]
    CostlyPattern {
        /// Maximum number of steps.
        limit: usize,
    },
    /// The pattern and the event together need too much work.
    #[error(
        "matching the event needs more than {limit} steps: use fewer wildcards or alternatives in the pattern, or shorter arrays and texts in the event"
    )]
    CostlyMatch {
        /// Maximum number of steps.
        limit: usize,
    },
    /// A limit is exceeded.
    #[error("the {what} has {found} {unit}; at most {limit} are accepted")]
    TooLarge {
        /// "pattern" or "event".
        what: &'static str,
        /// Actual amount.
        found: usize,
        /// Maximum amount.
        limit: usize,
        /// Unit of the amounts.
        unit: &'static str,
    },
}

impl Error {
    /// Returns the error kind. All errors are caused by the caller's input.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Pattern { .. }
            | Self::Json { .. }
            | Self::TooLarge { .. }
            | Self::CostlyPattern { .. }
            | Self::CostlyMatch { .. } => ErrorKind::Invalid,
        }
    }
}
