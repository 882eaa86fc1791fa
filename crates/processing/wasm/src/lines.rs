//! Log lines of guests, with limits for their length and rate.

use crate::limits::{LINE_BYTES, LINES_BURST, LINES_PER_SECOND};
use crate::packed::truncate;
use async_trait::async_trait;
use bytes::Bytes;
use millstream_runtime::Clock;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use wasmtime_wasi::cli::{IsTerminal, StdoutStream};
use wasmtime_wasi::p2::{OutputStream, Pollable, StreamResult};

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogLevel {
    Debug,
    Info,
    Warn,
    Error,
}

/// Receiver of a function's log lines. It is called on the guest's thread, so it must be fast and
/// must not block.
pub trait LogSink: Send + Sync + 'static {
    fn line(&self, level: LogLevel, message: &str);
}

/// Log of an instance.
pub struct InstanceLog {
    sink: Arc<dyn LogSink>,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
}

struct State {
    /// Number of lines that can be written now.
    tokens: u32,
    /// Time of the last refill of `tokens`.
    refilled_at: Duration,
    /// Number of lines dropped since the last written one.
    dropped: u64,
    /// Last line with level error in this call.
    last_error: Option<String>,
}

impl InstanceLog {
    /// Creates a log that writes to `sink`.
    pub fn new(sink: Arc<dyn LogSink>, clock: Arc<dyn Clock>) -> Self {
        let state = State {
            tokens: LINES_BURST,
            refilled_at: clock.elapsed(),
            dropped: 0,
            last_error: None,
        };
        Self {
            sink,
            clock,
            state: Mutex::new(state),
        }
    }

    /// Writes a line, or counts it as dropped.
    pub fn write(&self, level: LogLevel, message: &str) {
        let message = truncate(message, LINE_BYTES);
        let dropped = {
            let mut state = self.state.lock();
            if level == LogLevel::Error {
                state.last_error = Some(message.clone().into_owned());
            }
            self.refill(&mut state);
            if state.tokens == 0 {
                state.dropped += 1;
                return;
            }
            state.tokens -= 1;
            std::mem::take(&mut state.dropped)
        };
        if dropped > 0 {
            self.sink.line(
                LogLevel::Warn,
                &format!("{dropped} log lines were dropped: the limit is {LINES_PER_SECOND} per second and instance"),
            );
        }
        self.sink.line(level, &message);
    }

    fn refill(&self, state: &mut State) {
        let now = self.clock.elapsed();
        let since = now.saturating_sub(state.refilled_at);
        let new = u64::try_from(since.as_millis())
            .unwrap_or(u64::MAX)
            .saturating_mul(u64::from(LINES_PER_SECOND))
            / 1000;
        if new > 0 {
            state.tokens = state
                .tokens
                .saturating_add(u32::try_from(new).unwrap_or(u32::MAX))
                .min(LINES_BURST);
            state.refilled_at = now;
        }
    }

    /// Takes the last error line.
    pub fn take_error(&self) -> Option<String> {
        self.state.lock().last_error.take()
    }
}

/// Standard output or standard error of a guest, written as log lines.
pub struct StdioLog {
    pub lines: Arc<InstanceLog>,
    pub level: LogLevel,
}

impl IsTerminal for StdioLog {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for StdioLog {
    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(Stream {
            lines: self.lines.clone(),
            level: self.level,
            partial: Vec::new(),
        })
    }

    fn async_stream(&self) -> Box<dyn tokio::io::AsyncWrite + Send + Sync> {
        Box::new(tokio::io::sink())
    }
}

struct Stream {
    lines: Arc<InstanceLog>,
    level: LogLevel,
    partial: Vec<u8>,
}

#[async_trait]
impl Pollable for Stream {
    async fn ready(&mut self) {}
}

impl OutputStream for Stream {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        for part in bytes.split_inclusive(|byte| *byte == b'\n') {
            let whole = part.ends_with(b"\n");
            self.partial
                .extend_from_slice(part.strip_suffix(b"\n").unwrap_or(part));
            if whole || self.partial.len() > LINE_BYTES {
                self.lines
                    .write(self.level, &String::from_utf8_lossy(&self.partial));
                self.partial.clear();
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(64 << 10)
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if !self.partial.is_empty() {
            self.lines
                .write(self.level, &String::from_utf8_lossy(&self.partial));
        }
    }
}
