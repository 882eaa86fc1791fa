//! Reads of a range: merges the buffer with the files, and sorts the groups of long keys.

use crate::files::{Entries, Entry, Version};
use crate::{Bytes, Error, keys};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// Memory for sorting a group of long keys. A larger group is read once for each such part.
const GROUP_BYTES_MAX: usize = 16 << 20;

/// Changes that are not in the files. `None` is a deletion.
pub(crate) type Buffer = BTreeMap<Bytes, Option<Bytes>>;

/// The keys that a reader has not passed yet, with its direction.
#[derive(Clone)]
pub(crate) struct KeyRange {
    from: Bound<Bytes>,
    to: Option<Bytes>,
    is_descending: bool,
}

impl KeyRange {
    pub fn new(from: &[u8], to: Option<&[u8]>, is_descending: bool) -> Self {
        Self {
            from: Bound::Included(from.into()),
            to: to.map(|to| to.max(from).into()),
            is_descending,
        }
    }

    fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        let to = self.to.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        (self.from.as_ref().map(|from| &from[..]), to)
    }

    fn contains(&self, key: &[u8]) -> bool {
        std::ops::RangeBounds::<[u8]>::contains(&self.bounds(), key)
    }

    /// Removes `key`, which is in the range, and all that come before it.
    fn pass(&mut self, key: Bytes) {
        if self.is_descending {
            self.to = Some(key);
        } else {
            self.from = Bound::Excluded(key);
        }
    }

    fn order(&self, one: &[u8], other: &[u8]) -> Ordering {
        if self.is_descending {
            other.cmp(one)
        } else {
            one.cmp(other)
        }
    }

    fn first<I: DoubleEndedIterator>(&self, mut entries: I) -> Option<I::Item> {
        if self.is_descending {
            entries.next_back()
        } else {
            entries.next()
        }
    }
}

/// The entries that a copy had at one moment.
pub struct Snapshot {
    pub(crate) buffer: Arc<Buffer>,
    pub(crate) files: Version,
}

impl Snapshot {
    /// Returns the value of a key, at the cost of a range.
    ///
    /// # Errors
    /// The files are damaged, or the disk has failed.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        if let Some(value) = self.buffer.get(key) {
            return Ok(value.clone());
        }
        let entry = self.range(key, &[key, &[0]].concat(), false).next();
        Ok(entry.transpose()?.map(|(_, value)| value))
    }

    /// Returns the entries from `from` to before `to`.
    #[must_use]
    pub fn range(&self, from: &[u8], to: &[u8], is_descending: bool) -> Cursor {
        let range = KeyRange::new(from, Some(to), is_descending);
        Cursor::new(self.buffer.clone(), self.files.clone(), range)
    }
}

/// The entries that a range had when the cursor was created. It ends after an error.
pub struct Cursor {
    buffer: Arc<Buffer>,
    /// The part of the range after `buffered`.
    range: KeyRange,
    buffered: Option<(Bytes, Option<Bytes>)>,
    stored: Option<Entry>,
    /// `None` after the last entry of the files.
    files: Option<StoredEntries>,
}

impl Cursor {
    pub(crate) fn new(buffer: Arc<Buffer>, snapshot: Version, range: KeyRange) -> Self {
        let mut cursor = Self {
            buffer,
            files: Some(StoredEntries::new(snapshot, range.clone())),
            range,
            buffered: None,
            stored: None,
        };
        cursor.take_buffered();
        cursor
    }

    /// Returns the current entry of the buffer, and finds the next one.
    fn take_buffered(&mut self) -> Option<(Bytes, Option<Bytes>)> {
        let entries = self.buffer.range::<[u8], _>(self.range.bounds());
        let next = self.range.first(entries);
        let next = next.map(|(key, value)| (key.clone(), value.clone()));
        if let Some((key, _)) = &next {
            self.range.pass(key.clone());
        }
        std::mem::replace(&mut self.buffered, next)
    }
}

impl Iterator for Cursor {
    type Item = Result<(Bytes, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if self.stored.is_none()
                && let Some(files) = &mut self.files
            {
                match files.next() {
                    Ok(Some(entry)) => self.stored = Some(entry),
                    Ok(None) => self.files = None,
                    Err(error) => {
                        self.files = None;
                        self.buffered = None;
                        return Some(Err(error));
                    }
                }
            }
            let order = match (&self.buffered, &self.stored) {
                (Some((buffered, _)), Some((stored, _))) => self.range.order(buffered, stored),
                (Some(_), None) => Ordering::Less,
                (None, _) => Ordering::Greater,
            };
            match order {
                Ordering::Greater => return self.stored.take().map(Ok),
                Ordering::Equal => self.stored = None,
                Ordering::Less => {}
            }
            if let Some((key, Some(value))) = self.take_buffered() {
                return Some(Ok((key, value)));
            }
        }
    }
}

/// The entries of the files with their whole keys.
struct StoredEntries {
    entries: Entries,
    /// An entry that was taken from `entries` to find the end of a group.
    peeked: Option<Entry>,
    /// The first remaining entries of the current group.
    sorted: BTreeMap<Bytes, Bytes>,
    sorted_bytes: usize,
    /// Cut of the current group, with the nearest of its keys that did not fit into `sorted`.
    overflow: Option<(Bytes, Bytes)>,
    range: KeyRange,
    snapshot: Version,
}

impl StoredEntries {
    fn new(snapshot: Version, range: KeyRange) -> Self {
        let from = match &range.from {
            Bound::Included(from) | Bound::Excluded(from) => &from[..],
            Bound::Unbounded => &[],
        };
        let (start, end) = keys::stored_range(from, range.to.as_deref());
        Self {
            entries: if start < end {
                snapshot(&start, &end)
            } else {
                Box::new(std::iter::empty())
            },
            peeked: None,
            sorted: BTreeMap::new(),
            sorted_bytes: 0,
            overflow: None,
            range,
            snapshot,
        }
    }

    fn next(&mut self) -> Result<Option<Entry>, Error> {
        loop {
            if let Some((key, value)) = self.pop_sorted(self.range.is_descending) {
                self.range.pass(key.clone());
                return Ok(Some((key, value)));
            }
            if let Some((cut, _)) = self.overflow.take() {
                let (start, end) = keys::group_range(&cut);
                for entry in (self.snapshot)(&start, &end) {
                    self.sort(&cut, entry?);
                }
                continue;
            }
            let Some((key, value)) = self.next_stored()? else {
                return Ok(None);
            };
            if let Some(cut) = keys::group(&key) {
                self.sort(cut, (key.clone(), value));
                self.sort_rest(cut)?;
                continue;
            }
            let entry = keys::entry(&key, value);
            if self.range.contains(&entry.0) {
                return Ok(Some(entry));
            }
        }
    }

    fn next_stored(&mut self) -> Result<Option<Entry>, Error> {
        match self.peeked.take() {
            Some(entry) => Ok(Some(entry)),
            None => self.range.first(&mut self.entries).transpose(),
        }
    }

    /// Reads to the end of a group.
    fn sort_rest(&mut self, cut: &[u8]) -> Result<(), Error> {
        while let Some(entry) = self.next_stored()? {
            if keys::group(&entry.0) != Some(cut) {
                self.peeked = Some(entry);
                break;
            }
            self.sort(cut, entry);
        }
        Ok(())
    }

    /// Adds a stored entry of a group, and drops the last ones that do not fit.
    fn sort(&mut self, cut: &[u8], (key, value): Entry) {
        let (key, value) = keys::entry(&key, value);
        let is_later = |(_, dropped): &(Bytes, Bytes)| self.range.order(&key, dropped).is_gt();
        if !self.range.contains(&key) || self.overflow.as_ref().is_some_and(is_later) {
            return;
        }
        self.sorted_bytes += key.len() + value.len();
        self.sorted.insert(key, value);
        while self.sorted_bytes > GROUP_BYTES_MAX && self.sorted.len() > 1 {
            let dropped = self.pop_sorted(!self.range.is_descending);
            self.overflow = dropped.map(|(key, _)| (cut.into(), key));
        }
    }

    fn pop_sorted(&mut self, takes_greatest: bool) -> Option<Entry> {
        let (key, value) = if takes_greatest {
            self.sorted.pop_last()?
        } else {
            self.sorted.pop_first()?
        };
        self.sorted_bytes -= key.len() + value.len();
        Some((key, value))
    }
}
