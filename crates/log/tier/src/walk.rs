//! The walk through the tree of a manifest. It reads only the pages that its caller opens, and
//! never one below the log start or within a hole, because those may be deleted.

use crate::entry::{Entry, overlap};
use crate::error::Error;
use crate::layout::Name;
use crate::manifest::Manifest;
use crate::state::Partition;
use crate::tier::Shared;
use millstream_types::Offset;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

pub(crate) const ALL: Range<Offset> = Offset::ZERO..Offset(i64::MAX);

/// The entries with records in a range of offsets.
pub(crate) struct Walk<'a> {
    shared: &'a Shared,
    partition: &'a Partition,
    manifest: &'a Manifest,
    offsets: Range<Offset>,
    /// Entries that the walk has not returned yet, in the order of their offsets.
    pending: VecDeque<Entry>,
}

impl Shared {
    pub(crate) fn walk<'a>(
        &'a self,
        partition: &'a Partition,
        manifest: &'a Manifest,
        offsets: Range<Offset>,
    ) -> Walk<'a> {
        let mut walk = Walk {
            shared: self,
            partition,
            manifest,
            offsets: offsets.start.max(manifest.log_start)..offsets.end,
            pending: VecDeque::new(),
        };
        walk.insert(&manifest.entries);
        walk
    }
}

impl Walk<'_> {
    /// Returns the next entry. The walk skips the content of a page unless the caller opens it.
    pub fn pop(&mut self) -> Option<Entry> {
        self.pending.pop_front()
    }

    /// Returns the last of the entries with the largest key.
    pub fn pop_max<K: Ord>(&mut self, key: impl Fn(&Entry) -> K) -> Option<Entry> {
        let index = (0..self.pending.len()).max_by_key(|index| key(&self.pending[*index]))?;
        self.pending.remove(index)
    }

    /// Adds the entries of a page that the walk has returned.
    pub async fn open(&mut self, page: &Entry) -> Result<(), Error> {
        let entries = self.shared.page(self.partition, page).await?;
        self.insert(&entries);
        Ok(())
    }

    /// Returns the next segment that matches, and skips the pages that do not.
    pub async fn find(&mut self, matches: impl Fn(&Entry) -> bool) -> Result<Option<Entry>, Error> {
        while let Some(entry) = self.pop() {
            match (matches(&entry), entry.is_page()) {
                (true, true) => self.open(&entry).await?,
                (true, false) => return Ok(Some(entry)),
                (false, _) => {}
            }
        }
        Ok(None)
    }

    pub async fn next_segment(&mut self) -> Result<Option<Entry>, Error> {
        self.find(|_| true).await
    }

    pub async fn segments(mut self) -> Result<Vec<Entry>, Error> {
        let mut segments = Vec::new();
        while let Some(segment) = self.next_segment().await? {
            segments.push(segment);
        }
        Ok(segments)
    }

    /// Sums up all segments of the walk.
    pub async fn total(mut self) -> Result<Entry, Error> {
        let mut total: Option<Entry> = None;
        while let Some(entry) = self.pop() {
            if entry.is_page() && !self.has_all_of(&entry) {
                self.open(&entry).await?;
            } else {
                total = Some(total.map_or(entry, |total| total.followed_by(entry)));
            }
        }
        Ok(total.unwrap_or_default())
    }

    /// Removes the names of the walk's segments and pages from `names`.
    pub async fn remove_from(mut self, names: &mut BTreeSet<Name>) -> Result<(), Error> {
        while let Some(entry) = self.pop() {
            names.remove(&entry.name());
            let first = Name {
                base: entry.base,
                ..Name::default()
            };
            let next = names.range(first..).next();
            if entry.is_page() && next.is_some_and(|name| name.base < entry.end) {
                self.open(&entry).await?;
            }
        }
        Ok(())
    }

    /// Returns whether all segments of an entry belong to the walk.
    pub fn has_all_of(&self, entry: &Entry) -> bool {
        let mut holes = self.manifest.holes.iter();
        self.offsets.start <= entry.base
            && entry.end <= self.offsets.end
            && !holes.any(|hole| overlap(&hole.offsets, &entry.offsets()))
    }

    fn insert(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else {
            return;
        };
        let index = self.pending.partition_point(|one| one.base < first.base);
        for entry in entries.iter().rev() {
            if overlap(&entry.offsets(), &self.offsets) && !self.manifest.is_in_hole(entry) {
                self.pending.insert(index, *entry);
            }
        }
    }
}
