//! Functions with keyed state, timers or tables, as stateful tasks.
//!
//! | key of a state entry | value |
//! |---|---|
//! | `m` | [`Summary`] as JSON |
//! | `s`, then a key | its [`KeyState`] |
//! | `t`, then a [`TableId`] and a key | a row of a table, as a [`KeyState`] |
//! | `d`, then a kind of deadline, its time and a key | empty; only for a function on disk |

mod clock;
mod keys;
mod memory;
mod operator;
mod results;
mod schedule;
mod tables;

pub use keys::state_key;
pub use millstream_task::keyed::KeyState;
pub(crate) use operator::StatefulFunction;

use crate::{Caller, FunctionSpec, Ports, Time};
use clock::Clock;
use memory::ShortageLimit;
use millstream_task::keyed::unreadable;
use millstream_task::{
    Deployment, DeploymentKey, Error, InputTime, StatefulInput, StatefulMode, StatefulOutput,
    StatefulPlan, Topics, committed_state, partition_of, stored_shards,
};
use millstream_types::ErrorKind;
use millstream_upgrade::task::function_entry;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tables::TableId;

const SUMMARY: &[u8] = b"m";
const STATE: &[u8] = b"s";
const TABLE: &[u8] = b"t";
/// Version of the entries. Neither the component nor the spec is part of it.
const FINGERPRINT: &str = "function 3";
/// Time without records after which a partition no longer holds the watermark back.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The part of the state that belongs to no key.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
struct Summary {
    /// Number of keys with a state.
    keys: usize,
    key_by: Option<String>,
    time: Time,
    /// Last generation of a polling source that got its first timer.
    started_generation: Option<u32>,
    /// Set once the function has had a timer or an expiry.
    has_deadlines: bool,
    clock: Clock,
    /// Set once the function has outgrown its memory.
    layout: Option<Layout>,
}

/// Describes the entries of a function on disk, which are too many to change in one transaction.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Layout {
    /// The current tables. The rows of all others are deleted bit by bit.
    tables: Vec<TableId>,
    /// TTL of the deadlines' entries.
    ttl_ms: Option<u64>,
    /// First key whose state may still lack the entry for that TTL.
    unindexed_from: Option<Vec<u8>>,
}

impl Summary {
    /// Returns the fields as an array without their names. Their order is stored.
    fn encode(&self) -> String {
        serde_json::json!((
            self.keys,
            &self.key_by,
            self.time,
            self.started_generation,
            self.has_deadlines,
            &self.clock,
            &self.layout
        ))
        .to_string()
    }

    /// A changelog of format 1 keeps its old summaries until a compaction.
    fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let converted = |_| {
            let (_, present) = function_entry((SUMMARY.to_vec(), Some(bytes.to_vec())));
            serde_json::from_slice(&present.unwrap_or_default())
        };
        let summary = serde_json::from_slice(bytes).or_else(converted);
        summary.map_err(|_| unreadable())
    }

    /// Returns the error of a generation that would lose the state or misread it.
    fn mismatch(&self, function: &str) -> Error {
        let mut flags = self
            .key_by
            .as_ref()
            .map_or("--state".to_owned(), |field| format!("--key-by {field}"));
        if self.time == Time::Event {
            flags += " --event-time";
        }
        let message = format!(
            "function {function} has the state of {} keys from a deploy with `{flags}`, and this generation has other keys, another kind of time or no state. `millstream function rollback {function}` continues with that state, and `millstream function reset {function} --to earliest` deletes it",
            self.keys
        );
        Error::new(ErrorKind::Invalid, message)
    }
}

pub(crate) fn plan(
    ports: &Ports,
    deployment: &Deployment,
    spec: FunctionSpec,
    caller: Arc<Caller>,
) -> StatefulPlan {
    let time = match spec.keying() {
        Some((_, Time::Event)) => InputTime::Event,
        Some((_, Time::WallClock)) => InputTime::Clock,
        None => InputTime::None,
    };
    let input = |is_table| {
        move |topic: &String| StatefulInput {
            topic: topic.clone(),
            is_table,
            time: if is_table { InputTime::None } else { time },
        }
    };
    let tables = spec.tables.iter().map(input(true));
    let inputs = spec.inputs.iter().map(input(false)).chain(tables).collect();
    let output = |topic: &String| StatefulOutput {
        topic: topic.clone(),
        partitions: 1,
        configs: BTreeMap::new(),
    };
    let outputs = spec.outputs.iter().map(output).collect();
    let ports = ports.clone();
    let deployment = deployment.clone();
    let limit = Arc::<ShortageLimit>::default();
    StatefulPlan {
        inputs,
        outputs,
        mode: StatefulMode::Function {
            start_at: spec.from.unwrap_or_default().into(),
            has_timers: spec.has_state(),
            current_tables: spec.current_tables,
            loads_tables: !spec.predates_tables(),
            batch_bytes_max: usize::try_from(spec.limits.batch_bytes).unwrap_or(1 << 20),
        },
        policy: spec.on_error,
        dead_letter_topic: spec.dead_letter_topic.clone(),
        commit_interval: spec.commit_interval_ms.map(Duration::from_millis),
        idle_timeout: IDLE_TIMEOUT,
        follows_clock: true,
        fingerprint: FINGERPRINT.to_owned(),
        // With a constant definition, the task never discards state by itself.
        names: millstream_task::ColumnNames::default(),
        definition: String::new(),
        layout: None,
        operator: Box::new(move || {
            let made = StatefulFunction::new(&ports, &deployment, spec.clone(), caller.clone());
            Ok(Box::new(made.with_lease(limit.clone())))
        }),
    }
}

/// Returns the committed state of one key.
pub(crate) async fn read(
    topics: &dyn Topics,
    function: &DeploymentKey,
    key: &[u8],
) -> Result<Option<KeyState>, Error> {
    let shards = stored_shards(topics, function).cast_signed();
    let shard = function.shard(partition_of(key, shards).unsigned_abs());
    let stored = committed_state(topics, &shard, &[STATE, key].concat()).await?;
    stored.as_deref().map(KeyState::decode).transpose()
}

/// Returns the number of stored keys of all shards that a generation with this spec cannot use,
/// with the error of that generation; `None` without such keys.
pub(crate) async fn unusable_keys(
    topics: &dyn Topics,
    function: &DeploymentKey,
    spec: &FunctionSpec,
) -> Result<Option<(usize, Error)>, Error> {
    let mut all = Summary::default();
    for index in 0..stored_shards(topics, function) {
        let stored = committed_state(topics, &function.shard(index), SUMMARY).await?;
        let summary = stored.as_deref().map(Summary::decode).transpose()?;
        let mut summary = summary.unwrap_or_default();
        if summary.keys > 0 && spec.keying() != Some((summary.key_by.clone(), summary.time)) {
            summary.keys += all.keys;
            all = summary;
        }
    }
    Ok((all.keys > 0).then(|| (all.keys, all.mismatch(&function.name))))
}
