//! The *version of the catalog* counts the changes of a node's metadata. Each query brings it to its
//! worker, which keeps its plans and the node's answers about topics, schemas and views until it
//! sees another. Rights are not among these answers.
//!
//! The node reads the version before the answers, so none is older than its version.

use super::message::Message;
use crate::Engine;
use crate::worker::kept::KeptPlans;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::{HashMap, HashSet};
use tokio::sync::watch;

/// Starts of the [lookups](super::protocol::Lookup) whose answers are the same for all callers.
const GENERAL_LOOKUPS: [&str; 7] = [
    r#"{"Topic":"#,
    r#"{"LatestSchema":"#,
    r#"{"SchemaById":"#,
    r#"{"SchemaByVersion":"#,
    r#"{"SchemaVersions":"#,
    r#"{"ViewSpec":"#,
    r#"{"Function":"#,
];
/// Size of the answers at which a worker forgets them.
const ANSWERS_BYTES_MAX: usize = 4 << 20;

/// Returns whether a source of metadata has changed since the last call.
type Source = Box<dyn FnMut() -> bool + Send>;

/// The counter in a node.
#[derive(Default)]
pub(crate) struct CatalogVersion(Mutex<(Vec<Source>, u64)>);

/// All that a worker keeps for one version.
#[derive(Default)]
pub(crate) struct KnownCatalog {
    pub(crate) version: u64,
    pub(crate) plans: KeptPlans,
    /// The answers by lookup, and their size.
    answers: Mutex<(HashMap<Bytes, Message>, usize)>,
}

/// The lookups whose answers a node has sent to a worker at one version. It only saves bytes: a
/// worker asks for an answer that it lacks.
#[derive(Default)]
pub(crate) struct SentAnswers(Option<u64>, HashSet<Bytes>);

impl Engine {
    /// Ends all kept plans at each change of this value. No plan is kept before the first call, and
    /// all sources of topics, schemas, views and functions must be added before the first query.
    pub fn watch_catalog<T: Send + Sync + 'static>(&self, mut source: watch::Receiver<T>) {
        let has_changed = move || source.borrow_and_update().has_changed();
        self.catalog_version.0.lock().0.push(Box::new(has_changed));
    }
}

impl CatalogVersion {
    pub(crate) fn get(&self) -> Option<u64> {
        let (sources, version) = &mut *self.0.lock();
        for has_changed in sources.iter_mut() {
            *version += u64::from(has_changed());
        }
        (!sources.is_empty()).then_some(*version)
    }
}

impl KnownCatalog {
    pub(crate) fn new(version: u64) -> Self {
        Self {
            version,
            ..Self::default()
        }
    }

    pub(crate) fn answer(&self, lookup: &Bytes) -> Option<Message> {
        self.answers.lock().0.get(lookup).cloned()
    }

    pub(crate) fn remember(&self, lookup: &Bytes, answer: &Message) {
        if !is_general(lookup) {
            return;
        }
        let (answers, bytes) = &mut *self.answers.lock();
        if *bytes > ANSWERS_BYTES_MAX {
            (*answers, *bytes) = Default::default();
        }
        *bytes += lookup.len() + answer.bytes();
        answers.insert(lookup.clone(), answer.clone());
    }
}

impl SentAnswers {
    /// Returns whether the worker lacks an answer, and notes that it gets it now.
    pub(crate) fn lacks(&mut self, version: Option<u64>, lookup: &Bytes) -> bool {
        if self.0 != version {
            *self = Self(version, HashSet::new());
        }
        version.is_none() || !is_general(lookup) || self.1.insert(lookup.clone())
    }
}

fn is_general(lookup: &[u8]) -> bool {
    (GENERAL_LOOKUPS.iter()).any(|start| lookup.starts_with(start.as_bytes()))
}
