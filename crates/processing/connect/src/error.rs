//! Errors of connectors before their tasks run.

use crate::{Direction, Problem};
use millstream_secret::Secrets;
use millstream_types::ErrorKind;

/// Error of a connector before its tasks run.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Error {
    /// Fields of the spec or the settings are invalid. The list is complete.
    #[error("{}", list(.0))]
    Spec(Vec<Problem>),
    /// The connector type does not exist.
    #[error(
        "connector type {name:?} does not exist; the types are {known}: `millstream connector types` describes them"
    )]
    UnknownType {
        /// Requested type.
        name: String,
        /// Names of all existing types.
        known: String,
    },
    /// A connector that supports one topic has several, or none.
    #[error("connector type {name:?} (a {direction}) takes exactly one topic, not {count}: name one in `topics`", direction = .direction.as_str())]
    OneTopic {
        /// Name of the connector type.
        name: String,
        /// Direction of the connector.
        direction: Direction,
        /// Number of topics in the spec.
        count: usize,
    },
    /// The external system or its configuration is not usable.
    #[error("{message}")]
    External {
        /// Kind of failure.
        kind: ErrorKind,
        /// Message for the user, with the values and how to fix the problem.
        message: String,
    },
}

impl Error {
    /// Creates an [`Error::External`].
    #[must_use]
    pub fn external(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self::External {
            kind,
            message: message.into(),
        }
    }

    pub(crate) fn nothing_to_accept(kind: &str) -> Self {
        let message = format!("connector type {kind:?} has no warnings to accept");
        Self::external(ErrorKind::Invalid, message)
    }

    pub(crate) fn no_snapshots(kind: &str) -> Self {
        let message = format!(
            "connector type {kind:?} takes no snapshots: `millstream connector reset` starts a connector again from the beginning"
        );
        Self::external(ErrorKind::Invalid, message)
    }

    /// Masks secrets in the values and messages.
    pub(crate) fn mask_secrets(self, secrets: &Secrets) -> Self {
        match self {
            Self::Spec(problems) => {
                let masked = |problem: Problem| Problem {
                    value: problem.value.map(|value| secrets.mask_in(&value)),
                    expected: secrets.mask_in(&problem.expected),
                    ..problem
                };
                Self::Spec(problems.into_iter().map(masked).collect())
            }
            Self::External { kind, message } => Self::External {
                kind,
                message: secrets.mask_in(&message),
            },
            Self::UnknownType { .. } | Self::OneTopic { .. } => self,
        }
    }

    /// Returns the error kind, which determines whether callers retry.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Spec(_) | Self::UnknownType { .. } | Self::OneTopic { .. } => ErrorKind::Invalid,
            Self::External { kind, .. } => *kind,
        }
    }
}

impl From<crate::OperatorError> for Error {
    fn from(error: crate::OperatorError) -> Self {
        Self::external(error.kind, error.message)
    }
}

impl From<Error> for millstream_task::Error {
    fn from(error: Error) -> Self {
        Self::new(error.kind(), error.to_string())
    }
}

fn list(problems: &[Problem]) -> String {
    problems
        .iter()
        .map(ToString::to_string)
        .collect::<Vec<_>>()
        .join("; ")
}
