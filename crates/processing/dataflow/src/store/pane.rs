//! Entries of one table that expire together: a hash table from keys to ordered items.

use super::cursor::{Direction, ItemRange};
use hashbrown::{DefaultHashBuilder, HashTable};
use smallvec::SmallVec;
use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::{BTreeSet, btree_set};
use std::hash::BuildHasher;
use std::ops::Bound::Unbounded;
use std::ops::RangeBounds;

/// Bytes that need no allocation when they are short.
pub type Blob = SmallVec<u8, 24>;

/// Memory of a leaf of a B-tree.
const LEAF_BYTES: usize = 208;
/// Average share of an item in the nodes of a large B-tree.
const TREE_BYTES: usize = 32;
/// Size of the two offsets at the start of an [`Entry`].
const HEADER_BYTES: usize = 8;

#[derive(Clone, Default)]
pub struct Pane {
    /// Buckets with the hashes of their keys, so that the table grows without reading the keys.
    buckets: HashTable<(u64, Bucket)>,
    hasher: DefaultHashBuilder,
    /// Memory of the buckets outside the hash table.
    pub(super) bucket_bytes: usize,
}

impl Pane {
    pub fn is_empty(&self) -> bool {
        self.buckets.is_empty()
    }

    #[inline]
    pub fn bucket(&self, key: &[u8]) -> Option<&Bucket> {
        if self.is_empty() {
            return None;
        }
        let hash = self.hasher.hash_one(key);
        let found = self.buckets.find(hash, is_bucket_of(hash, key));
        found.map(|(_, bucket)| bucket)
    }

    pub fn buckets(&self) -> impl Iterator<Item = &Bucket> {
        self.buckets.iter().map(|(_, bucket)| bucket)
    }

    /// Returns all entries as key, item and value.
    pub fn entries(&self) -> impl Iterator<Item = (&[u8], &[u8], &[u8])> {
        self.buckets().flat_map(|bucket| {
            let key = bucket.key();
            bucket.iter().map(move |(item, value)| (key, item, value))
        })
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.bucket_bytes + self.buckets.allocation_size()
    }

    /// Sets or removes an entry, and returns the old one.
    pub(super) fn replace(
        &mut self,
        key: &[u8],
        item: &[u8],
        value: Option<&[u8]>,
    ) -> Option<Entry> {
        let hash = self.hasher.hash_one(key);
        let Some((_, bucket)) = self.buckets.find_mut(hash, is_bucket_of(hash, key)) else {
            let bucket = Bucket::One(Entry::new(key, item, value?));
            self.bucket_bytes += bucket.bytes();
            self.buckets
                .insert_unique(hash, (hash, bucket), |(hash, _)| *hash);
            return None;
        };
        if value.is_none() && matches!(bucket, Bucket::One(only) if only.item() == item) {
            return self.remove_only_entry(hash, key);
        }
        self.bucket_bytes -= bucket.bytes();
        let old = match value {
            Some(value) => bucket.insert(key, item, value),
            None => bucket.remove(key, item),
        };
        self.bucket_bytes += bucket.bytes();
        old
    }

    fn remove_only_entry(&mut self, hash: u64, key: &[u8]) -> Option<Entry> {
        let found = self.buckets.find_entry(hash, is_bucket_of(hash, key));
        let ((_, bucket), _) = found.ok()?.remove();
        self.bucket_bytes -= bucket.bytes();
        let count = self.buckets.len();
        if 8 * count < self.buckets.capacity() {
            self.buckets.shrink_to(2 * count, |(hash, _)| *hash);
        }
        match bucket {
            Bucket::One(entry) => Some(entry),
            Bucket::Many(_) => None,
        }
    }
}

/// Items of one key with their values. A bucket is never empty.
#[derive(Clone)]
pub enum Bucket {
    One(Entry),
    Many(Box<Tree>),
}

/// At least two items. Their entries have an empty key.
#[derive(Clone)]
pub struct Tree {
    key: Blob,
    entries: BTreeSet<Entry>,
    entry_bytes: usize,
}

impl Bucket {
    #[inline]
    pub fn key(&self) -> &[u8] {
        match self {
            Self::One(only) => only.key(),
            Self::Many(tree) => &tree.key,
        }
    }

    #[inline]
    pub(super) fn get(&self, item: &[u8]) -> Option<&[u8]> {
        match self {
            Self::One(only) => (only.item() == item).then(|| only.value()),
            Self::Many(tree) => tree.entries.get(item).map(Entry::value),
        }
    }

    pub fn iter(&self) -> Items<'_> {
        self.range((Unbounded, Unbounded), Direction::Forward)
    }

    pub(super) fn range(&self, range: ItemRange<'_>, direction: Direction) -> Items<'_> {
        match self {
            Self::One(only) => Items {
                only: RangeBounds::<[u8]>::contains(&range, only.item()).then_some(only),
                ..Items::default()
            },
            Self::Many(tree) => Items {
                only: None,
                many: tree.entries.range::<[u8], _>(range),
                direction,
            },
        }
    }

    #[inline]
    fn bytes(&self) -> usize {
        match self {
            Self::One(only) => only.bytes(),
            Self::Many(tree) => {
                let key = tree.key.spilled().then(|| allocated(tree.key.len()));
                let nodes = LEAF_BYTES.max(TREE_BYTES * tree.entries.len());
                allocated(size_of::<Tree>()) + key.unwrap_or(0) + nodes + tree.entry_bytes
            }
        }
    }

    fn insert(&mut self, key: &[u8], item: &[u8], value: &[u8]) -> Option<Entry> {
        match self {
            Self::Many(tree) => tree.insert(item, value),
            Self::One(only) if only.item() == item => {
                Some(std::mem::replace(only, Entry::new(key, item, value)))
            }
            Self::One(only) => {
                let mut tree = Tree {
                    key: Blob::from(key),
                    entries: BTreeSet::new(),
                    entry_bytes: 0,
                };
                tree.insert(only.item(), only.value());
                tree.insert(item, value);
                *self = Self::Many(Box::new(tree));
                None
            }
        }
    }

    /// Removes one of several items.
    fn remove(&mut self, key: &[u8], item: &[u8]) -> Option<Entry> {
        let Self::Many(tree) = self else {
            return None;
        };
        let old = tree.entries.take(item)?;
        tree.entry_bytes -= old.bytes();
        if tree.entries.len() == 1
            && let Some(only) = tree.entries.pop_first()
        {
            *self = Self::One(Entry::new(key, only.item(), only.value()));
        }
        Some(old)
    }
}

impl Tree {
    fn insert(&mut self, item: &[u8], value: &[u8]) -> Option<Entry> {
        let entry = Entry::new(&[], item, value);
        self.entry_bytes += entry.bytes();
        let old = self.entries.replace(entry)?;
        self.entry_bytes -= old.bytes();
        Some(old)
    }
}

/// Items of a bucket in memory, with their values.
#[derive(Default)]
pub struct Items<'a> {
    only: Option<&'a Entry>,
    many: btree_set::Range<'a, Entry>,
    direction: Direction,
}

impl<'a> Iterator for Items<'a> {
    type Item = (&'a [u8], &'a [u8]);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let entry = match (self.only.take(), self.direction) {
            (Some(only), _) => only,
            (None, Direction::Forward) => self.many.next()?,
            (None, Direction::Back) => self.many.next_back()?,
        };
        Some((entry.item(), entry.value()))
    }
}

/// One allocation with the offsets at which the item starts and ends, the key, the item and the
/// value. Entries compare by their items.
#[derive(Clone)]
pub struct Entry(Box<[u8]>);

impl Entry {
    fn new(key: &[u8], item: &[u8], value: &[u8]) -> Self {
        let start = HEADER_BYTES + key.len();
        let end = start + item.len();
        let mut bytes = Vec::with_capacity(end + value.len());
        bytes.extend_from_slice(&((start as u64) << 32 | end as u64).to_le_bytes());
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(item);
        bytes.extend_from_slice(value);
        Self(bytes.into_boxed_slice())
    }

    #[inline]
    pub(super) fn value(&self) -> &[u8] {
        &self.0[self.offsets().1..]
    }

    #[inline]
    pub(super) fn bytes(&self) -> usize {
        allocated(self.0.len())
    }

    #[inline]
    fn key(&self) -> &[u8] {
        &self.0[HEADER_BYTES..self.offsets().0]
    }

    #[inline]
    fn item(&self) -> &[u8] {
        let (start, end) = self.offsets();
        &self.0[start..end]
    }

    #[inline]
    fn offsets(&self) -> (usize, usize) {
        let both = match self.0.first_chunk() {
            Some(header) => u64::from_le_bytes(*header),
            None => 0,
        };
        ((both >> 32) as usize, both as u32 as usize)
    }
}

impl Borrow<[u8]> for Entry {
    #[inline]
    fn borrow(&self) -> &[u8] {
        self.item()
    }
}

impl Ord for Entry {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.item().cmp(other.item())
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.item() == other.item()
    }
}

impl Eq for Entry {}

#[inline]
fn is_bucket_of(hash: u64, key: &[u8]) -> impl Fn(&(u64, Bucket)) -> bool {
    move |(other, bucket)| *other == hash && bucket.key() == key
}

/// Returns the memory that glibc uses for an allocation.
#[inline]
const fn allocated(bytes: usize) -> usize {
    if bytes <= 24 { 32 } else { (bytes + 23) & !15 }
}

/// Returns about the memory of an entry in a pane, from the length of its key, item and value.
pub(super) const fn estimated_bytes(length: usize) -> usize {
    allocated(HEADER_BYTES + length) + TREE_BYTES
}
