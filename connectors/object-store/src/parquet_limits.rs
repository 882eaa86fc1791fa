//! Checks the sizes in a Parquet object before the library decodes it.
//!
//! The library allocates what a file claims, and recurses as deep as its schema goes. A failed
//! allocation or a stack overflow ends the node, and then each node that takes the connector over.

mod pages;
mod thrift;

use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::reader::ChunkReader;

/// Default limit on the memory for one page of each column and one decoded row.
pub(crate) const DECODED_BYTES_MAX: u64 = 1 << 30;
/// Memory for the rows that are decoded at once, unless a single row needs more.
const BATCH_BYTES_MAX: u64 = 64 << 20;
const SCHEMA_DEPTH_MAX: u64 = 64;
const SCHEMA_FIELDS_MAX: u64 = 100_000;
/// Limit on the paths of all fields. Each has a copy of the names of its parents.
const PATH_BYTES_MAX: u64 = 64 << 20;
const COLUMN_CHUNKS_MAX: u64 = 1 << 20;

pub(crate) fn check_footer(mut footer: &[u8]) -> Result<()> {
    // For each open group of the schema: the children that are left, and the size of its path.
    let mut groups: Vec<(u64, u64)> = Vec::new();
    let mut fields = 0;
    let mut path_bytes = 0;
    let mut chunks = 0;
    thrift::walk(
        &mut footer,
        thrift::FOOTER,
        &mut |place, numbers| match place {
            thrift::IN_SCHEMA => {
                let [_, _, _, name_bytes, children, _] = numbers;
                let mut path = name_bytes + size_of::<String>() as u64;
                while groups.pop_if(|(left, _)| *left == 0).is_some() {}
                if let Some((left, parent_path)) = groups.last_mut() {
                    *left -= 1;
                    path += *parent_path;
                }
                groups.push((children, path));
                fields += children;
                path_bytes += path;
                at_most(groups.len() as u64, SCHEMA_DEPTH_MAX, "levels of fields")?;
                at_most(fields, SCHEMA_FIELDS_MAX, "fields")?;
                at_most(path_bytes, PATH_BYTES_MAX, "bytes of field names")
            }
            thrift::IN_COLUMNS => {
                chunks += 1;
                at_most(chunks, COLUMN_CHUNKS_MAX, "column chunks")
            }
            _ => Ok(()),
        },
    )
}

/// Returns the number of rows of a row group that are safe to decode at once, or `None` if a single
/// row and its pages can need more than `limit` bytes.
pub(crate) fn batch_rows_max<'a>(
    object: &(impl ChunkReader + Clone),
    chunks: impl IntoIterator<Item = &'a ColumnChunkMetaData>,
    limit: u64,
) -> Result<Option<u64>> {
    let mut page_bytes = 0;
    let mut row_bytes = 1_u64;
    for chunk in chunks {
        page_bytes += pages::held_bytes(object, chunk, limit)?;
        if page_bytes > limit {
            return Ok(None);
        }
        row_bytes = row_bytes.saturating_add(pages::row_bytes(object, chunk)?);
    }
    Ok((row_bytes <= limit - page_bytes).then_some((BATCH_BYTES_MAX / row_bytes).max(1)))
}

fn at_most(count: u64, limit: u64, unit: &str) -> Result<()> {
    if count > limit {
        let message = format!("it claims {count} {unit}, expected at most {limit}");
        return Err(ParquetError::General(message));
    }
    Ok(())
}

fn take<'a>(bytes: &mut &'a [u8], count: u64) -> Result<&'a [u8]> {
    at_most(count, bytes.len() as u64, "more bytes")?;
    let (taken, rest) = bytes.split_at(count as usize);
    *bytes = rest;
    Ok(taken)
}

fn varint(bytes: &mut &[u8]) -> Result<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = take(bytes, 1)?[0];
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(value);
        }
    }
    Err(ParquetError::General("a number is too long".to_owned()))
}

/// Reads a signed number, and cuts it to 32 bits as the library does.
fn zigzag(bytes: &mut &[u8]) -> Result<i32> {
    let value = varint(bytes)?;
    Ok((value >> 1) as i32 ^ -((value & 1) as i32))
}
