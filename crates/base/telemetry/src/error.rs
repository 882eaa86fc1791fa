//! Errors of logging and metrics.

use millstream_types::ErrorKind;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The log filter is invalid.
    #[error(
        "log filter {filter:?} is not valid: {reason}; write level or target=level, separated by commas, as in \"info,millstream_net=debug\""
    )]
    Filter { filter: String, reason: String },
    #[error("there is no logger {logger:?}; expected {ROOT}, a part of this program as millstream_net, or openraft", ROOT = crate::loggers::ROOT)]
    UnknownLogger { logger: String },
    #[error("{level:?} is no log level; expected TRACE, DEBUG, INFO, WARN, ERROR or FATAL")]
    UnknownLevel { level: String },
    /// The root logger must have a level, so its level cannot be removed.
    #[error("the level of {ROOT} can't be deleted; set another one", ROOT = crate::loggers::ROOT)]
    RootLevel,
    /// Logging was not started by [`crate::logs::init`].
    #[error("the log of this process was not set up by logs::init, so its levels can't be changed")]
    NotInitialized,
    /// The process already has a logger.
    #[error("the log is set up already; call logs::init once in a process")]
    AlreadyInitialized,
}

impl Error {
    #[must_use]
    pub const fn kind(&self) -> ErrorKind {
        match self {
            Self::Filter { .. }
            | Self::UnknownLogger { .. }
            | Self::UnknownLevel { .. }
            | Self::RootLevel => ErrorKind::Invalid,
            Self::AlreadyInitialized | Self::NotInitialized => ErrorKind::Internal,
        }
    }
}
