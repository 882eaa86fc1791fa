//! Last log lines and the CPU usage of each function, in bounded memory.

use crate::FunctionSpec;
use millstream_runtime::Clock;
use millstream_secret::Secrets;
use millstream_task::Deployment;
use millstream_types::{PartitionIndex, TimestampMs};
use millstream_wasm::{LogLevel, LogSink};
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of lines per function.
const LINES_MAX: usize = 1_000;
/// Maximum size of the lines per function in bytes.
const BYTES_MAX: usize = 1 << 20;

/// One line of a function's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LogLine {
    pub at: TimestampMs,
    pub level: LogLevel,
    /// Input topic of the task that logged the line.
    pub topic: String,
    /// Input partition of that task.
    pub partition: PartitionIndex,
    /// User whose query logged the line.
    #[serde(skip)]
    pub user: Option<String>,
    pub message: String,
    /// Position among the function's lines on this node, from 1.
    #[serde(skip)]
    pub number: u64,
}

/// The batch to which a line belongs; see [`LogLine`].
#[derive(Clone)]
pub(crate) struct Label {
    pub topic: String,
    pub partition: PartitionIndex,
    pub user: Option<String>,
}

impl Label {
    /// Returns the label of an instance that has had no batch.
    pub fn without_batch() -> Self {
        Self {
            topic: "(deploy)".to_owned(),
            partition: PartitionIndex(0),
            user: None,
        }
    }
}

/// Totals of the calls that have returned an outcome.
#[derive(Debug, Clone, Copy, Default)]
pub struct Usage {
    pub cpu: Duration,
    pub records: u64,
}

/// Logs of all functions on this node. Clones share their state.
#[derive(Clone)]
pub struct Logs {
    rings: Arc<Mutex<BTreeMap<String, Ring>>>,
    clock: Arc<dyn Clock>,
}

#[derive(Default)]
struct Ring {
    lines: VecDeque<LogLine>,
    bytes: usize,
    last_number: u64,
    /// Usage by the hash of code and settings. The one that was opened last is first.
    usages: VecDeque<(u64, Arc<Mutex<Usage>>)>,
}

impl Logs {
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            rings: Arc::default(),
            clock,
        }
    }

    /// Returns a function's last lines, oldest first.
    #[must_use]
    pub fn lines(&self, function: &str) -> Vec<LogLine> {
        self.rings
            .lock()
            .get(function)
            .map(|ring| ring.lines.iter().cloned().collect())
            .unwrap_or_default()
    }

    /// Returns the usage of a function with the code and the settings of `spec`, in all its uses.
    #[must_use]
    pub fn usage(&self, function: &str, spec: &FunctionSpec) -> Usage {
        *self.shared_usage(function, spec).lock()
    }

    pub(crate) fn shared_usage(&self, function: &str, spec: &FunctionSpec) -> Arc<Mutex<Usage>> {
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let hash = hasher.hash_one((&spec.component, &spec.settings));
        let mut rings = self.rings.lock();
        let usages = &mut rings.entry(function.to_owned()).or_default().usages;
        let at = usages.iter().position(|(known, _)| *known == hash);
        let (_, usage) = at.and_then(|at| usages.remove(at)).unwrap_or_default();
        usages.truncate(Deployment::HISTORY_MAX);
        usages.push_front((hash, usage.clone()));
        usage
    }

    /// Deletes the lines of all functions for which `exists` returns false.
    pub fn retain(&self, mut exists: impl FnMut(&str) -> bool) {
        self.rings.lock().retain(|function, _| exists(function));
    }

    /// Returns empty logs with the same clock.
    pub(crate) fn separate(&self) -> Self {
        Self::new(self.clock.clone())
    }

    /// Returns the log sink of one task.
    pub(crate) fn sink(&self, function: &str, label: Label) -> Arc<dyn LogSink> {
        Arc::new(Sink {
            logs: self.clone(),
            function: function.to_owned(),
            label,
        })
    }

    fn push(&self, from: &Sink, level: LogLevel, message: &str) {
        let mut rings = self.rings.lock();
        let ring = rings.entry(from.function.clone()).or_default();
        ring.last_number += 1;
        let line = LogLine {
            at: self.clock.now(),
            level,
            topic: from.label.topic.clone(),
            partition: from.label.partition,
            user: from.label.user.clone(),
            message: message.to_owned(),
            number: ring.last_number,
        };
        ring.bytes += line.message.len();
        ring.lines.push_back(line);
        while ring.lines.len() > LINES_MAX || ring.bytes > BYTES_MAX {
            let Some(oldest) = ring.lines.pop_front() else {
                break;
            };
            ring.bytes -= oldest.message.len();
        }
    }
}

/// Log sink that masks the secrets of a function's settings.
pub(crate) struct MaskedSink {
    pub sink: Arc<dyn LogSink>,
    pub secrets: Secrets,
}

impl LogSink for MaskedSink {
    fn line(&self, level: LogLevel, message: &str) {
        self.sink.line(level, &self.secrets.mask_in(message));
    }
}

struct Sink {
    logs: Logs,
    function: String,
    label: Label,
}

impl LogSink for Sink {
    fn line(&self, level: LogLevel, message: &str) {
        self.logs.push(self, level, message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_runtime::SystemClock;

    #[test]
    fn a_ring_keeps_the_last_lines_within_its_bounds() {
        let logs = Logs::new(Arc::new(SystemClock::new()));
        let label = Label {
            partition: PartitionIndex(3),
            ..Label::without_batch()
        };
        let sink = logs.sink("f", label);
        for index in 0..LINES_MAX + 10 {
            sink.line(LogLevel::Info, &format!("line {index}"));
        }
        let lines = logs.lines("f");
        assert_eq!(
            (lines.len(), lines[0].message.as_str(), lines[0].partition),
            (LINES_MAX, "line 10", PartitionIndex(3))
        );
        sink.line(LogLevel::Info, &"x".repeat(BYTES_MAX - 5));
        assert_eq!(logs.lines("f").len(), 1);
        logs.retain(|function| function != "f");
        assert!(logs.lines("f").is_empty());
    }
}
