//! Reads the items of one bucket in order, one at a time, from memory or from disk.

use super::disk::Merge;
use super::pane::{Bucket, Items};
use datafusion::common::Result;
use millstream_local_copy::Bytes;
use std::ops::{Bound, Deref};

pub type ItemRange<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Direction {
    #[default]
    Forward,
    Back,
}

/// An item or a value.
#[derive(Clone)]
pub enum Stored<'a> {
    Memory(&'a [u8]),
    /// The bytes from an offset on.
    Disk(Bytes, usize),
}

impl Default for Stored<'_> {
    fn default() -> Self {
        Self::Memory(&[])
    }
}

impl Deref for Stored<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Memory(bytes) => bytes,
            Self::Disk(bytes, offset) => &bytes[*offset..],
        }
    }
}

/// An item with its value.
pub type Pair<'a> = (Stored<'a>, Stored<'a>);

pub enum Cursor<'a> {
    Memory(Items<'a>),
    Disk(Box<Merge<'a>>),
}

impl<'a> Cursor<'a> {
    pub fn of(bucket: &'a Bucket) -> Self {
        Self::Memory(bucket.iter())
    }

    /// Returns the entries before the first whose item does not satisfy a condition.
    pub fn collect_while(self, condition: impl Fn(&[u8]) -> bool) -> Result<Vec<Pair<'a>>> {
        self.take_while(|entry| !matches!(entry, Ok((item, _)) if !condition(item)))
            .collect()
    }

    pub fn first_item(mut self) -> Result<Option<Stored<'a>>> {
        Ok(self.next().transpose()?.map(|(item, _)| item))
    }
}

impl<'a> Iterator for Cursor<'a> {
    type Item = Result<Pair<'a>>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::Memory(items) => {
                let (item, value) = items.next()?;
                Some(Ok((Stored::Memory(item), Stored::Memory(value))))
            }
            Self::Disk(merge) => merge.next_entry().transpose(),
        }
    }
}
