//! Compares the content of an existing object with records of the topic.
//!
//! Object names contain only offsets. They do not show whether an object comes from a topic that
//! was deleted and recreated, or from another cluster.

use crate::encoding::TOPIC_ID;
use crate::parquet_limits::{self, DECODED_BYTES_MAX};
use crate::settings::Format;
use arrow::array::AsArray;
use arrow::datatypes::{Int64Type, TimestampMillisecondType};
use bytes::Bytes;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::errors::ParquetError;
use std::collections::BTreeMap;

const COLUMNS: [&str; 2] = ["_offset", "_timestamp"];
/// Maximum number of rows of an object, whose offsets and timestamps are held in memory.
const ROWS_MAX: usize = 1 << 26;

/// The part of an object's records that distinguishes topics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Content {
    Lines(Bytes),
    /// Timestamps by offset, and the topic's id unless another program wrote the object. Timestamps
    /// alone are not enough, because functions and streams copy them to their outputs.
    Rows(BTreeMap<i64, i64>, Option<String>),
}

impl Content {
    /// Reads an object. The error says why it is invalid.
    pub fn read(format: Format, object: Bytes) -> Result<Self, String> {
        match format {
            Format::JsonLines => Ok(Self::Lines(object)),
            Format::Parquet => rows(object),
        }
    }

    /// Removes the lines before the first occurrence of `part`. Rows need no such step, because
    /// they have offsets.
    pub fn skip_to(&mut self, part: &Self) {
        let (Self::Lines(all), Self::Lines(part)) = (self, part) else {
            return;
        };
        while !all.starts_with(part)
            && let Some(end) = all.iter().position(|byte| *byte == b'\n')
        {
            *all = all.slice(end + 1..);
        }
    }

    /// Like [`Self::take`], but the object can have other records between those of `part`.
    pub fn take_scattered(&mut self, part: &Self) -> bool {
        let Self::Lines(lines) = part else {
            return self.take(part);
        };
        lines.split_inclusive(|byte| *byte == b'\n').all(|line| {
            let line = Self::Lines(lines.slice_ref(line));
            self.skip_to(&line);
            self.take(&line)
        })
    }

    /// Removes the records of `part` from the start. Returns false if the records differ.
    pub fn take(&mut self, part: &Self) -> bool {
        match (self, part) {
            (Self::Lines(all), Self::Lines(part)) => {
                let is_same = all.starts_with(part);
                if is_same {
                    *all = all.slice(part.len()..);
                }
                is_same
            }
            (Self::Rows(_, Some(one)), Self::Rows(_, Some(other))) if *one != *other => false,
            // Rows that only one side has are ignored, because a schema change can make records
            // valid or invalid.
            (Self::Rows(all, _), Self::Rows(part, _)) => part
                .iter()
                .all(|(offset, time)| all.remove(offset).is_none_or(|there| there == *time)),
            _ => false,
        }
    }
}

/// Checks the sizes that an object claims, because another program can have written it.
fn open(object: &Bytes) -> Result<ParquetRecordBatchReaderBuilder<Bytes>, ParquetError> {
    if let [ref front @ .., a, b, c, d, _, _, _, _] = object[..]
        && let Some(start) = front
            .len()
            .checked_sub(u32::from_le_bytes([a, b, c, d]) as usize)
    {
        parquet_limits::check_footer(&front[start..])?;
    }
    let builder = ParquetRecordBatchReaderBuilder::try_new(object.clone())?;
    let mask = ProjectionMask::columns(builder.parquet_schema(), COLUMNS);
    let mut batch_rows = 1024_u64;
    for group in builder.metadata().row_groups() {
        let read = (0..group.num_columns()).filter(|at| mask.leaf_included(*at));
        let chunks = read.map(|at| group.column(at));
        let rows_max = parquet_limits::batch_rows_max(object, chunks, DECODED_BYTES_MAX)?;
        let too_large = || ParquetError::General("its pages are too large".to_owned());
        batch_rows = batch_rows.min(rows_max.ok_or_else(too_large)?);
    }
    Ok(builder
        .with_projection(mask)
        .with_batch_size(batch_rows as usize))
}

fn rows(object: Bytes) -> Result<Content, String> {
    let builder = open(&object).map_err(|error| error.to_string())?;
    let mut pairs = builder
        .metadata()
        .file_metadata()
        .key_value_metadata()
        .into_iter()
        .flatten();
    let topic_id = pairs
        .find(|pair| pair.key == TOPIC_ID)
        .and_then(|pair| pair.value.clone());
    let reader = builder.build().map_err(|error| error.to_string())?;
    let mut rows = BTreeMap::new();
    for batch in reader {
        let batch = batch.map_err(|error| error.to_string())?;
        let offsets = batch
            .column_by_name("_offset")
            .and_then(|column| column.as_primitive_opt::<Int64Type>());
        let times = batch
            .column_by_name("_timestamp")
            .and_then(|column| column.as_primitive_opt::<TimestampMillisecondType>());
        let (Some(offsets), Some(times)) = (offsets, times) else {
            return Err("it has no columns _offset and _timestamp".to_owned());
        };
        rows.extend((0..offsets.len()).map(|at| (offsets.value(at), times.value(at))));
        if rows.len() > ROWS_MAX {
            return Err(format!("it has more than {ROWS_MAX} rows"));
        }
    }
    Ok(Content::Rows(rows, topic_id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_compared_piece_by_piece() {
        let lines = |text: &'static str| Content::Lines(Bytes::from_static(text.as_bytes()));
        let mut object = lines("1\n2\n3\n");
        assert!(object.take(&lines("1\n")) && object.take(&lines("2\n3\n")));
        assert!(!lines("1\n2\n").take(&lines("2\n")) && !lines("1\n").take(&lines("1\n2\n")));
    }

    #[test]
    fn scattered_lines_are_found_in_their_order() {
        let lines = |text: &'static str| Content::Lines(Bytes::from_static(text.as_bytes()));
        assert!(lines("1\n2\n3\n4\n").take_scattered(&lines("1\n3\n")));
        assert!(!lines("1\n2\n3\n").take_scattered(&lines("3\n1\n")));
    }

    #[test]
    fn rows_of_another_topic_have_other_times() {
        let rows = |rows: [(i64, i64); 2]| Content::Rows(BTreeMap::from(rows), None);
        assert!(rows([(0, 5), (1, 6)]).take(&rows([(0, 5), (2, 7)])));
        assert!(!rows([(0, 5), (1, 6)]).take(&rows([(0, 5), (1, 7)])));
    }
}
