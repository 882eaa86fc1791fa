//! Errors of guests and of the engine.

use crate::packed::{InvalidOutput, Malformed};
use millstream_types::ErrorKind;
use std::time::Duration;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes are neither text nor WebAssembly.
    #[error(
        "this is not a WebAssembly component, and not a script in UTF-8. Deploy a .js or .ts file, or the file that `millstream function build` writes"
    )]
    UnknownFormat,
    /// The bytes are not a component.
    #[error(
        "this is not a WebAssembly component: {reason}. A function is built by `millstream function build`, or linked with wasm-component-ld"
    )]
    NotComponent {
        /// Message of the parser.
        reason: String,
    },
    /// The component is too large.
    #[error(
        "the component has {bytes} bytes; the limit is {max}. Build it for size and strip it, or raise function.component.bytes"
    )]
    TooLarge {
        /// Size of the component.
        bytes: usize,
        max: usize,
    },
    /// The nested instances of the component would take too much memory to compile.
    #[error(
        "the component expands to too many nested instances, or instantiates a component that it does not define. Compose it of fewer parts, or build it with `millstream function build`"
    )]
    TooManyInstances,
    /// The component has an import that is not allowed.
    #[error(
        "the component imports \"{import}\", which is not available to functions. They can import {allowed}"
    )]
    Import {
        /// Name of the import.
        import: String,
        /// Description of the allowed imports.
        allowed: &'static str,
    },
    /// The component does not export the transform interface, or with different types.
    #[error(
        "the component does not export {expected}: {reason}. Build it against wit/transform-2.0.0"
    )]
    Export {
        /// Name of the expected export.
        expected: &'static str,
        reason: String,
    },
    /// The memory limit of a deployment exceeds the engine's limit.
    #[error(
        "function {function}: the memory limit of {requested} bytes is too high; the maximum is {max}"
    )]
    MemoryLimitTooHigh {
        /// Name of the function.
        function: String,
        /// Requested memory in bytes.
        requested: usize,
        max: usize,
    },
    /// `configure` returned an error.
    #[error("function {function} rejected its settings: {message}")]
    Settings {
        /// Name of the function.
        function: String,
        /// Message of the function.
        message: String,
    },
    /// A script does not load, or its `configure` has thrown an error.
    #[error("function {function} cannot start: {message}")]
    Script {
        /// Name of the function.
        function: String,
        /// Message of the script engine.
        message: String,
    },
    /// `process` returned an error.
    #[error("function {function} could not process a batch of {records} records: {message}")]
    Batch {
        /// Name of the function.
        function: String,
        /// Number of records in the batch.
        records: usize,
        /// Message of the function.
        message: String,
    },
    /// `processBatch` of a script threw an error, for which no record is to blame.
    #[error("function {function}: a batch of {records} records must be repeated: {message}")]
    Thrown {
        /// Name of the function.
        function: String,
        /// Number of records in the batch.
        records: usize,
        /// Message of the script engine.
        message: String,
    },
    /// The guest trapped.
    #[error("function {function} trapped in {call}: {reason}")]
    Trap {
        /// Name of the function.
        function: String,
        /// Called export.
        call: &'static str,
        /// Reason of the trap and the last error that the guest logged.
        reason: String,
    },
    /// The call exceeded its CPU limit.
    #[error("function {function} used more than {} ms of CPU time in {call}; raise its limit cpu_ms or give it less to do", limit.as_millis())]
    Cpu {
        /// Name of the function.
        function: String,
        /// Called export.
        call: &'static str,
        limit: Duration,
    },
    /// The call exceeded its wall time limit.
    #[error("function {function} did not return from {call} within {} s; functions must not wait", limit.as_secs())]
    Wall {
        /// Name of the function.
        function: String,
        /// Called export.
        call: &'static str,
        limit: Duration,
    },
    /// The guest exceeded its memory limit.
    #[error(
        "function {function} needs {wanted} bytes of memory in {call}; its limit memory_bytes is {limit}"
    )]
    Memory {
        /// Name of the function.
        function: String,
        /// Called export.
        call: &'static str,
        /// Requested memory in bytes.
        wanted: usize,
        limit: usize,
    },
    /// The output of the guest is invalid.
    #[error("function {function} returned an invalid result: {reason}")]
    InvalidOutput {
        /// Name of the function.
        function: String,
        reason: InvalidOutput,
    },
    /// An HTTP server does not answer now.
    #[error("function {function}: {reason}")]
    Http {
        /// Name of the function.
        function: String,
        reason: String,
    },
    /// The batch is too large for the packed format.
    #[error("function {function}: a batch of {bytes} bytes does not fit the packed layout")]
    BatchTooLarge {
        /// Name of the function.
        function: String,
        /// Size of the batch.
        bytes: usize,
    },
    /// The node has no room for another instance or for more memory.
    #[error("function {function} cannot run now: {reason}")]
    PoolExhausted {
        /// Name of the function.
        function: String,
        /// Message of the pool.
        reason: String,
    },
    /// The node has no memory for a compilation.
    #[error("the component cannot be compiled now: {reason}")]
    CompilationMemory { reason: String },
    /// The engine cannot start.
    #[error("the WebAssembly engine can't start: {reason}")]
    Engine { reason: String },
    /// The node is stopping, or the host's own code panicked.
    #[error("function {function}: {reason}")]
    Interrupted {
        /// Name of the function.
        function: String,
        reason: String,
        /// Set for a panic, unset if the node is stopping.
        internal: bool,
    },
}

impl Error {
    /// Returns the category of the error.
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::UnknownFormat
            | Self::NotComponent { .. }
            | Self::TooLarge { .. }
            | Self::TooManyInstances
            | Self::Import { .. }
            | Self::Export { .. }
            | Self::MemoryLimitTooHigh { .. }
            | Self::Settings { .. }
            | Self::Script { .. }
            | Self::InvalidOutput {
                reason: InvalidOutput::Malformed(Malformed::OldStates),
                ..
            } => ErrorKind::Invalid,
            // No record is to blame, so the error policy must not skip any.
            Self::Trap { call, .. }
            | Self::Cpu { call, .. }
            | Self::Wall { call, .. }
            | Self::Memory { call, .. }
                if matches!(call.as_bytes(), b"configure") =>
            {
                ErrorKind::Invalid
            }
            Self::Batch { .. }
            | Self::Trap { .. }
            | Self::Cpu { .. }
            | Self::Wall { .. }
            | Self::Memory { .. }
            | Self::InvalidOutput { .. } => ErrorKind::Guest,
            Self::Http { .. } | Self::Thrown { .. } => ErrorKind::Unavailable,
            Self::PoolExhausted { .. } | Self::CompilationMemory { .. } => ErrorKind::Exhausted,
            Self::BatchTooLarge { .. } | Self::Engine { .. } => ErrorKind::Internal,
            Self::Interrupted { internal, .. } => {
                if *internal {
                    ErrorKind::Internal
                } else {
                    ErrorKind::Unavailable
                }
            }
        }
    }
}
