//! Decodes a Parquet object. One row group is in memory at a time.

use super::json;
use super::open_object::{Decoder, Input, Step};
use crate::parquet_limits::{self, DECODED_BYTES_MAX};
use arrow::array::RecordBatch;
use arrow::datatypes::Field;
use bytes::{Buf, Bytes};
use millstream_connect::{ErrorPolicy, SourceFailure};
use millstream_connector_file::{Header, Parsed, Place};
use millstream_lake::foreign_fields;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, ParquetRecordBatchReader,
    ParquetRecordBatchReaderBuilder,
};
use parquet::errors::ParquetError;
use parquet::file::metadata::{
    ColumnChunkMetaData, ParquetMetaDataOptions, ParquetMetaDataReader, RowGroupMetaData,
};
use parquet::file::reader::{ChunkReader, Length};
use parquet::schema::types::SchemaDescriptor;
use std::fmt::Display;
use std::ops::Range;
use std::sync::Arc;

/// Size of the first request, which has the footer and all of a small object.
const TAIL_BYTES: u64 = 1 << 20;
const FOOTER_BYTES_MAX: u64 = 64 << 20;
/// Size of records at which a batch ends.
const BATCH_BYTES: usize = 512 << 10;
/// Maximum number of rows that are decoded at once. The footer need not tell their size, because a
/// dictionary stores each long value once.
const DECODED_ROWS_MAX: u64 = 256;
/// Size of the start of an overlong row that its dead letter gets.
const RAW_BYTES_MAX: usize = 1024;

pub(super) struct RowGroups {
    input: Input,
    window: Window,
    /// The footer, with the logical columns.
    footer: Option<(ArrowReaderMetadata, Vec<Field>)>,
    /// Created with the first rows, so that a damaged object adds no columns to the topic.
    header: Option<Header>,
    /// Reader of the open row group, with the number of the object's rows up to its end.
    group: Option<(ParquetRecordBatchReader, u64)>,
    /// Decoded rows for which the last batch had no room.
    decoded: Option<RecordBatch>,
    /// Number of consumed rows.
    row: u64,
}

/// The fetched part of the object.
#[derive(Clone, Default)]
struct Window {
    start: u64,
    bytes: Bytes,
}

impl RowGroups {
    pub fn new(input: Input) -> Self {
        Self {
            row: input.start.lines,
            input,
            window: Window::default(),
            footer: None,
            header: None,
            group: None,
            decoded: None,
        }
    }

    /// Drops the window, and asks for another.
    fn fetch(&mut self, range: Range<u64>) -> Step {
        self.window = Window {
            start: range.start,
            bytes: Bytes::new(),
        };
        Step::Fetch(range)
    }

    fn read_footer(&mut self) -> Result<Step, String> {
        let size = self.input.bytes;
        let Some(tail) = self.window.get(size.saturating_sub(8)..size) else {
            return Ok(self.fetch(size.saturating_sub(TAIL_BYTES)..size));
        };
        let [a, b, c, d, b'P', b'A', b'R', b'1'] = tail[..] else {
            return Err("it does not end like Parquet: it is cut off, encrypted, compressed as a whole, or has another format".to_owned());
        };
        let length = u64::from(u32::from_le_bytes([a, b, c, d]));
        let limit = FOOTER_BYTES_MAX.min(size - 8);
        if length > limit {
            return Err(damaged(format!(
                "its footer has {length} bytes, expected at most {limit}"
            )));
        }
        let start = size - 8 - length;
        let Some(bytes) = self.window.get(start..size - 8) else {
            return Ok(self.fetch(start..size));
        };
        self.footer = Some(parse_footer(&bytes).map_err(damaged)?);
        Ok(Step::Continue)
    }

    /// Opens the row group that has the next row.
    fn open_group(&mut self, footer: ArrowReaderMetadata) -> Result<Step, String> {
        let metadata = footer.metadata().clone();
        let mut end = 0_u64;
        for (index, group) in metadata.row_groups().iter().enumerate() {
            let first = end;
            end = end.saturating_add(u64::try_from(group.num_rows()).map_err(damaged)?);
            if end <= self.row {
                continue;
            }
            let range = byte_range(group).filter(|range| range.end <= self.input.bytes);
            let range = range.ok_or_else(|| damaged("its footer points outside of it"))?;
            let bytes = range.end - range.start;
            let limit = self.input.settings.row_group_bytes_max;
            if bytes > limit {
                return Err(format!(
                    "a row group has {bytes} bytes, expected at most {limit}: raise `row_group_bytes_max`, or write smaller row groups"
                ));
            }
            if self.window.get(range.clone()).is_none() {
                return Ok(self.fetch(range));
            }
            let limit = limit.max(DECODED_BYTES_MAX);
            let rows_max = parquet_limits::batch_rows_max(&self.window, group.columns(), limit);
            let Some(rows_max) = rows_max.map_err(damaged)? else {
                return Err(format!(
                    "a row and its pages can decode to more than {limit} bytes: write smaller pages and rows, or raise `row_group_bytes_max` above that"
                ));
            };
            let row_bytes = (group.total_byte_size().unsigned_abs() / (end - first)).max(1);
            let rows = (BATCH_BYTES as u64 / row_bytes).clamp(1, DECODED_ROWS_MAX.min(rows_max));
            let mut builder =
                ParquetRecordBatchReaderBuilder::new_with_metadata(self.window.clone(), footer)
                    .with_row_groups(vec![index])
                    .with_batch_size(rows as usize);
            if self.row > first {
                builder = builder.with_offset((self.row - first) as usize);
            }
            self.group = Some((builder.build().map_err(damaged)?, end));
            return Ok(Step::Continue);
        }
        if i64::try_from(end) != Ok(metadata.file_metadata().num_rows()) {
            return Err(damaged("its footer has two different numbers of rows"));
        }
        Ok(Step::End)
    }

    /// Returns the next rows of the open row group, or closes it.
    fn decode(&mut self) -> Result<Option<RecordBatch>, String> {
        let Some((reader, end)) = &mut self.group else {
            return Ok(None);
        };
        let left = *end - self.row;
        let batch = match self.decoded.take() {
            Some(batch) => Some(batch),
            None => reader.next().transpose().map_err(damaged)?,
        };
        match batch {
            Some(batch) if batch.num_rows() as u64 <= left => Ok(Some(batch)),
            None if left == 0 => {
                self.group = None;
                Ok(None)
            }
            _ => Err(damaged("its footer has another number of rows")),
        }
    }

    /// Adds rows to `parsed`. Returns false if it is complete.
    fn convert(&mut self, batch: &RecordBatch, parsed: &mut Parsed) -> Result<bool, String> {
        let Some((_, fields)) = &self.footer else {
            return Ok(false);
        };
        let target = &self.input.target;
        let writers = json::members(fields, batch.columns(), target.is_untyped)?;
        let settings = &self.input.settings.rows;
        let header = match &mut self.header {
            Some(header) => header,
            none => none.insert(Header::new(
                settings,
                target,
                &self.input.url,
                fields.clone(),
            )?),
        };
        let mut values = vec![Vec::new(); writers.len()];
        let mut text = Vec::new();
        for at in 0..batch.num_rows() {
            text.clear();
            let mut outcome =
                writers
                    .iter()
                    .zip(&mut values)
                    .try_for_each(|((_, write), value)| {
                        value.clear();
                        write(at, value)
                    });
            outcome = outcome.and_then(|()| header.push_json(&values, &mut text));
            if outcome.is_err() {
                text.clear();
                outcome = outcome.and(json::object(&writers, at, &mut text));
            }
            if text.len() > settings.row_bytes_max {
                outcome = Err(format!(
                    "it has {} bytes as JSON, expected at most {} (row_bytes_max)",
                    text.len(),
                    settings.row_bytes_max
                ));
                text.truncate(RAW_BYTES_MAX);
            }
            if let Err(message) =
                outcome.and_then(|()| settings.push_json(&text, target, &mut parsed.records))
            {
                parsed.failures.push(SourceFailure {
                    place: format!("row {} of {}", self.row + 1, self.input.url),
                    message,
                    raw: Bytes::copy_from_slice(&text),
                });
                if target.policy == ErrorPolicy::Fail {
                    return Ok(false);
                }
            }
            self.row += 1;
            if parsed.records.payload_bytes() >= BATCH_BYTES {
                self.decoded = Some(batch.slice(at + 1, batch.num_rows() - at - 1));
                return Ok(false);
            }
        }
        Ok(parsed.failures.is_empty())
    }
}

impl Decoder for RowGroups {
    fn step(&mut self, fetched: Option<Bytes>) -> Result<Step, String> {
        if let Some(bytes) = fetched {
            self.window.bytes = bytes;
        }
        let Some((footer, _)) = &self.footer else {
            return self.read_footer();
        };
        if self.group.is_none() {
            let footer = footer.clone();
            return self.open_group(footer);
        }
        let mut parsed = Parsed::default();
        while let Some(batch) = self.decode()?
            && self.convert(&batch, &mut parsed)?
        {}
        Ok(Step::Rows(Box::new(parsed)))
    }

    fn place(&self) -> Place {
        Place {
            lines: self.row,
            ..Place::default()
        }
    }
}

/// Ignores the Arrow schema in the footer, so that all writers give the same few types.
fn parse_footer(bytes: &[u8]) -> Result<(ArrowReaderMetadata, Vec<Field>), ParquetError> {
    parquet_limits::check_footer(bytes)?;
    let written = ParquetMetaDataReader::decode_metadata(bytes)?;
    let root = json::with_raw_times(&written.file_metadata().schema_descr().root_schema_ptr())?;
    let options = ParquetMetaDataOptions::new().with_schema(Arc::new(SchemaDescriptor::new(root)));
    let metadata = ParquetMetaDataReader::decode_metadata_with_options(bytes, Some(&options))?;
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let footer = ArrowReaderMetadata::try_new(Arc::new(metadata), options)?;
    let fields = foreign_fields(footer.schema().fields(), written.file_metadata());
    Ok((footer, fields))
}

/// Returns `None` for numbers that no file can have.
fn byte_range(group: &RowGroupMetaData) -> Option<Range<u64>> {
    let range_of = |chunk: &ColumnChunkMetaData| {
        let start = chunk
            .dictionary_page_offset()
            .unwrap_or(chunk.data_page_offset());
        let start = u64::try_from(start).ok()?;
        Some(start..start + u64::try_from(chunk.compressed_size()).ok()?)
    };
    let ranges: Vec<Range<u64>> = group
        .columns()
        .iter()
        .map(range_of)
        .collect::<Option<_>>()?;
    let start = ranges.iter().map(|range| range.start).min()?;
    let end = ranges.iter().map(|range| range.end).max()?;
    (start < end).then_some(start..end)
}

fn damaged(cause: impl Display) -> String {
    let cause = cause.to_string();
    if cause.contains("Disabled feature") || cause.contains("The codec type") {
        return format!("this build lacks its compression ({cause}): write it with snappy or zstd");
    }
    format!("it is damaged ({cause})")
}

impl Window {
    fn get(&self, range: Range<u64>) -> Option<Bytes> {
        let start = range.start.checked_sub(self.start)?;
        let end = range.end.checked_sub(self.start)?;
        (start <= end && range.end <= Length::len(self))
            .then(|| self.bytes.slice(start as usize..end as usize))
    }
}

impl Length for Window {
    fn len(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

impl ChunkReader for Window {
    type T = bytes::buf::Reader<Bytes>;

    fn get_read(&self, start: u64) -> Result<Self::T, ParquetError> {
        Ok(self
            .get(start..Length::len(self))
            .ok_or_else(outside)?
            .reader())
    }

    fn get_bytes(&self, start: u64, length: usize) -> Result<Bytes, ParquetError> {
        self.get(start..start.saturating_add(length as u64))
            .ok_or_else(outside)
    }
}

fn outside() -> ParquetError {
    ParquetError::EOF("a page lies outside of its row group".to_owned())
}
