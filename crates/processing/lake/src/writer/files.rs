//! The data files of a pass or of a sink's commit: one for each partition value of its rows.
//!
//! An open Parquet writer has buffers for every column, and scattered timestamps give thousands of
//! values. So only the rows of one *main* value are encoded as they arrive. The other rows are
//! *held* as Arrow arrays, and encoded one file after the other at the end.

use crate::error::compute;
use crate::{Encoded, Encoder, Error, Partitioner, Table};
use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use arrow::datatypes::SchemaRef;
use iceberg::spec::{Schema, Struct};
use millstream_runtime::MemorySize;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

const HELD_BYTES_MAX: usize = 32 << 20;
/// Estimated memory of an element of [`Parts`].
const PART_BYTES: usize = 32;
/// Files that are uploaded at the same time.
const UPLOADS_MAX: usize = 16;

/// Held rows of one value: indexes of batches, each with a range of rows.
type Parts = Vec<(usize, Range<u32>)>;

pub(super) struct Files {
    schema: Arc<Schema>,
    partitioner: Partitioner,
    main: Encoder,
    /// The most frequent value of the first rows.
    main_value: Option<Struct>,
    held: Vec<RecordBatch>,
    parts: HashMap<Struct, Parts>,
    held_bytes: usize,
    pub size: MemorySize,
}

impl Files {
    pub fn new(table: &Table) -> Result<Self, Error> {
        Ok(Self {
            schema: table.schema().clone(),
            partitioner: table.partitioner()?,
            main: table.encoder()?,
            main_value: None,
            held: Vec::new(),
            parts: HashMap::new(),
            held_bytes: 0,
            size: table.runtime.memory.size(),
        })
    }

    pub const fn stored(&self) -> &SchemaRef {
        &self.main.stored
    }

    pub fn is_full(&self) -> bool {
        self.main.is_full(self.size) || self.held_bytes >= self.size.scale(HELD_BYTES_MAX)
    }

    pub fn write(&mut self, batch: &RecordBatch) -> Result<(), Error> {
        let split = self.partitioner.split(batch)?;
        if self.main_value.is_none() {
            let largest = split.iter().max_by_key(|(_, rows)| rows.len());
            self.main_value = largest.map(|(value, _)| value.clone());
        }
        let mut others: Vec<u32> = Vec::new();
        for (value, rows) in split {
            if self.main_value.as_ref() != Some(&value) {
                let start = others.len() as u32;
                others.extend_from_slice(rows.values());
                let parts = self.parts.entry(value).or_default();
                parts.push((self.held.len(), start..others.len() as u32));
                self.held_bytes += PART_BYTES;
            } else if rows.len() == batch.num_rows() {
                self.main.write(batch)?;
            } else {
                self.main.write(&take_record_batch(batch, &rows)?)?;
            }
        }
        if !others.is_empty() {
            let others = take_record_batch(batch, &UInt32Array::from(others))?;
            self.held_bytes += others.get_array_memory_size();
            self.held.push(others);
        }
        Ok(())
    }

    /// Uploads the files for the next commit of `table`, and returns the number of their rows.
    pub async fn stage(self, table: &mut Table) -> Result<u64, Error> {
        let Some(value) = self.main_value else {
            return Ok(0);
        };
        let main = self.main.with_partition(value);
        let rows = main.rows() + self.held.iter().map(RecordBatch::num_rows).sum::<usize>() as u64;
        let main = compute(&table.runtime, async move { main.finish() }).await?;
        table.add(main).await?;
        let held = Arc::new(self.held);
        let mut values = Vec::from_iter(self.parts);
        values.sort_by_key(|(_, parts)| parts.first().map(|(batch, rows)| (*batch, rows.start)));
        for chunk in values.chunks(UPLOADS_MAX) {
            let encoded = encode(self.schema.clone(), held.clone(), chunk.to_vec());
            let files = compute(&table.runtime, encoded).await?;
            table.add_all(files).await?;
        }
        Ok(rows)
    }
}

impl Table {
    /// Encodes rows, and uploads their files for the next commit.
    ///
    /// # Errors
    /// Those of [`Encoder::write`] and [`Self::add`].
    pub async fn add_rows(&mut self, batches: Vec<RecordBatch>) -> Result<(), Error> {
        let mut files = Files::new(self)?;
        for batch in batches {
            let written = async move { files.write(&batch).map(|()| files) };
            files = compute(&self.runtime, written).await?;
            if files.is_full() {
                files.stage(self).await?;
                files = Files::new(self)?;
            }
        }
        files.stage(self).await.map(drop)
    }
}

async fn encode(
    schema: Arc<Schema>,
    held: Arc<Vec<RecordBatch>>,
    values: Vec<(Struct, Parts)>,
) -> Result<Vec<Encoded>, Error> {
    let mut files = Vec::new();
    for (value, parts) in values {
        let mut encoder = Encoder::new(schema.clone())?.with_partition(value);
        for (batch, rows) in parts {
            // A slice would keep the items of all lists, and the encoder would convert them.
            let rows = UInt32Array::from_iter_values(rows);
            encoder.write(&take_record_batch(&held[batch], &rows)?)?;
        }
        files.push(encoder.finish()?);
        tokio::task::yield_now().await;
    }
    Ok(files)
}
