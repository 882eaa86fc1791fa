//! The rows of a commit, grouped by their partition values. The groups become files one after the
//! other, so the number of values adds no encoders.

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use iceberg::spec::Struct;
use millstream_lake::{Encoded, Encoder, Error, Partitioner};
use std::collections::{HashMap, VecDeque};
use std::ops::Range;

/// Shorter runs are joined up to this length, because each write to an encoder has a fixed cost.
const WRITE_ROWS: usize = 256;

/// Neighbouring rows with one partition value, and the number of their batch.
type Run = (usize, Range<u32>);

pub(crate) struct Groups {
    batches: Vec<RecordBatch>,
    left: Vec<(Struct, VecDeque<Run>)>,
}

impl Groups {
    pub fn new(batches: Vec<RecordBatch>, partitioner: &Partitioner) -> Result<Self, Error> {
        let mut groups: HashMap<Struct, VecDeque<Run>> = HashMap::new();
        for (number, batch) in batches.iter().enumerate() {
            for (value, rows) in partitioner.split(batch)? {
                let runs = rows.values().chunk_by(|row, next| row + 1 == *next);
                let runs = runs.map(|run| (number, run[0]..run[0] + run.len() as u32));
                groups.entry(value).or_default().extend(runs);
            }
        }
        let left = Vec::from_iter(groups);
        Ok(Self { batches, left })
    }

    pub fn is_empty(&self) -> bool {
        self.left.is_empty()
    }

    /// Takes the rows of the next file.
    pub fn encode(&mut self, mut encoder: Encoder) -> Result<Encoded, Error> {
        let Some((value, mut runs)) = self.left.pop() else {
            return encoder.finish();
        };
        while !runs.is_empty() && !encoder.is_full() {
            let mut slices = Vec::new();
            let mut count = 0;
            while count < WRITE_ROWS
                && let Some((number, rows)) = runs.pop_front()
            {
                slices.push(self.batches[number].slice(rows.start as usize, rows.len()));
                count += rows.len();
            }
            encoder.write(&concat_batches(slices[0].schema_ref(), &slices)?)?;
        }
        if !runs.is_empty() {
            self.left.push((value.clone(), runs));
        }
        encoder.with_partition(value).finish()
    }
}
