//! Everything that a guest gets and returns besides records.

use crate::Http;
use millstream_record::Outcome;
use std::sync::Arc;

/// State index of a record without a state.
pub const NO_STATE: u32 = u32::MAX;
/// Maximum size of the value of one key.
pub const STATE_BYTES_MAX: usize = 1 << 20;

/// Description of a function's use, which `configure` gets.
#[derive(Debug, Clone, Default)]
pub struct Context {
    /// Name of the use, or `None` for a task.
    pub used_for: Option<&'static str>,
    /// Names of the input topics.
    pub inputs: Vec<String>,
    /// Names of the output topics, by index.
    pub outputs: Vec<String>,
    /// Names of the tables, by index.
    pub tables: Vec<String>,
    /// Set if records come with keyed state.
    pub state: bool,
}

impl Context {
    pub(crate) fn to_json(&self, function: &str, script: Option<&str>) -> String {
        let mut context = serde_json::json!({
            "function": function,
            "use": self.used_for.unwrap_or("task"),
            "inputs": self.inputs,
            "outputs": self.outputs,
            "tables": self.tables,
            "state": self.state,
        });
        if let Some(script) = script {
            context["script"] = script.into();
        }
        context.to_string()
    }
}

/// Origin, times and states of one batch. Times are milliseconds since the Unix epoch.
#[derive(Clone, Default)]
pub struct Call<'a> {
    /// Topic of the records, or empty.
    pub topic: &'a str,
    pub partition: i32,
    /// Partition of each record. If it is not empty, `source` lacks the partition.
    pub partitions: &'a [i32],
    /// Prefix of the records' idempotency keys, or empty if their offsets do not identify them.
    pub source: &'a str,
    /// Watermark at each record. May be empty.
    pub watermarks: &'a [i64],
    /// For each record, the time up to which the timer and the expiry of its state are due before
    /// it. Empty without states.
    pub times: &'a [i64],
    /// Set if timers and expiries follow the watermark instead of the clock.
    pub is_event_time: bool,
    /// Time of the call, or `None` for the engine's clock.
    pub time: Option<i64>,
    /// Marks the records that are due timers. May be empty.
    pub timers: &'a [bool],
    /// Index into `states` for each record, or [`NO_STATE`]. May be empty.
    pub state_indexes: &'a [u32],
    pub states: &'a [State<'a>],
    /// Tables for lookups. The engine drops its reference when the call returns.
    pub tables: Option<Arc<dyn Tables>>,
    /// Sender of the HTTP requests of this call, if it may send any.
    pub http: Option<Arc<dyn Http>>,
}

/// State of one key before a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct State<'a> {
    pub key: &'a [u8],
    pub value: Option<&'a [u8]>,
    /// Time at which the timer is due.
    pub timer: Option<i64>,
    /// Time at which the state is deleted.
    pub expiry: Option<i64>,
}

/// State of one key after a call. It replaces value, timer and expiry together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateChange {
    /// Index into [`Call::states`]. Each occurs at most once.
    pub index: u32,
    /// Index of the last record that has changed it, as the guest reports it.
    pub input: u32,
    pub value: Option<Vec<u8>>,
    pub timer: Option<i64>,
    pub expiry: Option<i64>,
}

/// Validated results of a call.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Processed {
    pub outcome: Outcome,
    pub states: Vec<StateChange>,
}

/// Port to the tables of a function. It is called on the guest's thread.
pub trait Tables: Send + Sync + 'static {
    /// Appends the value of a key to `to`, and returns whether the key exists. `table` is an index
    /// into [`Context::tables`]. `None` traps the guest, because the table cannot be read.
    fn get(&self, table: usize, key: &[u8], to: &mut Vec<u8>) -> Option<bool>;
}
