//! In-memory state of one partition's cold data.

use crate::delete::Schedule;
use crate::entry::overlap;
use crate::error::Error;
use crate::manifest::Manifest;
use millstream_runtime::Backoff;
use millstream_storage::folder_name;
use millstream_types::{ErrorKind, LeaderEpoch, Offset, TopicPartition};
use parking_lot::Mutex;
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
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
    /// Held by work that relies on the manifest's segments without the writer lock: a copy for a
    /// checkpoint, and the drop of local segments on a short disk. The writer takes it before it
    /// lists the copies or truncates the manifest.
    pub pins: tokio::sync::Mutex<()>,
    /// Held while retention decides about the log start and the holds.
    pub retention: tokio::sync::Mutex<()>,
    pub schedule: Mutex<Schedule>,
    /// Set once the last batch in the store is known to be the one of the local log. A manifest of
    /// another writer and a new leader epoch clear it.
    pub matches_local_log: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// `None` until the manifest was read.
    manifest: Option<Arc<Manifest>>,
    /// Newest leader epoch of this node in which it has read the manifest.
    led_in: Option<LeaderEpoch>,
    failures: BTreeMap<Work, Failure>,
}

/// A kind of work. Each has its own failure, which no success of other work hides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Work {
    /// Uploads, and the leader's drop of its local copies.
    Upload,
    Read,
    /// Deletions in the store.
    Delete,
    /// A follower's drop of its local copies.
    Follow,
}

impl Work {
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::Upload => "upload",
            Self::Read => "read",
            Self::Delete => "delete",
            Self::Follow => "follow",
        }
    }
}

#[derive(Default)]
struct Failure {
    message: String,
    /// Offsets that can't be read. They are empty if the manifest can't be read.
    offsets: Range<Offset>,
    is_corrupt: bool,
    attempts: u32,
    next_attempt: Duration,
}

impl State {
    fn set_manifest(&mut self, manifest: Manifest) -> Arc<Manifest> {
        self.failures.retain(|work, failure| {
            *work != Work::Read || failure.offsets.end > manifest.log_start
        });
        self.manifest.insert(Arc::new(manifest)).clone()
    }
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
    /// Last error of each kind of work, until that work succeeds.
    pub failures: BTreeMap<Work, String>,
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
            retention: tokio::sync::Mutex::new(()),
            schedule: Mutex::default(),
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
            _ => state.set_manifest(manifest),
        }
    }

    pub fn is_loaded_in(&self, epoch: LeaderEpoch) -> bool {
        self.state.lock().led_in == Some(epoch)
    }

    /// Replaces the manifest even by one with a lower number: another leader may have deleted the
    /// cold data and begun again.
    pub fn begin_epoch(&self, epoch: LeaderEpoch, manifest: Manifest) {
        let mut state = self.state.lock();
        state.set_manifest(manifest);
        self.matches_local_log.store(false, Ordering::Release);
        state.led_in = Some(epoch);
    }

    /// Returns whether no retry delay holds up this work.
    pub fn is_due(&self, work: Work, now: Duration) -> bool {
        let state = self.state.lock();
        state
            .failures
            .get(&work)
            .is_none_or(|failure| failure.next_attempt <= now)
    }

    pub fn succeeded(&self, work: Work) {
        self.state.lock().failures.remove(&work);
    }

    /// Records a failure and doubles the delay before the next attempt. Returns whether the work
    /// had not failed in this way before.
    pub fn failed(&self, work: Work, error: &Error, now: Duration, backoff: &Backoff) -> bool {
        let mut state = self.state.lock();
        let failure = state.failures.entry(work).or_default();
        let is_corrupt = error.kind() == ErrorKind::Corrupt;
        let is_new = failure.attempts == 0 || (is_corrupt && !failure.is_corrupt);
        failure.next_attempt = now + backoff.delay(failure.attempts);
        failure.attempts = failure.attempts.saturating_add(1);
        // The end of an outage must not clear the failure of a missing object.
        if work != Work::Read || is_corrupt || !failure.is_corrupt {
            failure.message = error.to_string();
            failure.is_corrupt = is_corrupt;
            failure.offsets = match error {
                Error::Unreadable { offsets, .. } => offsets.clone(),
                _ => Range::default(),
            };
        }
        is_new
    }

    /// Returns the offsets of the failed read. They are empty if it has failed at the manifest.
    pub fn unread(&self) -> Option<Range<Offset>> {
        let state = self.state.lock();
        Some(state.failures.get(&Work::Read)?.offsets.clone())
    }

    /// Clears the failure of a read of these offsets.
    pub fn was_read(&self, offsets: &Range<Offset>) {
        let stays = |work: &Work, failure: &mut Failure| {
            *work != Work::Read || !overlap(&failure.offsets, offsets)
        };
        self.state.lock().failures.retain(stays);
    }

    pub fn unreadable(&self, offsets: Range<Offset>, cause: Error) -> Error {
        Error::Unreadable {
            topic: self.topic.clone(),
            partition: self.id.partition,
            offsets,
            cause: Box::new(cause),
        }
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
            segments: manifest.map_or(0, |manifest| manifest.live.segments),
            manifest: manifest.map_or(0, |manifest| manifest.number),
            failures: state
                .failures
                .iter()
                .map(|(work, failure)| (*work, failure.message.clone()))
                .collect(),
        }
    }
}
