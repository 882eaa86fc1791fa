//! Writes to the log of the function (`millstream function logs NAME`).

/// Severity of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Details for the author of the function.
    Debug,
    /// Normal events.
    Info,
    /// Unexpected but harmless events.
    Warn,
    /// Failures.
    Error,
}

/// Writes a line to the function's log. Long lines are truncated. Above the rate limit, lines are
/// dropped and counted.
pub fn log(level: Level, message: impl AsRef<str>) {
    crate::abi::log(level as i32, message.as_ref());
}
