//! Checksums of Parquet files, and verified reads.
//!
//! ```text
//! | body: pages and page indexes | CRC-32C of each chunk of the body | footer | length | PAR1 |
//!                                |<------------ tail, whose checksum is in the name -------->|
//! ```
//! Other readers find the footer from the end and the pages by their offsets, so they never see the
//! checksums.

use crate::Error;
use crate::folder::Folder;
use crate::name::Name;
use bytes::{Bytes, BytesMut};
use millstream_record::crc32c;
use millstream_store::Key;
use std::ops::Range;

/// Smallest unit of a read.
const CHUNK_BYTES: usize = 256 << 10;
/// Chunks per request to the store.
const CHUNKS_PER_REQUEST: usize = 32;
const CRC_BYTES: usize = 4;
/// The footer's length and `PAR1`.
const END_BYTES: usize = 8;

/// Inserts the checksums into a Parquet file. Returns the length of the tail.
pub(crate) fn insert(file: &mut Vec<u8>) -> Option<usize> {
    let footer_end = file.len().checked_sub(END_BYTES)?;
    let footer_bytes = u32::from_le_bytes(*file[footer_end..].first_chunk()?);
    let body_bytes = footer_end.checked_sub(footer_bytes as usize)?;
    let footer = file.split_off(body_bytes);
    let crcs: Vec<u32> = file.chunks(CHUNK_BYTES).map(|one| crc32c(&[one])).collect();
    file.extend(crcs.into_iter().flat_map(u32::to_le_bytes));
    file.extend_from_slice(&footer);
    Some(file.len() - body_bytes)
}

/// Returns the Parquet footer in a tail.
pub(crate) fn footer(tail: &[u8]) -> Option<&[u8]> {
    let end = tail.len().checked_sub(END_BYTES)?;
    let bytes = u32::from_le_bytes(*tail[end..].first_chunk()?);
    tail.get(end.checked_sub(bytes as usize)?..end)
}

/// A Parquet file whose tail is verified.
pub(crate) struct Verified {
    folder: Folder,
    name: Name,
    body_bytes: usize,
    pub tail: Bytes,
}

impl Verified {
    pub async fn open(folder: &Folder, name: Name, size: u64) -> Result<Self, Error> {
        let tails = &folder.lake.0.tails;
        let body_bytes = size.saturating_sub(name.tail_bytes);
        let cached = tails.lock().get(&(name, size));
        let tail = match cached {
            Some(tail) => tail,
            None => {
                let tail = folder.get_range(name, size, body_bytes..size).await?;
                if !name.matches(&tail) {
                    return Err(folder.damaged(name, "has a footer with a wrong checksum"));
                }
                // The response can be a slice of a larger buffer.
                let tail = Bytes::copy_from_slice(&tail);
                tails
                    .lock()
                    .insert((name, size), tail.clone(), name.tail_bytes);
                tail
            }
        };
        Ok(Self {
            folder: folder.clone(),
            name,
            body_bytes: body_bytes as usize,
            tail,
        })
    }

    pub async fn read(&self, range: Range<u64>) -> Result<Bytes, Error> {
        let start = range.start as usize;
        let end = range.end as usize;
        let size = self.body_bytes + self.tail.len();
        if start > end || end > size {
            let problem = format!("has {size} bytes, but {start} to {end} were requested");
            return Err(self.folder.damaged(self.name, problem));
        }
        let mut content = BytesMut::with_capacity(end - start);
        let chunks_end = end.min(self.body_bytes).div_ceil(CHUNK_BYTES);
        while start + content.len() < end {
            let position = start + content.len();
            let (first, piece) = if position < self.body_bytes {
                let chunk = position / CHUNK_BYTES;
                (chunk * CHUNK_BYTES, self.chunks(chunk..chunks_end).await?)
            } else {
                (self.body_bytes, self.tail.clone())
            };
            let piece = piece.slice(position - first..piece.len().min(end - first));
            if piece.len() == end - start {
                return Ok(piece);
            }
            content.extend_from_slice(&piece);
        }
        Ok(content.freeze())
    }

    /// Returns the first of these chunks, and those that one request yields with it.
    async fn chunks(&self, wanted: Range<usize>) -> Result<Bytes, Error> {
        let shared = &self.folder.lake.0;
        // The operating system caches a folder.
        let cache = (!shared.store.store.is_folder()).then_some(&shared.cache);
        let first = wanted.start;
        if let Some(cache) = cache {
            let damage_of = |chunk: &[u8]| self.damage_of(first, chunk);
            if let Some(chunk) = cache.get(self.key(first), damage_of).await {
                shared.store.counters.hit();
                return Ok(chunk);
            }
        }
        let limit = wanted.end.min(first + CHUNKS_PER_REQUEST);
        let is_cached = |next: &usize| cache.is_some_and(|cache| cache.contains(&self.key(*next)));
        let end = (first + 1..limit).find(is_cached).unwrap_or(limit);
        let range = (first * CHUNK_BYTES) as u64..self.body_bytes.min(end * CHUNK_BYTES) as u64;
        let size = (self.body_bytes + self.tail.len()) as u64;
        let content = self.folder.get_range(self.name, size, range).await?;
        for (index, chunk) in (first..).zip(content.chunks(CHUNK_BYTES)) {
            if let Some(problem) = self.damage_of(index, chunk) {
                return Err(self.folder.damaged(self.name, problem));
            }
            if let Some(cache) = cache {
                cache.put(self.key(index), &content.slice_ref(chunk)).await;
            }
        }
        Ok(content)
    }

    fn damage_of(&self, index: usize, chunk: &[u8]) -> Option<String> {
        let position = index * CHUNK_BYTES;
        let expected = self.tail.get(index * CRC_BYTES..(index + 1) * CRC_BYTES);
        let is_intact = chunk.len() == CHUNK_BYTES.min(self.body_bytes - position)
            && expected == Some(&crc32c(&[chunk]).to_le_bytes()[..]);
        (!is_intact).then(|| format!("has a wrong checksum in the chunk at position {position}"))
    }

    const fn key(&self, ordinal: usize) -> Key {
        Key {
            object: self.name.id,
            ordinal,
        }
    }
}
