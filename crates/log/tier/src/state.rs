//! In-memory state of one partition's cold data.

use crate::error::Error;
use crate::manifest::Manifest;
use millstream_runtime::Backoff;
use millstream_storage::folder_name;
use millstream_types::{LeaderEpoch, Offset, TopicPartition};
use parking_lot::Mutex;
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

/// One partition. Its short lock is never held over an await.
pub struct Partition {
    pub id: TopicPartition,
    pub topic: String,
    /// `<topic>-<partition>`, for messages.
    pub name: String,
    /// Held during every change of the cold data, over I/O.
    pub writer: tokio::sync::Mutex<()>,
    /// Held while the manifest is read, over I/O. Others wait for the result.
    pub loader: tokio::sync::Mutex<()>,
    /// Held while a copy for a checkpoint takes over the segments of the manifest, and while
    /// segments that no copy has are deleted.
    pub pins: tokio::sync::Mutex<()>,
    /// Set once the last batch in the store is known to be the one of the local log. A manifest of
    /// another writer clears it.
    pub matches_local_log: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` until the manifest was read.
    manifest: Option<Arc<Manifest>>,
    /// Newest leader epoch of this node in which it has read the manifest.
    led_in: Option<LeaderEpoch>,
    error: Option<String>,
    failures: u32,
    next_attempt: Duration,
    next_sweep: Duration,
}

/// Status of a partition's cold data, for users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PartitionStatus {
    pub topic: String,
    #[serde(skip)]
    pub id: TopicPartition,
    /// Set after the manifest was read once in this process.
    pub loaded: bool,
    /// First cold offset, if any.
    pub start: Option<Offset>,
    /// Offset after the last cold record, if any.
    pub end: Option<Offset>,
    /// Size of the logs in the store.
    pub bytes: u64,
    /// Number of segments in the store.
    pub segments: usize,
    /// Number of the current manifest.
    pub manifest: u64,
    /// Last error, until the operation succeeds.
    pub error: Option<String>,
}

impl Partition {
    pub fn new(topic: &str, id: TopicPartition) -> Self {
        Self {
            id,
            topic: topic.to_owned(),
            name: folder_name(topic, id.partition),
            writer: tokio::sync::Mutex::new(()),
            loader: tokio::sync::Mutex::new(()),
            pins: tokio::sync::Mutex::new(()),
            matches_local_log: AtomicBool::new(false),
            state: Mutex::default(),
        }
    }

    pub fn manifest(&self) -> Option<Arc<Manifest>> {
        self.state.lock().manifest.clone()
    }

    /// Replaces the manifest unless the current one is newer.
    pub fn set_manifest(&self, manifest: Manifest) -> Arc<Manifest> {
        let mut state = self.state.lock();
        match &state.manifest {
            Some(known) if known.number > manifest.number => known.clone(),
            _ => state.manifest.insert(Arc::new(manifest)).clone(),
        }
    }

    pub fn is_loaded_in(&self, epoch: LeaderEpoch) -> bool {
        self.state.lock().led_in == Some(epoch)
    }

    /// Replaces the manifest even by one with a lower number: another leader may have deleted the
    /// cold data and begun again.
    pub fn begin_epoch(&self, epoch: LeaderEpoch, manifest: Manifest) {
        let mut state = self.state.lock();
        state.manifest = Some(Arc::new(manifest));
        state.led_in = Some(epoch);
    }

    pub fn is_due(&self, now: Duration) -> bool {
        self.state.lock().next_attempt <= now
    }

    /// Returns whether the search for unreferenced objects is due, and schedules the next one after
    /// `interval`.
    pub fn take_sweep(&self, now: Duration, interval: Duration) -> bool {
        let mut state = self.state.lock();
        let is_due = state.next_sweep <= now;
        if is_due {
            state.next_sweep = now + interval;
        }
        is_due
    }

    pub fn succeeded(&self) {
        let mut state = self.state.lock();
        state.error = None;
        state.failures = 0;
        state.next_attempt = Duration::ZERO;
    }

    /// Records a failure and doubles the delay before the next attempt.
    pub fn failed(&self, error: &Error, now: Duration, backoff: &Backoff) {
        let mut state = self.state.lock();
        state.error = Some(error.to_string());
        state.next_attempt = now + backoff.delay(state.failures);
        state.failures = state.failures.saturating_add(1);
    }

    pub fn status(&self) -> PartitionStatus {
        let state = self.state.lock();
        let manifest = state.manifest.as_ref();
        PartitionStatus {
            topic: self.topic.clone(),
            id: self.id,
            loaded: manifest.is_some(),
            start: manifest.and_then(|manifest| manifest.start()),
            end: manifest.and_then(|manifest| manifest.end()),
            bytes: manifest.map_or(0, |manifest| manifest.bytes()),
            segments: manifest.map_or(0, |manifest| manifest.segments.len()),
            manifest: manifest.map_or(0, |manifest| manifest.number),
            error: state.error.clone(),
        }
    }
}
