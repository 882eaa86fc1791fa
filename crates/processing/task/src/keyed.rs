//! Keyed state of functions and delays: states by key, with their deadlines and the undo log of the
//! open transaction.

mod disk;
mod on_disk;

pub use disk::{Disk, Entry, Page};
pub use millstream_local_copy::Position;

use crate::{Error, StateSink};
use millstream_types::ErrorKind;
use on_disk::OnDisk;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// Start of the entries of deadlines, which only a store on disk has.
pub const DEADLINE: &[u8] = b"d";
/// Estimated memory of a state in addition to its key and value.
const OVERHEAD_BYTES: usize = 160;

type Key = Arc<[u8]>;

/// State of one key. Times are milliseconds since the Unix epoch, in the operator's kind of time.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyState {
    /// Value that the operator has stored.
    pub value: Option<Vec<u8>>,
    /// Time at which the timer is due.
    pub timer: Option<i64>,
    /// Expiry that the operator has set.
    pub expiry: Option<i64>,
    /// Time of the last change.
    pub changed_at: i64,
}

impl KeyState {
    /// Returns the time at which the state is deleted. A state with a timer outlives `ttl_ms`.
    #[must_use]
    pub fn expires_at(&self, ttl_ms: Option<u64>) -> Option<i64> {
        let ttl_ms = ttl_ms.filter(|_| self.timer.is_none());
        self.expiry
            .or(ttl_ms.map(|ttl_ms| self.changed_at.saturating_add_unsigned(ttl_ms)))
    }

    /// Parses the value of an entry.
    ///
    /// # Errors
    /// `Corrupt` if it is malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let (times, rest) = bytes.split_at_checked(24).ok_or_else(unreadable)?;
        let (times, _) = times.as_chunks::<8>();
        let time = |at: usize| i64::from_le_bytes(times[at]);
        Ok(Self {
            value: rest.get(1..).map(<[u8]>::to_vec),
            timer: Some(time(0)).filter(|time| *time >= 0),
            expiry: Some(time(1)).filter(|time| *time >= 0),
            changed_at: time(2),
        })
    }

    /// Appends timer, expiry and time of change, then a marker and the value if there is one.
    fn encode(&self, to: &mut Vec<u8>) {
        for time in [self.timer, self.expiry, Some(self.changed_at)] {
            to.extend_from_slice(&time.unwrap_or(-1).to_le_bytes());
        }
        if let Some(value) = &self.value {
            to.push(1);
            to.extend_from_slice(value);
        }
    }

    /// Returns whether it has a value, a timer or an expiry.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.value.is_some() || self.timer.is_some() || self.expiry.is_some()
    }

    /// Returns the earlier of timer and expiry, and whether it is the timer.
    #[must_use]
    pub fn deadline(&self, ttl_ms: Option<u64>) -> Option<(i64, bool)> {
        let expiry = self.expires_at(ttl_ms).filter(|_| self.exists());
        match self.timer {
            Some(timer) if expiry.is_none_or(|expiry| timer <= expiry) => Some((timer, true)),
            _ => Some((expiry?, false)),
        }
    }

    fn bytes(&self, key: &[u8]) -> usize {
        usize::from(self.exists())
            * (OVERHEAD_BYTES + key.len() + self.value.as_ref().map_or(0, Vec::len))
    }
}

/// The kinds of deadlines.
#[derive(Clone, Copy)]
pub enum Index {
    /// Times at which the operator acts.
    Timers,
    /// Times at which states are deleted.
    Expiries,
}

impl Index {
    const ALL: [Self; 2] = [Self::Timers, Self::Expiries];
}

/// States by key, in memory until [`Self::open`].
#[derive(Default)]
pub struct Store {
    /// Start of the keys of its entries.
    pub prefix: Vec<u8>,
    ttl_ms: Option<u64>,
    states: HashMap<Key, KeyState>,
    /// A key is only in the index of its earlier deadline, so a timer fires before a later expiry.
    deadlines: [BTreeSet<(i64, Key)>; 2],
    /// Committed states of the keys that have changed.
    undo: HashMap<Key, KeyState>,
    bytes: usize,
    on_disk: Option<OnDisk>,
}

impl Store {
    /// Creates an empty store.
    #[must_use]
    pub fn new(prefix: Vec<u8>, ttl_ms: Option<u64>) -> Self {
        Self {
            prefix,
            ttl_ms,
            ..Self::default()
        }
    }

    /// Returns a state that is in memory.
    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<&KeyState> {
        self.states.get(key)
    }

    /// Returns the number of states.
    #[must_use]
    pub fn keys(&self) -> usize {
        self.states.len() + self.on_disk.as_ref().map_or(0, |own| own.unloaded)
    }

    /// Returns whether a state was set since the last commit.
    #[must_use]
    pub fn has_changes(&self) -> bool {
        !self.undo.is_empty()
    }

    /// Replaces a state. One without value, timer and expiry is deleted.
    pub fn set(&mut self, key: &[u8], state: KeyState) {
        let (key, old) = self.replace(key, state);
        self.undo.entry(key).or_insert(old);
    }

    /// Applies an entry of the changelog, whose key is without the prefix.
    ///
    /// # Errors
    /// `Corrupt` if it is malformed.
    pub fn restore(&mut self, key: &[u8], stored: Option<&[u8]>) -> Result<(), Error> {
        let state = stored.map(KeyState::decode).transpose()?;
        self.replace(key, state.unwrap_or_default());
        Ok(())
    }

    /// Returns the timers with their keys, earliest first.
    pub fn timers(&self) -> impl Iterator<Item = (i64, &[u8])> {
        let timers = &self.deadlines[Index::Timers as usize];
        timers.iter().map(|(time, key)| (*time, &**key))
    }

    /// Deletes the states that have expired at `time`.
    pub fn expire(&mut self, time: i64) {
        let is_due = |(at, _): &&(i64, Key)| *at <= time;
        let index = Index::Expiries as usize;
        while let Some((_, key)) = self.deadlines[index].first().filter(is_due).cloned() {
            self.set(&key, KeyState::default());
        }
    }

    /// Passes the states that differ from the last commit to `sink`.
    pub fn flush(&self, sink: &mut StateSink<'_>) {
        let prefix = &self.prefix;
        let mut entry = prefix.clone();
        for (key, old) in &self.undo {
            entry.truncate(prefix.len());
            entry.extend_from_slice(key);
            match self.get(key) {
                Some(state) => {
                    state.encode(&mut entry);
                    let (key, value) = entry.split_at(prefix.len() + key.len());
                    sink(key, Some(value));
                }
                // A row of a table on disk is changed without being loaded.
                None if old.exists() || self.on_disk.is_some() => sink(&entry, None),
                None => {}
            }
        }
    }

    /// Keeps the changes since the last commit.
    pub fn commit(&mut self) {
        self.undo = HashMap::with_capacity(self.undo.len());
        self.unload(true);
    }

    /// Returns to the last commit.
    pub fn abort(&mut self) {
        for (key, old) in std::mem::take(&mut self.undo) {
            self.replace(&key, old);
        }
        self.unload(false);
    }

    /// Returns the shared key and the old state.
    fn replace(&mut self, key: &[u8], new: KeyState) -> (Key, KeyState) {
        let (key, old) = self
            .states
            .remove_entry(key)
            .unwrap_or_else(|| (key.into(), KeyState::default()));
        self.bytes = self.bytes + new.bytes(&key) - old.bytes(&key);
        if let Some((index, time)) = self.deadline(&old) {
            self.deadlines[index as usize].remove(&(time, key.clone()));
        }
        if let Some((index, time)) = self.deadline(&new) {
            self.deadlines[index as usize].insert((time, key.clone()));
        }
        if new.exists() {
            self.states.insert(key.clone(), new);
        }
        (key, old)
    }

    /// Returns the index and the time of a state's earlier deadline.
    fn deadline(&self, state: &KeyState) -> Option<(Index, i64)> {
        Some(match state.deadline(self.ttl_ms)? {
            (time, true) => (Index::Timers, time),
            (time, false) => (Index::Expiries, time),
        })
    }
}

/// Returns the error for a stored state that cannot be parsed.
#[must_use]
pub fn unreadable() -> Error {
    Error::new(
        ErrorKind::Corrupt,
        "the stored state is malformed: reset a function to compute it again, or purge a delay",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(timer: Option<i64>, expiry: Option<i64>) -> KeyState {
        KeyState {
            value: Some(Vec::new()),
            timer,
            expiry,
            changed_at: 100,
        }
    }

    #[test]
    fn the_earlier_of_timer_and_expiry_applies() {
        let mut store = Store::new(Vec::new(), Some(10));
        store.set(b"ttl", state(None, None));
        store.set(b"timer after ttl", state(Some(500), None));
        store.set(b"timer first", state(Some(120), Some(130)));
        store.set(b"expiry first", state(Some(140), Some(130)));
        for (time, keys) in [(109, 4), (110, 3), (129, 3), (999, 2)] {
            store.expire(time);
            assert_eq!(store.keys(), keys, "at {time}");
        }
        assert!(store.timers().map(|(time, _)| time).eq([120, 500]));
    }

    #[test]
    fn an_abort_returns_to_the_flushed_state() {
        let mut store = Store::new(b"s".to_vec(), None);
        store.set(b"a", state(None, Some(7)));
        store.set(
            b"b",
            KeyState {
                value: None,
                ..state(Some(0), None)
            },
        );
        let mut restored = Store::default();
        store.flush(&mut |key, value| restored.restore(&key[1..], value).unwrap());
        store.commit();
        store.expire(7);
        for key in [b"b", b"b", b"c"] {
            store.set(key, state(Some(9), None));
        }
        store.abort();
        assert_eq!(store.keys(), 2);
        assert_eq!(
            (store.states, store.deadlines, store.bytes),
            (restored.states, restored.deadlines, restored.bytes)
        );
    }
}
