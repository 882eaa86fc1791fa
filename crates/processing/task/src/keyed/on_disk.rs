//! A store whose committed states are on disk. Memory has those that the open transaction has loaded
//! or changed, so the caller loads the states of its keys, and those that are due, before it uses
//! them.
//!
//! Each deadline also has an entry of its own on disk, sorted by time, so that due states are found
//! without a scan. A change of the TTL leaves outdated entries. Such an entry is deleted when it is
//! due, and only the deadline in the state itself takes effect.

use super::disk::{Disk, READ_BYTES_MAX};
use super::{DEADLINE, Index, KeyState, Store};
use crate::{Error, StateSink};
use millstream_local_copy::prefix_end;
use std::borrow::Cow;

/// Limits of the time beyond the due deadlines in which a read looks for the next one.
const LOOKAHEAD_MS_MIN: i64 = 1000;
const LOOKAHEAD_MS_MAX: i64 = 3_600_000;
/// Length of a deadline's entry before the key of its state.
const HEAD_BYTES: usize = 10;

pub(super) struct OnDisk {
    disk: Disk,
    /// Number of states that are not in memory.
    pub unloaded: usize,
    /// Size of the states that were loaded since the last commit.
    loaded_bytes: usize,
    /// For each index, the entry below which all deadlines are in memory. Reads start here, so they
    /// cross no tombstone twice.
    unread: [Vec<u8>; 2],
    committed_unread: [Vec<u8>; 2],
    /// Range of the search for the next deadline. It is short while states change, because they
    /// leave tombstones. It then doubles with each search, so that an idle task can sleep.
    lookahead_ms: i64,
    /// Entries that a change of the TTL has left missing (true) or outdated (false).
    repairs: Vec<(Vec<u8>, bool)>,
}

impl Store {
    /// Makes an empty store read from `disk`, which has this number of its states.
    pub fn open(&mut self, disk: Disk, keys: usize) {
        let unread = Index::ALL.map(|index| entry(index, i64::MIN, &[]));
        self.on_disk = Some(OnDisk {
            disk,
            unloaded: keys,
            loaded_bytes: 0,
            committed_unread: unread.clone(),
            unread,
            lookahead_ms: LOOKAHEAD_MS_MIN,
            repairs: Vec::new(),
        });
    }

    /// Returns the memory that the next commit frees, or the whole size of a store in memory.
    #[must_use]
    pub fn held_bytes(&self) -> usize {
        self.bytes + self.on_disk.as_ref().map_or(0, |own| own.loaded_bytes)
    }

    /// Returns the value of a key, which need not be loaded. It may wait for the disk.
    ///
    /// # Errors
    /// The copy cannot be read, or a state is malformed.
    pub fn find(&self, key: &[u8]) -> Result<Option<Cow<'_, [u8]>>, Error> {
        Ok(match self.read(key)? {
            Some(state) => state.value.map(Cow::Owned),
            None => self
                .get(key)
                .and_then(|state| state.value.as_deref().map(Cow::Borrowed)),
        })
    }

    /// Loads one state on the caller's thread.
    ///
    /// # Errors
    /// The copy cannot be read, or a state is malformed.
    pub fn load_now(&mut self, key: &[u8]) -> Result<(), Error> {
        if let Some(state) = self.read(key)? {
            self.add_loaded(key, state);
        }
        Ok(())
    }

    /// Loads the states of the first keys, and returns their number: all, unless they have more
    /// than `bytes_max`.
    ///
    /// # Errors
    /// The copy cannot be read, or a state is malformed.
    pub async fn load(&mut self, keys: &[Cow<'_, [u8]>], bytes_max: usize) -> Result<usize, Error> {
        let Some(on_disk) = &self.on_disk else {
            return Ok(keys.len());
        };
        let unknown = Vec::from_iter((0..keys.len()).filter(|at| !self.is_known(&keys[*at])));
        if unknown.is_empty() {
            return Ok(keys.len());
        }
        let entries = Vec::from_iter(unknown.iter().map(|at| self.entry_key(&keys[*at])));
        let values = on_disk.disk.get_many(entries, bytes_max).await?;
        for (at, value) in unknown.iter().zip(&values) {
            if let Some(value) = value {
                self.add_loaded(&keys[*at], KeyState::decode(value)?);
            }
        }
        Ok(unknown.get(values.len()).copied().unwrap_or(keys.len()))
    }

    /// Loads the first `count` states whose deadline in `index` is due at `time`, or fewer if they
    /// are large.
    ///
    /// # Errors
    /// The copy cannot be read, or a state is malformed.
    pub async fn load_due(&mut self, index: Index, time: i64, count: usize) -> Result<(), Error> {
        let Some(on_disk) = &self.on_disk else {
            return Ok(());
        };
        let disk = on_disk.disk.clone();
        let mut from = on_disk.unread[index as usize].clone();
        let end = entry(index, time.saturating_add(1), &[]);
        let bytes_max = self.held_bytes() + READ_BYTES_MAX;
        let mut lookahead_ms = on_disk.lookahead_ms;
        let mut left = count;
        while from < end && left > 0 && self.held_bytes() < bytes_max {
            let page = disk.page(from..end.clone(), left).await?;
            let due = Vec::from_iter(page.entries.iter().map(|(due, _)| &due[..]));
            let keys = Vec::from_iter(due.iter().map(|due| Cow::Borrowed(&due[HEAD_BYTES..])));
            let loaded = self.load(&keys, READ_BYTES_MAX).await?;
            left -= due[..loaded].iter().filter(|due| self.confirm(due)).count();
            from = match due.get(loaded).map(|due| due.to_vec()).or(page.next) {
                Some(next) => next,
                None => {
                    let ahead = entry(index, time.saturating_add(1 + lookahead_ms), &[]);
                    lookahead_ms = LOOKAHEAD_MS_MAX.min(2 * lookahead_ms);
                    let page = disk.page(end.clone()..ahead.clone(), 0).await?;
                    page.next.unwrap_or(ahead)
                }
            };
        }
        if let Some(on_disk) = &mut self.on_disk {
            on_disk.unread[index as usize] = from;
            on_disk.lookahead_ms = lookahead_ms;
        }
        Ok(())
    }

    /// Returns the first timer with its key, if it is due at `time`. If that needs a read, it loads
    /// up to `count` states.
    ///
    /// # Errors
    /// The copy cannot be read, or a state is malformed.
    pub async fn first_due(
        &mut self,
        time: i64,
        count: usize,
    ) -> Result<Option<(i64, Vec<u8>)>, Error> {
        while self.next_timer().is_some_and(|next| next <= time) {
            let unread = self.on_disk.as_ref();
            let unread = unread.map(|own| &own.unread[Index::Timers as usize]);
            let first = self.timers().next();
            if let Some((at, key)) = first
                && unread.is_none_or(|unread| entry(Index::Timers, at, key) < *unread)
            {
                return Ok(Some((at, key.to_vec())));
            }
            self.load_due(Index::Timers, time, count).await?;
        }
        Ok(None)
    }

    /// Adds the deadlines of a new TTL to `count` states, starting at the key `from`. Returns the key
    /// to continue at.
    ///
    /// # Errors
    /// The copy cannot be read, or a state is malformed.
    pub async fn index_ttl(&mut self, from: &[u8], count: usize) -> Result<Option<Vec<u8>>, Error> {
        let (Some(on_disk), Some(end)) = (&self.on_disk, prefix_end(&self.prefix)) else {
            return Ok(Some(from.to_vec()));
        };
        let page = on_disk.disk.page(self.entry_key(from)..end, count).await?;
        for (key, value) in &page.entries {
            let key = &key[self.prefix.len()..];
            let state = KeyState::decode(value)?;
            let has_ttl = state.timer.is_none() && state.expiry.is_none();
            if let Some(missing) = self.deadline_entry(key, &state).filter(|_| has_ttl) {
                self.repair(missing, true);
                self.add_loaded(key, state);
            }
        }
        Ok(page.next.map(|next| next[self.prefix.len()..].to_vec()))
    }

    /// Returns a time before which no timer is due.
    #[must_use]
    pub fn next_timer(&self) -> Option<i64> {
        self.next_deadline(Index::Timers)
    }

    /// Returns a time before which no deadline in `index` is due.
    #[must_use]
    pub fn next_deadline(&self, index: Index) -> Option<i64> {
        let unread = |on_disk: &OnDisk| time_of(&on_disk.unread[index as usize]);
        let first = self.deadlines[index as usize].first();
        first
            .map(|(time, _)| *time)
            .into_iter()
            .chain(self.on_disk.as_ref().map(unread))
            .min()
    }

    /// Passes the entries of all deadlines to `sink`, before the move to disk.
    pub fn flush_all_deadlines(&self, sink: &mut StateSink<'_>) {
        for index in Index::ALL {
            for (time, key) in &self.deadlines[index as usize] {
                sink(&entry(index, *time, key), Some(&[]));
            }
        }
    }

    /// Passes the entries of the deadlines that differ from the last commit to `sink`.
    pub fn flush_deadlines(&self, sink: &mut StateSink<'_>) {
        // The repairs are those of the committed states, so the changes must follow them.
        for (entry, exists) in self.on_disk.iter().flat_map(|own| &own.repairs) {
            sink(entry, exists.then_some(&[][..]));
        }
        for (key, old) in &self.undo {
            let old = self.deadline_entry(key, old);
            let new = self.get(key).and_then(|new| self.deadline_entry(key, new));
            if old != new {
                old.into_iter().for_each(|old| sink(&old, None));
                new.into_iter().for_each(|new| sink(&new, Some(&[])));
            }
        }
    }

    /// Drops the states in memory at the end of a transaction, when the disk has the same ones.
    pub(super) fn unload(&mut self, is_committed: bool) {
        let Some(on_disk) = &mut self.on_disk else {
            return;
        };
        for index in Index::ALL {
            let at = index as usize;
            let deadlines = std::mem::take(&mut self.deadlines[at]);
            if is_committed {
                let first = deadlines
                    .first()
                    .map(|(time, key)| entry(index, *time, key));
                let lower = first.filter(|first| *first < on_disk.unread[at]);
                on_disk.committed_unread[at] = lower.unwrap_or_else(|| on_disk.unread[at].clone());
            }
        }
        on_disk.unread.clone_from(&on_disk.committed_unread);
        if on_disk.loaded_bytes > 0 || !self.states.is_empty() {
            on_disk.lookahead_ms = LOOKAHEAD_MS_MIN;
        }
        on_disk.unloaded += std::mem::take(&mut self.states).len();
        on_disk.loaded_bytes = 0;
        on_disk.repairs = Vec::new();
        self.bytes = 0;
    }

    fn is_known(&self, key: &[u8]) -> bool {
        self.states.contains_key(key) || self.undo.contains_key(key)
    }

    fn entry_key(&self, key: &[u8]) -> Vec<u8> {
        [&self.prefix[..], key].concat()
    }

    /// Returns a state that is only on disk.
    fn read(&self, key: &[u8]) -> Result<Option<KeyState>, Error> {
        let Some(on_disk) = self.on_disk.as_ref().filter(|_| !self.is_known(key)) else {
            return Ok(None);
        };
        let stored = on_disk.disk.get(&self.entry_key(key))?;
        stored.as_deref().map(KeyState::decode).transpose()
    }

    fn add_loaded(&mut self, key: &[u8], state: KeyState) {
        let is_known = self.is_known(key);
        if let Some(on_disk) = self.on_disk.as_mut().filter(|_| !is_known) {
            on_disk.unloaded = on_disk.unloaded.saturating_sub(1);
            on_disk.loaded_bytes += state.bytes(key);
            self.replace(key, state);
        }
    }

    /// Returns whether the entry of a loaded state is its current deadline, and deletes one from an
    /// earlier TTL.
    fn confirm(&mut self, due: &[u8]) -> bool {
        let key = &due[HEAD_BYTES..];
        let is_of = |state: Option<&KeyState>| {
            let own = state.and_then(|state| self.deadline_entry(key, state));
            own.is_some_and(|own| own == due)
        };
        let is_current = is_of(self.get(key));
        if !is_of(self.undo.get(key).or(self.get(key))) {
            self.repair(due.to_vec(), false);
        }
        is_current
    }

    fn repair(&mut self, entry: Vec<u8>, exists: bool) {
        if let Some(on_disk) = &mut self.on_disk {
            on_disk.loaded_bytes += entry.len();
            on_disk.repairs.push((entry, exists));
        }
    }

    fn deadline_entry(&self, key: &[u8], state: &KeyState) -> Option<Vec<u8>> {
        let (index, time) = self.deadline(state)?;
        Some(entry(index, time, key))
    }
}

/// Returns the key of a deadline's entry. The inverted sign bit orders the bytes by time.
fn entry(index: Index, time: i64, key: &[u8]) -> Vec<u8> {
    [
        DEADLINE,
        &[index as u8],
        &(time ^ i64::MIN).to_be_bytes(),
        key,
    ]
    .concat()
}

fn time_of(entry: &[u8]) -> i64 {
    let bytes = entry[..HEAD_BYTES].last_chunk().copied();
    i64::from_be_bytes(bytes.unwrap_or_default()) ^ i64::MIN
}

#[cfg(test)]
mod tests {
    use super::*;
    use millstream_local_copy::{Limits, LocalCopy, Position};
    use millstream_testing::Rng;

    const STATE: &[u8] = b"s";

    fn commit(store: &mut Store, disk: &Disk) {
        let mut entries = Vec::new();
        let mut sink = |key: &[u8], value: Option<&[u8]>| {
            entries.push((key.to_vec(), value.map(<[u8]>::to_vec)));
        };
        store.flush(&mut sink);
        store.flush_deadlines(&mut sink);
        store.commit();
        let position = Position {
            text: String::new(),
            is_urgent: false,
        };
        disk.apply(&entries, position);
    }

    /// Expires states, and fires the first three timers. Returns those.
    async fn advance(store: &mut Store, now: i64) -> Vec<(i64, Vec<u8>)> {
        store.load_due(Index::Expiries, now, 99).await.unwrap();
        store.expire(now);
        store.load_due(Index::Timers, now, 3).await.unwrap();
        let due = store.timers().take_while(|(at, _)| *at <= now).take(3);
        let due = Vec::from_iter(due.map(|(at, key)| (at, key.to_vec())));
        for (_, key) in &due {
            let mut state = store.get(key).unwrap().clone();
            state.timer = None;
            store.set(key, state);
        }
        due
    }

    /// Returns both stores of a deploy with another TTL.
    async fn deploy(model: Store, disk: &Disk, ttl_ms: Option<u64>) -> (Store, Store) {
        let mut store = Store::new(STATE.to_vec(), ttl_ms);
        store.open(disk.clone(), model.keys());
        let mut from = Some(Vec::new());
        while let Some(key) = from {
            from = store.index_ttl(&key, 4).await.unwrap();
            commit(&mut store, disk);
        }
        let mut next = Store::new(STATE.to_vec(), ttl_ms);
        for (key, state) in model.states {
            next.replace(&key, state);
        }
        (next, store)
    }

    #[tokio::test]
    async fn a_store_on_disk_equals_one_in_memory_and_leaves_no_entries() {
        for seed in millstream_testing::seeds(8).iter() {
            let mut rng = Rng(seed);
            let disk = Disk::new(LocalCopy::in_memory(Limits::default()));
            let (mut model, mut store) = deploy(Store::default(), &disk, None).await;
            for now in (2000..40_000).step_by(100) {
                let key = [rng.index(30) as u8];
                let mut time = || (rng.index(3) == 0).then(|| now - 1000 + rng.index(5000) as i64);
                let state = KeyState {
                    timer: time(),
                    expiry: time(),
                    value: (rng.index(5) > 0).then(|| key.to_vec()),
                    changed_at: now,
                };
                store.load(&[Cow::Borrowed(&key[..])], 1).await.unwrap();
                assert_eq!(store.get(&key), model.get(&key), "seed {seed} at {now}");
                store.set(&key, state.clone());
                model.set(&key, state);
                if rng.index(3) == 0 {
                    let fired = advance(&mut store, now).await;
                    assert_eq!(fired, advance(&mut model, now).await, "seed {seed}");
                }
                if rng.index(4) == 0 {
                    let first = model.first_due(now + 3000, 1).await.unwrap();
                    assert_eq!(store.first_due(now + 3000, 1).await.unwrap(), first);
                }
                assert_eq!(store.keys(), model.keys(), "seed {seed} at {now}");
                assert!(store.next_timer().unwrap() <= model.next_timer().unwrap_or(i64::MAX));
                let end = rng.index(30);
                if end < 8 {
                    commit(&mut store, &disk);
                    model.commit();
                } else if end < 11 {
                    store.abort();
                    model.abort();
                }
                if end == 0 {
                    let ttl_ms = [None, Some(700), Some(3000)][rng.index(3)];
                    (model, store) = deploy(model, &disk, ttl_ms).await;
                }
            }
            model.abort();
            (_, store) = deploy(model, &disk, Some(1)).await;
            while !advance(&mut store, 99_000).await.is_empty() {}
            commit(&mut store, &disk);
            let left = disk.page(vec![0]..vec![255], 9).await.unwrap().entries;
            assert!(left.is_empty(), "seed {seed}: {left:?}");
        }
    }
}
