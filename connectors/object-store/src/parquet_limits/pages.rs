//! Upper bounds on the memory that the pages of one column chunk need. A few bytes of a page can
//! stand for a list with billions of values, or repeat a long value in every row.

use super::{at_most, take, thrift, varint, zigzag};
use parquet::basic::{Compression, Encoding, Type};
use parquet::column::page::Page;
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::reader::ChunkReader;
use parquet::file::serialized_reader::SerializedPageReader;
use std::io::{self, Read};
use std::sync::Arc;

/// Memory for a decoded number, or for the offset of a string, with its levels.
const VALUE_BYTES: u64 = 16;
/// Numbers of `DELTA_LENGTH_BYTE_ARRAY` and `DELTA_BYTE_ARRAY`, whose lengths are decoded at once.
const DELTA_STRINGS: [u64; 2] = [6, 7];

/// Returns the memory for the dictionary and the largest page. Stops above `limit`.
pub(super) fn held_bytes(
    object: &impl ChunkReader,
    chunk: &ColumnChunkMetaData,
    limit: u64,
) -> Result<u64> {
    let start = chunk
        .dictionary_page_offset()
        .unwrap_or(chunk.data_page_offset());
    let content = object.get_bytes(start.try_into()?, chunk.compressed_size().try_into()?)?;
    let mut rest = &content[..];
    let mut dictionaries = 0;
    let mut largest = 0_u64;
    while !rest.is_empty() && largest.max(dictionaries) <= limit {
        let mut held = 0;
        let mut stored = 0;
        let mut claimed = 0;
        let mut level_bytes = 0;
        let mut is_dictionary = false;
        thrift::walk(&mut rest, thrift::PAGE_HEADER, &mut |place, numbers| {
            if place == thrift::IN_DATA_V2 {
                level_bytes = numbers[4] + numbers[5];
            }
            match (place, numbers) {
                (thrift::IN_DICTIONARY, [values, ..]) => {
                    is_dictionary = true;
                    held += values * VALUE_BYTES;
                }
                (thrift::IN_DATA, [values, encoding, ..])
                | (thrift::IN_DATA_V2, [values, _, _, encoding, ..])
                    if DELTA_STRINGS.contains(&encoding) =>
                {
                    held += values * VALUE_BYTES
                }
                (&[], [_, plain, compressed, ..]) => {
                    held += plain.max(compressed);
                    stored = compressed;
                    claimed = plain;
                }
                _ => {}
            }
            Ok(())
        })?;
        let mut page = take(&mut rest, stored)?;
        take(&mut page, level_bytes)?;
        if held <= limit {
            check_expansion(chunk.compression(), page, claimed)?;
        }
        if is_dictionary {
            dictionaries += held;
        } else {
            largest = largest.max(held);
        }
    }
    Ok(dictionaries + largest)
}

/// With three codecs, the library compares a page with its claimed size only after decompressing it.
fn check_expansion(codec: Compression, page: &[u8], claimed: u64) -> Result<()> {
    let reader: Box<dyn Read + '_> = match codec {
        Compression::GZIP(_) => Box::new(flate2::bufread::MultiGzDecoder::new(page)),
        Compression::BROTLI(_) => Box::new(brotli::Decompressor::new(page, 4096)),
        Compression::LZ4 => Box::new(lz4_flex::frame::FrameDecoder::new(page)),
        _ => return Ok(()),
    };
    // The library reports a damaged page, and knows the other forms of LZ4.
    if io::copy(&mut reader.take(claimed + 1), &mut io::sink()).is_ok_and(|bytes| bytes > claimed) {
        let message = format!("a page has more than the {claimed} bytes that it claims");
        return Err(ParquetError::General(message));
    }
    Ok(())
}

/// Returns the memory per decoded row. Decompresses the pages, so check [`held_bytes`] first.
pub(super) fn row_bytes(
    object: &(impl ChunkReader + Clone),
    chunk: &ColumnChunkMetaData,
) -> Result<u64> {
    let column = chunk.column_descr();
    let mut value_bytes = match column.physical_type() {
        Type::FIXED_LEN_BYTE_ARRAY => u64::try_from(column.type_length())?,
        Type::BYTE_ARRAY => 0,
        _ if column.max_rep_level() > 0 => 0,
        _ => return Ok(VALUE_BYTES),
    };
    let widths = [column.max_rep_level(), column.max_def_level()]
        .map(|level| u64::from(i16::BITS - level.leading_zeros()));
    let mut rows = RowLengths::default();
    for page in SerializedPageReader::new(Arc::new(object.clone()), chunk, 0, None)? {
        let page = page?;
        let count = u64::from(page.num_values());
        let mut rest = &page.buffer()[..];
        rows.read_levels(&page, &mut rest, widths)?;
        // The average is enough for values that the page stores in full.
        let average = rest.len() as u64 / count.max(1);
        value_bytes = value_bytes.max(match page.encoding() {
            _ if rest.is_empty() => 0,
            _ if page.is_dictionary_page() && column.physical_type() == Type::BYTE_ARRAY => {
                (0..count).try_fold(0_u64, |longest, _| {
                    length_prefixed(&mut rest).map(|value| longest.max(value.len() as u64))
                })?
            }
            Encoding::DELTA_LENGTH_BYTE_ARRAY => longest_delta(&mut rest, count)?,
            Encoding::DELTA_BYTE_ARRAY => {
                let prefix = longest_delta(&mut rest, count)?;
                prefix + longest_delta(&mut rest, count)?
            }
            _ => average,
        });
    }
    // Each level of lists has its own offsets.
    let nesting_bytes = 4 * u64::try_from(column.max_rep_level())?;
    Ok(rows
        .longest
        .max(1)
        .saturating_mul(value_bytes + VALUE_BYTES + nesting_bytes))
}

/// Numbers of values in rows. The repetition level 0 starts a row, which can span pages.
#[derive(Default)]
struct RowLengths {
    current: u64,
    longest: u64,
}

impl RowLengths {
    /// Advances `rest` over the repetition and definition levels, which have `widths` bits.
    fn read_levels(&mut self, page: &Page, rest: &mut &[u8], widths: [u64; 2]) -> Result<()> {
        let count = u64::from(page.num_values());
        let mut levels = |encoding, width: u64| match encoding {
            Encoding::RLE if width > 0 => length_prefixed(rest),
            _ => take(rest, (count * width).div_ceil(8)),
        };
        let (encoding, mut runs) = match *page {
            Page::DictionaryPage { .. } => return Ok(()),
            Page::DataPage {
                rep_level_encoding,
                def_level_encoding,
                ..
            } => {
                let runs = levels(rep_level_encoding, widths[0])?;
                levels(def_level_encoding, widths[1])?;
                (rep_level_encoding, runs)
            }
            Page::DataPageV2 {
                rep_levels_byte_len,
                def_levels_byte_len,
                ..
            } => {
                let runs = take(rest, rep_levels_byte_len.into())?;
                take(rest, def_levels_byte_len.into())?;
                (Encoding::RLE, runs)
            }
        };
        let width = widths[0];
        let mut left = count;
        while width > 0 && left > 0 {
            // The old encoding `BIT_PACKED` is one packed run without a header.
            let header = match encoding {
                Encoding::RLE => varint(&mut runs)?,
                _ => count.div_ceil(8) * 2 + 1,
            };
            let is_packed = header % 2 == 1;
            let length = (header / 2).saturating_mul(if is_packed { 8 } else { 1 });
            at_most(length, u32::MAX.into(), "levels in a run")?;
            let length = length.min(left);
            left -= length;
            if is_packed {
                let packed = take(&mut runs, (length * width).div_ceil(8))?;
                (0..length).for_each(|at| self.add(unpack(packed, at, width), 1));
            } else {
                // The depth of a schema is limited, so a level has one byte.
                self.add(take(&mut runs, 1)?[0].into(), length);
            }
        }
        Ok(())
    }

    fn add(&mut self, level: u32, count: u64) {
        self.current = if level == 0 && count > 0 {
            1
        } else {
            self.current + count
        };
        self.longest = self.longest.max(self.current);
    }
}

/// Advances over at most `count_max` lengths in `DELTA_BINARY_PACKED`, and returns the largest.
fn longest_delta(bytes: &mut &[u8], count_max: u64) -> Result<u64> {
    let block_values = varint(bytes)?;
    let miniblocks = varint(bytes)?;
    let count = varint(bytes)?;
    at_most(count, count_max, "strings in a page")?;
    at_most(block_values, u32::MAX.into(), "values in a block")?;
    let miniblock_values = block_values / miniblocks.max(1);
    let mut length = zigzag(bytes)?;
    let mut longest = length as u32;
    let mut left = count.saturating_sub(1);
    while left > 0 {
        let delta_min = zigzag(bytes)?;
        for width in take(bytes, miniblocks)? {
            // Unused miniblocks have any width, and no bytes.
            let width = if left == 0 { 0 } else { u64::from(*width) };
            at_most(width, 32, "bits per length")?;
            let packed = take(bytes, (miniblock_values * width).div_ceil(8))?;
            for at in 0..miniblock_values.min(left) {
                let delta = delta_min.wrapping_add_unsigned(unpack(packed, at, width));
                length = length.wrapping_add(delta);
                longest = longest.max(length as u32);
            }
            left = left.saturating_sub(miniblock_values);
        }
    }
    Ok(if count == 0 { 0 } else { longest.into() })
}

/// Returns the number at `index` among numbers of `width` bits.
fn unpack(packed: &[u8], index: u64, width: u64) -> u32 {
    let bits = (index * width..(index + 1) * width).rev();
    bits.fold(0, |value, bit| {
        (value << 1) | u32::from((packed[(bit / 8) as usize] >> (bit % 8)) & 1)
    })
}

fn length_prefixed<'a>(bytes: &mut &'a [u8]) -> Result<&'a [u8]> {
    let length = bytes::Buf::get_u32_le(&mut take(bytes, 4)?);
    take(bytes, length.into())
}
