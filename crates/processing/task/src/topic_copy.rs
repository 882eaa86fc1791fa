//! The current rows of a compacted topic on disk: one local copy for each partition.

use crate::{Copies, CopySource, Error, PartitionCopy, TopicView};
use millstream_local_copy::{Bytes, Cursor, Limits};
use millstream_types::{ErrorKind, Offset};
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Least size of the buffer, and of the cache, of one partition.
const BUFFER_BYTES_MIN: usize = 64 << 10;

/// The records that a [`TopicCopy`] keeps.
pub struct TopicSource {
    /// A compacted topic.
    pub topic: TopicView,
    /// Start of the keys to keep, which the copy leaves out.
    pub prefix: &'static [u8],
    /// Word that tells the copies of one topic apart.
    pub purpose: String,
    /// Memory for the buffers and caches of all partitions.
    pub memory_bytes: usize,
}

impl TopicSource {
    /// Returns whether any partition has a copy.
    #[must_use]
    pub fn has_copy(&self, copies: &Copies) -> bool {
        self.partitions().any(|source| copies.exists(&source))
    }

    fn partitions(&self) -> impl Iterator<Item = CopySource> {
        // A buffer needs several times the size of its records, and a scan can keep an old one.
        let count = usize::try_from(self.topic.partitions).unwrap_or(1).max(1);
        let bytes = (self.memory_bytes / 8 / count).max(BUFFER_BYTES_MIN);
        let limits = Limits {
            cache_bytes: 2 * bytes,
            buffer_bytes: bytes,
        };
        let partitions = self.topic.topic_partitions();
        partitions.map(move |partition| CopySource {
            topic: self.topic.name.clone(),
            partition,
            prefix: self.prefix,
            purpose: self.purpose.clone(),
            limits,
        })
    }
}

/// The last values of some keys in a topic.
pub struct LastValues {
    /// The value of each key, if it has one.
    pub values: Vec<Option<Vec<u8>>>,
    /// Set if a value is from a former partition of its key, so a later change can be elsewhere.
    pub has_moved: bool,
    /// Set if the topic has lost its first records.
    pub is_truncated: bool,
}

/// The newest committed record of each key of a topic, on disk.
pub struct TopicCopy {
    topic: String,
    /// The copy of each partition.
    pub partitions: Vec<PartitionCopy>,
}

impl TopicCopy {
    /// Opens or creates the copies of all partitions.
    ///
    /// # Errors
    /// Those of [`Copies::open`].
    pub async fn open(copies: &Copies, source: &TopicSource) -> Result<Self, Error> {
        let mut partitions = Vec::new();
        for partition in Vec::from_iter(source.partitions()) {
            partitions.push(copies.open(partition).await?);
        }
        Ok(Self {
            topic: source.topic.name.clone(),
            partitions,
        })
    }

    /// Applies the records below the end of each partition, and reports how many of their offsets
    /// are done.
    ///
    /// # Errors
    /// Those of [`PartitionCopy::catch_up`]; `Unavailable` if a copy is beyond its end.
    pub async fn catch_up(
        &mut self,
        ends: &[Offset],
        report: impl Fn(i64) + Sync,
    ) -> Result<(), Error> {
        let mut done = 0;
        for (copy, end) in self.partitions.iter_mut().zip(ends) {
            copy.catch_up_with(*end, &|next| report(done + next.0))
                .await?;
            // The copy could end inside a later commit.
            if copy.next_offset() > *end {
                let message = format!(
                    "a partition of {:?} is readable only up to offset {end} at the moment, but was read up to {}; try again",
                    self.topic,
                    copy.next_offset()
                );
                return Err(Error::new(ErrorKind::Unavailable, message));
            }
            done += end.0;
        }
        Ok(())
    }

    /// Returns a snapshot of the rows whose key starts with `prefix`.
    ///
    /// # Errors
    /// Those of [`PartitionCopy::read`].
    pub async fn rows(&self, prefix: &[u8]) -> Result<SortedRows, Error> {
        let mut cursors = Vec::new();
        for partition in &self.partitions {
            let prefix = prefix.to_vec();
            cursors.push(partition.read(move |copy| copy.prefix(&prefix)).await?);
        }
        Ok(SortedRows {
            unread: (0..cursors.len()).collect(),
            heads: BinaryHeap::new(),
            cursors,
        })
    }

    /// Returns the value of each key. A topic that has grown can still have it in another partition.
    pub(crate) async fn values(
        &self,
        keys: Vec<Vec<u8>>,
        is_truncated: bool,
    ) -> Result<LastValues, Error> {
        let count = self.partitions.len() as i32;
        let mut found = Vec::from_iter(keys.into_iter().map(|key| (key, None::<Vec<u8>>, false)));
        for (partition, index) in self.partitions.iter().zip(0..count) {
            let read = partition.read(move |copy| {
                for (key, value, has_moved) in &mut found {
                    let is_own = crate::partition_of(key, count) == index;
                    if (value.is_none() || is_own)
                        && let Some(last) = copy.get(key)?
                    {
                        *value = Some(last.to_vec());
                        *has_moved = !is_own;
                    }
                }
                Ok::<_, Error>(found)
            });
            found = read.await??;
        }
        Ok(LastValues {
            has_moved: found.iter().any(|(_, _, has_moved)| *has_moved),
            values: found.into_iter().map(|(_, value, _)| value).collect(),
            is_truncated,
        })
    }

    /// Writes the buffers, so that the next holder need not read their records again.
    pub async fn close(self) {
        for partition in self.partitions {
            partition.close().await;
        }
    }

    /// Deletes the files.
    pub async fn remove(self) {
        for partition in self.partitions {
            partition.remove().await;
        }
    }
}

/// Keys and values of all partitions in the order of the keys. A step can wait for the disk.
pub struct SortedRows {
    cursors: Vec<Cursor>,
    /// The first key of each cursor, with the cursor's index and the value.
    heads: BinaryHeap<Reverse<(Bytes, usize, Bytes)>>,
    /// Cursors whose next row is not in `heads` yet.
    unread: Vec<usize>,
}

impl Iterator for SortedRows {
    type Item = Result<(Bytes, Bytes), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        while let Some(at) = self.unread.pop() {
            match self.cursors[at].next() {
                Some(Ok((key, value))) => self.heads.push(Reverse((key, at, value))),
                Some(Err(error)) => return Some(Err(error.into())),
                None => {}
            }
        }
        let Reverse((key, at, value)) = self.heads.pop()?;
        self.unread.push(at);
        Some(Ok((key, value)))
    }
}
