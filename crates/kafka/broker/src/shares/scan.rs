//! Finds the batches in the chunks of a read by their headers. The records stay in their files.
//!
//! Only the headers are copied. One read call covers the headers of small adjacent batches.

use bytes::Bytes;
use millstream_partition::{AbortedTxn, Chunk};
use millstream_record::{BATCH_HEADER_BYTES, Batch};
use millstream_runtime::FileRange;
use millstream_types::{Offset, ProducerId};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;

/// Size of the read window for headers in bytes.
const WINDOW_BYTES: usize = 8 << 10;

/// Header fields and position of one batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ScannedBatch {
    first: i64,
    end: i64,
    /// Byte position in the concatenated chunks.
    position: usize,
    size: usize,
    producer: ProducerId,
    is_transactional: bool,
    is_control: bool,
}

/// Chunks of a read with their batches.
#[derive(Debug, Clone, Default)]
pub(super) struct Scanned {
    chunks: Vec<Chunk>,
    batches: Vec<ScannedBatch>,
}

impl Scanned {
    /// Scans `chunks`, which contain consecutive whole batches.
    pub(super) async fn new(chunks: Vec<Chunk>) -> io::Result<Self> {
        let mut batches = Vec::new();
        let mut position = 0;
        for chunk in &chunks {
            let mut headers = Headers {
                chunk,
                window: Bytes::new(),
                from: 0,
            };
            let mut at = 0;
            while at + BATCH_HEADER_BYTES <= chunk.len() {
                let header = Batch::header(&headers.at(at).await?).map_err(io::Error::other)?;
                let seen = ScannedBatch {
                    first: header.base_offset().0,
                    end: header.next_offset().0,
                    position: position + at,
                    size: header.size(),
                    producer: header.producer_id(),
                    is_transactional: header.is_transactional(),
                    is_control: header.is_control(),
                };
                at += seen.size;
                if at > chunk.len() {
                    break;
                }
                batches.push(seen);
            }
            position += chunk.len();
        }
        Ok(Self { chunks, batches })
    }

    /// Returns the offset range of each batch.
    pub(super) fn ranges(&self) -> Vec<Range<i64>> {
        self.batches
            .iter()
            .map(|seen| seen.first..seen.end)
            .collect()
    }

    /// Returns the offset ranges of batches that belong to the aborted `transactions`, without
    /// control batches.
    pub(super) fn aborted(&self, transactions: &[AbortedTxn]) -> Vec<Range<i64>> {
        let mut starts: BTreeMap<ProducerId, Vec<(Offset, Offset)>> = BTreeMap::new();
        for transaction in transactions {
            let of = starts.entry(transaction.producer).or_default();
            of.push((transaction.first_offset, transaction.last_offset));
        }
        let is_aborted = |seen: &&ScannedBatch| {
            let of = starts.get(&seen.producer);
            let within =
                |(first, last): &(Offset, Offset)| first.0 <= seen.first && seen.first <= last.0;
            seen.is_transactional && !seen.is_control && of.is_some_and(|of| of.iter().any(within))
        };
        self.batches
            .iter()
            .filter(is_aborted)
            .map(|seen| seen.first..seen.end)
            .collect()
    }

    /// Returns the chunks of the batches with the offsets from `first` to `last`, and their size in
    /// bytes. If compaction has removed `first`, the result starts with the batch before it, as in
    /// Kafka, so that it is not empty even if compaction has removed the whole range.
    pub(super) fn slice(&self, first: i64, last: i64) -> (Vec<Chunk>, usize) {
        let before = |offset| {
            self.batches
                .partition_point(|seen| seen.first <= offset)
                .saturating_sub(1)
        };
        let begin = self.batches.get(before(first));
        let end = self.batches.get(before(last));
        let (Some(begin), Some(end)) = (begin, end) else {
            return (Vec::new(), 0);
        };
        let bytes = begin.position..end.position + end.size;
        (self.cut(&bytes), bytes.len())
    }

    fn cut(&self, bytes: &Range<usize>) -> Vec<Chunk> {
        let mut cut = Vec::with_capacity(self.chunks.len());
        let mut position = 0;
        for chunk in &self.chunks {
            let within = bytes.start.max(position)..bytes.end.min(position + chunk.len());
            if within.start < within.end {
                cut.push(part(
                    chunk,
                    &(within.start - position..within.end - position),
                ));
            }
            position += chunk.len();
        }
        cut
    }
}

fn part(chunk: &Chunk, bytes: &Range<usize>) -> Chunk {
    match chunk {
        Chunk::Bytes(whole) => Chunk::Bytes(whole.slice(bytes.clone())),
        Chunk::File(FileRange { file, position, .. }) => {
            let position = position.saturating_add(u64::try_from(bytes.start).unwrap_or(u64::MAX));
            Chunk::File(FileRange {
                file: file.clone(),
                position,
                len: bytes.len(),
            })
        }
    }
}

/// Reader of the batch headers in one chunk.
struct Headers<'a> {
    chunk: &'a Chunk,
    window: Bytes,
    /// Position of the window in the chunk.
    from: usize,
}

impl Headers<'_> {
    /// Returns the header at `at`. The chunk must contain all of it.
    async fn at(&mut self, at: usize) -> io::Result<Bytes> {
        let end = at + BATCH_HEADER_BYTES;
        let range = match self.chunk {
            Chunk::Bytes(whole) => return Ok(whole.slice(at..end)),
            Chunk::File(range) => range,
        };
        if at < self.from || end > self.from + self.window.len() {
            let len = WINDOW_BYTES.min(range.len - at);
            let position = range
                .position
                .saturating_add(u64::try_from(at).unwrap_or(u64::MAX));
            (self.window, self.from) = (range.file.read_at(position, len).await?, at);
        }
        if end > self.from + self.window.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(self.window.slice(at - self.from..end - self.from))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use super::*;
    use millstream_record::{BatchBuilder, Codec};
    use millstream_types::{LeaderEpoch, ProducerEpoch, TimestampMs};

    fn batch(base: i64, records: usize, producer: Option<i64>) -> Bytes {
        let mut builder = BatchBuilder::new(Codec::None);
        if let Some(producer) = producer {
            builder = builder
                .producer(ProducerId(producer), ProducerEpoch(0), 0)
                .transactional();
        }
        for _ in 0..records {
            builder.push(TimestampMs(0), None, Some(b"value"), []);
        }
        builder
            .build(Offset(base), LeaderEpoch(0))
            .unwrap()
            .into_bytes()
    }

    async fn scanned() -> (Scanned, Vec<usize>) {
        let batches = [
            batch(5, 5, None),
            batch(12, 3, Some(9)),
            batch(15, 5, Some(8)),
            batch(20, 2, Some(9)),
        ];
        let sizes = batches.iter().map(Bytes::len).collect();
        let first = [batches[0].clone(), batches[1].clone()].concat();
        let chunks = vec![
            Chunk::Bytes(first.into()),
            Chunk::Bytes([&*batches[2], &*batches[3]].concat().into()),
        ];
        (Scanned::new(chunks).await.unwrap(), sizes)
    }

    #[tokio::test]
    async fn batches_are_found_by_their_headers() {
        let (scanned, _) = scanned().await;
        assert_eq!(scanned.ranges(), [5..10, 12..15, 15..20, 20..22]);
    }

    #[tokio::test]
    async fn only_acquired_batches_are_sent() {
        let (scanned, sizes) = scanned().await;
        let (chunks, len) = scanned.slice(13, 15);
        assert_eq!(len, sizes[1] + sizes[2]);
        assert_eq!(
            chunks.iter().map(Chunk::len).collect::<Vec<_>>(),
            [sizes[1], sizes[2]]
        );
        let bytes = chunks[0].read().await.unwrap();
        assert_eq!(Batch::header(&bytes).unwrap().base_offset(), Offset(12));
        assert_eq!(scanned.slice(10, 11).1, sizes[0], "compacted away");
    }

    #[tokio::test]
    async fn aborted_ranges_end_at_the_marker() {
        let (scanned, _) = scanned().await;
        let aborted = |first, last| AbortedTxn {
            producer: ProducerId(9),
            first_offset: Offset(first),
            last_offset: Offset(last),
            last_stable: Offset(last + 1),
        };
        assert_eq!(
            scanned.aborted(&[aborted(12, 18)]),
            std::slice::from_ref(&(12..15))
        );
        assert_eq!(
            scanned.aborted(&[aborted(12, 18), aborted(20, 30)]),
            [12..15, 20..22]
        );
    }
}
