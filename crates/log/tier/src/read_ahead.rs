//! Read-ahead. A *replay* is a sequence of reads of which each begins where the last one ended. Its
//! *window* is the number of bytes that parallel requests download ahead of it. The window grows
//! with the bytes that the replay has read, so that a short query downloads little in vain.

use crate::blocks::{Block, Priority};
use crate::config::{Config, READER_IDLE_MAX};
use crate::entry::Entry;
use crate::meta::{Chunk, chunks_from};
use crate::read::Reader;
use futures::future::join_all;
use millstream_types::{Offset, TopicPartition};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Replays that a node remembers.
const REPLAYS_MAX: usize = 1024;
/// Largest window, in chunks and in small segments.
const WINDOW_CHUNKS_MAX: usize = 64;
/// Chunks after which the window is as large as all that a replay has read.
const SLOW_START_CHUNKS: u64 = 10;
const REQUESTS_PER_WINDOW: u64 = 16;

struct Replay {
    partition: TopicPartition,
    /// Offsets of the last read.
    last: Range<Offset>,
    /// Bytes of all reads.
    bytes: u64,
    has_window: bool,
    time: Duration,
}

/// The replays of a node, by the time of their last read.
#[derive(Default)]
pub(crate) struct Replays(VecDeque<Replay>);

impl Replays {
    /// Adds a read to the replay that it continues, and returns the window.
    fn advance(&mut self, mut read: Replay, config: &Config) -> u64 {
        self.0.retain(|one| read.time <= one.time + READER_IDLE_MAX);
        let from = read.last.start;
        let continued = self.0.iter().rposition(|one| {
            one.partition == read.partition && one.last.start < from && from <= one.last.end
        });
        let before = continued.and_then(|index| self.0.remove(index));
        let before = before.map_or(0, |replay| replay.bytes);
        let others = self.0.iter().filter(|one| one.has_window).count() as u64;
        if self.0.len() == REPLAYS_MAX {
            self.0.pop_front();
        }
        read.bytes += before;
        read.has_window = before > 0;
        self.0.push_back(read);
        let chunk = config.chunk_bytes as u64;
        let share = config.chunk_cache_bytes_max / 4 * 3 / (others + 1);
        let grown = (2 * before).saturating_sub(SLOW_START_CHUNKS * chunk);
        let largest = share.min(WINDOW_CHUNKS_MAX as u64 * chunk);
        grown.max(before / 3).min(largest)
    }
}

impl Reader {
    /// Notes a read, and fills the window behind it in the background.
    pub(crate) fn read_ahead(&self, offsets: Range<Offset>, bytes: usize) {
        let shared = &self.shared;
        let from = offsets.end;
        let read = Replay {
            partition: self.partition.id,
            last: offsets,
            bytes: bytes as u64,
            has_window: false,
            time: shared.runtime.clock.elapsed(),
        };
        let window = shared.replays.lock().advance(read, &shared.config);
        if window > 0 {
            let fill = self.clone().fill_window(from, window);
            shared.runtime.tasks.spawn_until_stopped("read-ahead", fill);
        }
    }

    /// Ignores errors: the read that needs the bytes requests them again, and reports its own.
    async fn fill_window(self, from: Offset, window: u64) {
        let mut walk = self.walk_from(from);
        let mut left = window;
        let mut fills = Vec::new();
        while left > 0
            && fills.len() < WINDOW_CHUNKS_MAX
            && let Ok(Some(segment)) = walk.next_segment().await
        {
            let mut start = 0;
            if from > segment.base {
                let chunks = self.chunks(&segment).await.unwrap_or_default();
                let next = chunks_from(&chunks, from).first();
                start = next.map_or(0, |chunk| chunk.position);
            }
            fills.push(self.fill_range(segment, start..start + left, window));
            left = left.saturating_sub(segment.bytes.saturating_sub(start));
        }
        join_all(fills).await;
    }

    async fn fill_range(&self, segment: Entry, range: Range<u64>, window: u64) {
        let permit = || self.shared.reads_ahead.acquire();
        let chunks = self.chunks(&segment).await.unwrap_or_default();
        let mut downloads = Vec::new();
        for block in self.reserve(&segment, &chunks, range, window) {
            downloads.push(async move {
                // A reader that needs the block does not wait for this permit.
                let _permit = permit().await;
                let _ = self.shared.fill(&self.partition, &segment, &block).await;
            });
        }
        join_all(downloads).await;
    }

    /// Adds the absent blocks that lie within `range` to the cache, as long as it has room.
    fn reserve(
        &self,
        segment: &Entry,
        chunks: &[Chunk],
        range: Range<u64>,
        window: u64,
    ) -> Vec<Arc<Block>> {
        let now = self.shared.runtime.clock.elapsed();
        let mut blocks = self.shared.blocks.lock();
        let mut reserved = Vec::new();
        for (index, chunk) in chunks.iter().enumerate() {
            if range.contains(&chunk.position) && blocks.peek(segment.id, chunk.position).is_none()
            {
                let block = blocks.plan(segment.id, &chunks[index..], window / REQUESTS_PER_WINDOW);
                if block.range.end > range.end || !blocks.insert(&block, Priority::ReadAhead, now) {
                    break;
                }
                reserved.push(block);
            }
        }
        reserved
    }
}
