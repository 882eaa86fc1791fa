//! Errors of function deployments, components and projects.

use millstream_types::ErrorKind;
use millstream_wasm::ComponentHash;
use std::path::PathBuf;

/// Error of a function deployment, a component or a project.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The spec cannot be parsed.
    #[error("function {function}: the spec is invalid: {reason}")]
    Spec {
        function: String,
        /// Message of the parser.
        reason: String,
    },
    /// A field of the spec has an invalid value.
    #[error("function {function}: {field} is {found}; expected {expected}")]
    Field {
        function: String,
        field: &'static str,
        found: String,
        expected: String,
    },
    /// The same topic is an input and an output.
    #[error(
        "function {function}: topic \"{topic}\" is both its input and its {role}, so it would read its own output forever. Write to another topic"
    )]
    Loop {
        function: String,
        topic: String,
        /// "output" or "dead-letter topic".
        role: &'static str,
    },
    /// Schema checks are enabled for an input topic without a schema.
    #[error(
        "function {function}: check_input_schema is set, but topic \"{topic}\" has no schema under \"{subject}\"; register one, or unset the option"
    )]
    NoSchema {
        function: String,
        topic: String,
        /// Schema registry subject of the topic's values.
        subject: String,
    },
    /// The input topic's schema cannot be used for validation.
    #[error("function {function}: the schema of topic \"{topic}\" can't be used: {reason}")]
    BadSchema {
        function: String,
        topic: String,
        reason: String,
    },
    /// The spec needs something that a use does not allow.
    #[error(
        "function {function} is deployed with {need}, which {used_for} cannot have; deploy its component under another name without {need}"
    )]
    Use {
        function: String,
        need: &'static str,
        used_for: &'static str,
    },
    /// The component is not stored.
    #[error(
        "component {hash} does not exist; upload it first (PUT /v1/components), as `millstream function deploy` does"
    )]
    NoComponent { hash: ComponentHash },
    /// The stored component does not match its hash.
    #[error("component {hash} is damaged in topic {topic}: {reason}. Upload it again")]
    Damaged {
        hash: ComponentHash,
        /// Topic that stores the component.
        topic: &'static str,
        reason: String,
    },
    /// Error of the Wasm engine or the guest.
    #[error(transparent)]
    Wasm(#[from] millstream_wasm::Error),
    /// Error of the log.
    #[error(transparent)]
    Log(#[from] millstream_task::Error),
    /// A file or directory of a project is missing or invalid.
    #[error("{}: {reason}", path.display())]
    File {
        path: PathBuf,
        /// Failure and expected content.
        reason: String,
    },
    /// A build tool is missing.
    #[error("{tool} is needed to build this function and was not found. {install_hint}")]
    Tool {
        tool: String,
        /// Instructions for installing the tool.
        install_hint: &'static str,
    },
    /// A build command failed.
    #[error("{command} failed:\n{output}")]
    Build {
        command: String,
        /// Output of the command.
        output: String,
    },
}

impl Error {
    /// Returns the error kind, which determines the response code and whether callers retry.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Spec { .. }
            | Self::Field { .. }
            | Self::Loop { .. }
            | Self::Use { .. }
            | Self::BadSchema { .. }
            | Self::File { .. }
            | Self::Build { .. } => ErrorKind::Invalid,
            Self::NoSchema { .. } | Self::NoComponent { .. } | Self::Tool { .. } => {
                ErrorKind::NotFound
            }
            Self::Damaged { .. } => ErrorKind::Corrupt,
            Self::Wasm(error) => error.kind(),
            Self::Log(error) => error.kind,
        }
    }
}

impl From<millstream_task::OperatorError> for Error {
    fn from(error: millstream_task::OperatorError) -> Self {
        Self::Log(error.into())
    }
}

impl From<Error> for millstream_task::Error {
    fn from(error: Error) -> Self {
        Self::new(error.kind(), error.to_string())
    }
}
