//! The node's memory for cold records. A *block* is a run of chunks that one request downloads. It
//! counts towards the limit from before that request. Blocks that a reader has consumed go first,
//! and read-ahead never displaces one that a reader is about to need.

use crate::config::READER_IDLE_MAX;
use crate::meta::Chunk;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OnceCell;
use uuid::Uuid;

/// Limit for the number of small blocks.
const BLOCKS_MAX: u64 = 16_384;

/// Id of a segment, and position in its log.
type Key = (Uuid, u64);

pub(crate) struct Block {
    segment: Uuid,
    /// Positions in the segment's log.
    pub range: Range<u64>,
    /// Unverified bytes.
    pub content: OnceCell<Bytes>,
}

impl Block {
    /// Returns the bytes of one of its chunks, or fewer if the object was too short.
    pub fn slice(&self, chunk: &Chunk) -> Bytes {
        let content = self.content.get().cloned().unwrap_or_default();
        let index = |position: u64| {
            let index = usize::try_from(position - self.range.start);
            index.unwrap_or(usize::MAX).min(content.len())
        };
        content.slice(index(chunk.position)..index(chunk.end()))
    }

    const fn key(&self) -> Key {
        (self.segment, self.range.start)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    Reader,
    ReadAhead,
}

/// Place in the order of eviction.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_unread: bool,
    used: Duration,
}

pub(crate) struct Blocks {
    limit: u64,
    used: u64,
    blocks: BTreeMap<Key, (Arc<Block>, Rank)>,
    by_rank: BTreeSet<(Rank, Key)>,
}

impl Blocks {
    pub const fn new(limit: u64) -> Self {
        Self {
            limit,
            used: 0,
            blocks: BTreeMap::new(),
            by_rank: BTreeSet::new(),
        }
    }

    /// Returns the block with a chunk, without counting that as a read.
    pub fn peek(&self, segment: Uuid, position: u64) -> Option<&Arc<Block>> {
        let mut earlier = self.blocks.range((segment, 0)..=(segment, position));
        let (_, (block, _)) = earlier.next_back()?;
        block.range.contains(&position).then_some(block)
    }

    /// Returns the block with a chunk. The read of its last chunk consumes it.
    pub fn get(&mut self, segment: Uuid, chunk: &Chunk, now: Duration) -> Option<Arc<Block>> {
        let block = self.peek(segment, chunk.position)?.clone();
        self.remove(&block);
        self.add(&block, chunk.end() < block.range.end, now);
        Some(block)
    }

    /// Returns a new block with the first chunk, and with the following ones that fit into
    /// `bytes_max` and are in no other block.
    pub fn plan(&self, segment: Uuid, chunks: &[Chunk], bytes_max: u64) -> Arc<Block> {
        let start = chunks[0].position;
        let fitting = chunks.iter().take_while(|chunk| {
            chunk.end() - start <= bytes_max && self.peek(segment, chunk.position).is_none()
        });
        Arc::new(Block {
            segment,
            range: start..fitting.last().unwrap_or(&chunks[0]).end(),
            content: OnceCell::new(),
        })
    }

    /// Makes room for a planned block, and adds it. Returns false if there is none.
    pub fn insert(&mut self, block: &Arc<Block>, priority: Priority, now: Duration) -> bool {
        while self.used + self.size(block) > self.limit {
            let Some(evicted) = self.next_to_evict(priority, now) else {
                return false;
            };
            self.remove(&evicted);
        }
        self.add(block, priority == Priority::ReadAhead, now);
        true
    }

    pub fn remove(&mut self, block: &Block) {
        if let Some((block, rank)) = self.blocks.remove(&block.key()) {
            self.by_rank.remove(&(rank, block.key()));
            self.used -= self.size(&block);
        }
    }

    fn next_to_evict(&self, priority: Priority, now: Duration) -> Option<Arc<Block>> {
        let unread = Rank {
            is_unread: true,
            used: Duration::ZERO,
        };
        let oldest_unread = self.by_rank.range((unread, Key::default())..).next();
        let abandoned = oldest_unread.filter(|(rank, _)| rank.used + READER_IDLE_MAX < now);
        let first = self.by_rank.first();
        let first = first.filter(|(rank, _)| priority == Priority::Reader || !rank.is_unread);
        let (_, key) = abandoned.or(first)?;
        Some(self.blocks.get(key)?.0.clone())
    }

    fn add(&mut self, block: &Arc<Block>, is_unread: bool, used: Duration) {
        let rank = Rank { is_unread, used };
        self.blocks.insert(block.key(), (block.clone(), rank));
        self.by_rank.insert((rank, block.key()));
        self.used += self.size(block);
    }

    fn size(&self, block: &Block) -> u64 {
        (block.range.end - block.range.start).max(self.limit / BLOCKS_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_ahead_displaces_only_consumed_and_abandoned_blocks() {
        let chunk = Chunk {
            len: 10,
            ..Chunk::default()
        };
        let insert = |blocks: &mut Blocks, id, priority, seconds| {
            let block = blocks.plan(Uuid::from_u128(id), &[chunk], 10);
            blocks.insert(&block, priority, Duration::from_secs(seconds));
            Vec::from_iter(blocks.blocks.keys().map(|(id, _)| id.as_u128()))
        };
        let mut blocks = Blocks::new(25);
        insert(&mut blocks, 1, Priority::ReadAhead, 1);
        insert(&mut blocks, 2, Priority::ReadAhead, 2);
        assert_eq!(insert(&mut blocks, 3, Priority::ReadAhead, 3), [1, 2]);
        blocks.get(Uuid::from_u128(2), &chunk, Duration::from_secs(4));
        assert_eq!(insert(&mut blocks, 3, Priority::ReadAhead, 5), [1, 3]);
        assert_eq!(insert(&mut blocks, 4, Priority::Reader, 6), [3, 4]);
        assert_eq!(insert(&mut blocks, 5, Priority::ReadAhead, 99), [4, 5]);
    }
}
