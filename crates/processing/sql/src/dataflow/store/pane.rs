//! Entries of one table that expire together: a hash map from keys to ordered items.

use datafusion::common::HashMap;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

/// Bytes that need no allocation when they are short.
pub(crate) type Blob = SmallVec<[u8; 24]>;

/// Estimated memory of an entry beside its bytes, including the unused capacity of maps.
const ENTRY_BYTES: usize = 128;

#[derive(Clone, Default)]
pub(crate) struct Pane {
    pub(crate) buckets: HashMap<Blob, Bucket>,
    pub(super) bytes: usize,
}

impl Pane {
    /// Returns all entries as key, item and value.
    pub(crate) fn entries(&self) -> impl Iterator<Item = (&[u8], &[u8], &[u8])> {
        self.buckets.iter().flat_map(|(key, bucket)| {
            bucket
                .iter()
                .map(|(item, value)| (key.as_slice(), item, value))
        })
    }

    /// Sets or removes an entry, and returns its old value.
    pub(super) fn replace(
        &mut self,
        key: &[u8],
        item: &[u8],
        value: Option<&[u8]>,
    ) -> Option<Blob> {
        let old = match value {
            Some(value) => self.insert(key, item, Blob::from_slice(value)),
            None => self.remove(key, item),
        };
        let bytes = |value: &[u8]| ENTRY_BYTES + key.len() + item.len() + value.len();
        self.bytes = self.bytes + value.map_or(0, bytes) - old.as_deref().map_or(0, bytes);
        old
    }

    fn insert(&mut self, key: &[u8], item: &[u8], value: Blob) -> Option<Blob> {
        let item = Blob::from_slice(item);
        let Some(bucket) = self.buckets.get_mut(key) else {
            self.buckets
                .insert(Blob::from_slice(key), Bucket::One(item, value));
            return None;
        };
        match bucket {
            Bucket::Many(items) => items.insert(item, value),
            Bucket::One(only, old) if *only == item => Some(std::mem::replace(old, value)),
            Bucket::One(only, old) => {
                *bucket = Bucket::Many(BTreeMap::from([
                    (std::mem::take(only), std::mem::take(old)),
                    (item, value),
                ]));
                None
            }
        }
    }

    fn remove(&mut self, key: &[u8], item: &[u8]) -> Option<Blob> {
        let bucket = self.buckets.get_mut(key)?;
        match bucket {
            Bucket::One(only, old) => {
                let old = (only.as_slice() == item).then(|| std::mem::take(old))?;
                self.buckets.remove(key);
                Some(old)
            }
            Bucket::Many(items) => {
                let old = items.remove(item);
                if items.len() == 1
                    && let Some((only, value)) = items.pop_first()
                {
                    *bucket = Bucket::One(only, value);
                }
                old
            }
        }
    }
}

/// Items of one key with their values. A bucket is never empty.
#[derive(Clone)]
pub(crate) enum Bucket {
    One(Blob, Blob),
    Many(BTreeMap<Blob, Blob>),
}

impl Bucket {
    pub(super) fn get(&self, item: &[u8]) -> Option<&[u8]> {
        match self {
            Self::One(only, value) => (only.as_slice() == item).then_some(value.as_slice()),
            Self::Many(items) => items.get(item).map(Blob::as_slice),
        }
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = (&[u8], &[u8])> {
        self.range((Bound::Unbounded, Bound::Unbounded))
    }

    pub(crate) fn range<'a>(
        &'a self,
        range: (Bound<&[u8]>, Bound<&[u8]>),
    ) -> impl DoubleEndedIterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        let (one, many) = match self {
            Self::One(item, value) => (
                RangeBounds::<[u8]>::contains(&range, item.as_slice()).then_some((item, value)),
                None,
            ),
            Self::Many(items) => (None, Some(items.range::<[u8], _>(range))),
        };
        one.into_iter()
            .chain(many.unwrap_or_default())
            .map(|(item, value)| (item.as_slice(), value.as_slice()))
    }
}
